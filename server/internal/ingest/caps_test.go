package ingest_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
)

func (s stack) reportSetting(mebibytes int64, changed *timestamppb.Timestamp, fleet ...*tidemarkv1.Allocation) {
	s.t.Helper()
	request := &tidemarkv1.WriteSamplesRequest{}
	for _, a := range fleet {
		request.Settings = append(request.Settings, &tidemarkv1.MemorySetting{
			Service: a.GetService(), Engine: "Redis", Name: "maxmemory", Bytes: mebibytes * mib, ChangeTime: changed,
		})
	}
	_, err := s.Client.WriteSamples(s.t.Context(), request)
	require.NoError(s.t, err)
}

// Each report replaces the one before, so only the stored causes tell that the raises were not a person's.
func TestWrongSettingStopsAtEightTimesTheLimit(t *testing.T) {
	s, changed, limit := start(t), ago(time.Hour), int64(4096)
	s.write(database("eu", limit, limit))
	for _, want := range []int64{8192, 16384, 32768, 32768} {
		s.reportSetting(2*limit, changed, database("eu", limit, limit))
		limit = s.targetMiB()
		require.Equal(t, want, limit)
		s.write(database("eu", limit, limit))
	}
	require.Contains(t, s.problems(), "more than eight times the memory")
}

func TestWrongSettingOfAFleetIsAProblemUntilItIsDiscarded(t *testing.T) {
	s, fleet := stack{stacktest.Start(t, server.Config{Brake: 0.05}), t}, fleetOf(11)
	s.write(fleet...)
	s.reportSetting(7680, nil, fleet...)
	hasAlarm := func() bool {
		return strings.Contains(s.problems(), `11 of the 11 services in "*" got a target with more memory`)
	}
	require.Eventually(t, hasAlarm, time.Minute, 50*time.Millisecond)
	s.Restart(t)
	require.Eventually(t, hasAlarm, time.Minute, 50*time.Millisecond)

	s.discard(&tidemarkv1.DiscardSignalsRequest{StartTime: ago(time.Hour)})

	require.EqualValues(t, 1024*mib, s.evaluate("prod/db-0").GetTarget().GetMemoryBytes())
	require.False(t, hasAlarm())
}
