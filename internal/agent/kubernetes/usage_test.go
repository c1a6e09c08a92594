package kubernetes

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/room"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestUsageIsTheNewestThatTheServerKnows(t *testing.T) {
	now := time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC)
	ago := func(seconds int) *timestamppb.Timestamp {
		return timestamppb.New(now.Add(-time.Duration(seconds) * time.Second))
	}
	type history = tidemarkv1.GetHistoryResponse
	used := func(seconds int, millis int32) *tidemarkv1.UsagePoint {
		return &tidemarkv1.UsagePoint{StartTime: ago(seconds), CpuMillis: &millis}
	}
	limited := func(seconds int, millis int32) *tidemarkv1.SizePoint {
		return &tidemarkv1.SizePoint{ChangeTime: ago(seconds), Limits: &tidemarkv1.Limits{CpuMillis: millis}}
	}
	signal := func(seconds int) []*tidemarkv1.Signal {
		return []*tidemarkv1.Signal{{SignalTime: ago(seconds), CpuMillis: 500}}
	}
	idleAgain := []*tidemarkv1.UsagePoint{used(90, 1900), used(30, 40), {StartTime: ago(0)}}
	for name, test := range map[string]struct {
		history *history
		want    *room.Usage
	}{
		"no samples":       {&history{}, nil},
		"idle again":       {&history{Usage: idleAgain, Sizes: []*tidemarkv1.SizePoint{limited(600, 2000)}}, &room.Usage{Millis: 40}},
		"an old signal":    {&history{Usage: idleAgain, Signals: signal(120)}, &room.Usage{Millis: 40}},
		"a newer signal":   {&history{Usage: idleAgain, Signals: signal(5)}, &room.Usage{Millis: 500, IsAtLimit: true}},
		"only a signal":    {&history{Signals: signal(5)}, &room.Usage{Millis: 500, IsAtLimit: true}},
		"before the raise": {&history{Usage: []*tidemarkv1.UsagePoint{used(30, 490)}, Sizes: []*tidemarkv1.SizePoint{limited(600, 500), limited(10, 2000)}}, &room.Usage{Millis: 490, IsAtLimit: true}},
	} {
		test.history.EndTime = ago(0)
		usage, isKnown := usageIn(test.history)
		require.Equal(t, test.want != nil, isKnown, name)
		if isKnown {
			require.Equal(t, *test.want, usage, name)
		}
	}
}
