package ingest_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func (s stack) discard(request *tidemarkv1.DiscardSignalsRequest) *tidemarkv1.DiscardSignalsResponse {
	s.t.Helper()
	request.Services = []string{"prod/*"}
	response, err := s.Client.DiscardSignals(s.t.Context(), request)
	require.NoError(s.t, err)
	require.Empty(s.t, response.GetWarning())
	return response
}

func (s stack) targetMiB() int64 { return s.evaluate("prod/db").GetTarget().GetMemoryBytes() / mib }

func TestDiscardRestoresTheTrueSettingAndPageCache(t *testing.T) {
	s := start(t)
	s.addIdle("prod/db")
	set := func(mebibytes int64, changed *timestamppb.Timestamp) {
		_, err := s.Client.WriteSamples(t.Context(), &tidemarkv1.WriteSamplesRequest{Settings: []*tidemarkv1.MemorySetting{{
			Service: "prod/db", Engine: "Redis", Name: "maxmemory", Bytes: mebibytes * mib, ChangeTime: changed, Mode: tidemarkv1.SettingMode_SETTING_MODE_FIXED,
		}}})
		require.NoError(t, err)
	}
	trueTime := ago(48 * time.Hour)
	set(2048, trueTime)
	require.EqualValues(t, 2048, s.targetMiB())
	for _, changed := range []*timestamppb.Timestamp{nil, ago(24 * time.Hour), trueTime} {
		begin := ago(0)
		set(30<<10, changed)
		s.exec("OPTIMIZE TABLE service_settings FINAL")
		require.Greater(t, s.targetMiB(), int64(4096))
		require.EqualValues(t, 1, s.discard(&tidemarkv1.DiscardSignalsRequest{StartTime: begin}).GetSettings())
		require.EqualValues(t, 2048, s.targetMiB())
	}

	at := ago(5 * time.Hour)
	set(3072, at)
	s.send(&tidemarkv1.Sample{Service: "prod/db", Metric: model.MetricPageCache, Value: 900 << 30, SampleTime: at})
	require.EqualValues(t, 4096, s.targetMiB())
	require.EqualValues(t, 1, s.discard(&tidemarkv1.DiscardSignalsRequest{StartTime: at, EndTime: at}).GetPageCacheHours())
	require.EqualValues(t, 2048, s.targetMiB())
	set(3072, at)
	require.EqualValues(t, 3072, s.targetMiB(), "a setting that is repeated after the discard counts")
}

func TestDiscardedEvictionDoesNotComeBackWithATrueOne(t *testing.T) {
	s, a := start(t), database("eu", 2048, 0)
	a.ChangeTime = ago(9 * 24 * time.Hour)
	s.write(a)
	wrong := timestamppb.New(time.Now().Add(-72 * time.Hour).Truncate(24 * time.Hour))
	s.send(&tidemarkv1.Sample{Service: "prod/db", Metric: model.MetricMemoryEviction, Value: 14 << 30, SampleTime: wrong})
	require.EqualValues(t, 14<<10, s.targetMiB())
	s.discard(&tidemarkv1.DiscardSignalsRequest{StartTime: wrong, EndTime: timestamppb.New(wrong.AsTime().Add(20 * time.Minute))})
	s.send(&tidemarkv1.Sample{Service: "prod/db", Metric: model.MetricMemoryEviction, Value: 1, SampleTime: timestamppb.New(wrong.AsTime().Add(6 * time.Hour))})
	require.EqualValues(t, 2048, s.targetMiB())
}

func TestUsageIsDiscardedOnRequestAndAnOldServiceStays(t *testing.T) {
	s := start(t)
	s.exec(`INSERT INTO service_allocations (service, memory_bytes, replicas, updated_at, arrived_at)
		SETTINGS insert_allow_materialized_columns = 1 SELECT 'prod/db', 1073741824, 1, now() - INTERVAL 30 DAY AS at, at`)
	s.exec(`INSERT INTO service_usage (service, slot, memory_replicas, memory_bytes)
		SELECT 'prod/db', toStartOfTenMinutes(now()) - 600 * number, 1, 2000000000 FROM numbers(100)`)
	request := &tidemarkv1.DiscardSignalsRequest{StartTime: &timestamppb.Timestamp{}}
	require.Zero(t, s.discard(request).GetServices())
	require.Greater(t, s.targetMiB(), int64(1024))
	request.Usage = true
	require.EqualValues(t, 100, s.discard(request).GetUsageSlots())
	require.EqualValues(t, 1024, s.targetMiB())
	require.Empty(t, s.problems())
	s.exec("TRUNCATE TABLE signal_discards")
	require.Greater(t, s.targetMiB(), int64(1024))
}
