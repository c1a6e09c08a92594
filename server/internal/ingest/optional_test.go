package ingest_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// addIdle adds a service with 2 cores and 4 GiB, which has used a quarter of each for four days.
func (s stack) addIdle(service string) {
	s.t.Helper()
	const age = 4 * 24 * time.Hour
	var slots []recommender.Slot
	for at := time.Now().Add(-age).Truncate(recommender.SlotLength); at.Before(time.Now()); at = at.Add(recommender.SlotLength) {
		slots = append(slots, recommender.Slot{
			Start: at.Unix(), CPUMillis: 500, CPUTotalMillis: 500, CPUPeakMillis: 500, CPUReplicas: 1, ThrottlingKnown: true,
			MemoryBytes: 1024 * mib, MemoryReplicas: 1, CacheKnown: true,
		})
	}
	require.NoError(s.t, s.DB.SaveUsage(s.t.Context(), map[string][]recommender.Slot{service: slots}))
	s.write(&tidemarkv1.Allocation{
		Service: service, ChangeTime: ago(age),
		Size: &tidemarkv1.Size{CpuMillis: 2000, MemoryBytes: 4096 * mib, Replicas: 1}, Limits: &tidemarkv1.Limits{CpuMillis: 2000, MemoryBytes: 4096 * mib},
	})
}

func (s stack) awaitRescue(service string) {
	s.t.Helper()
	require.Eventually(s.t, func() bool {
		response, _ := s.Client.GetRecommendation(s.t.Context(), &tidemarkv1.GetRecommendationRequest{Service: service})
		return response.GetRecommendation().GetTarget().GetMemoryBytes() > 4096*mib
	}, patience, tick, service)
}

func optionalTables() (names []string) {
	for _, table := range clickhouse.Tables {
		if table.IsOptional() {
			names = append(names, table.Name)
		}
	}
	return names
}

// rescueWithout checks that kills are answered before and after a restart while tables are missing, and that the status names
// those. It returns the target that prod/idle had meanwhile.
func (s stack) rescueWithout(tables ...string) *tidemarkv1.Size {
	t := s.t
	t.Log("without", tables)
	rescue := func(service string) {
		s.write(&tidemarkv1.Allocation{
			Service: service, Size: &tidemarkv1.Size{MemoryBytes: 4096 * mib, Replicas: 1}, Limits: &tidemarkv1.Limits{CpuMillis: 100, MemoryBytes: 4096 * mib},
		})
		s.send(&tidemarkv1.Sample{Service: service, Metric: model.MetricMemoryKill, Value: 4096 * mib},
			&tidemarkv1.Sample{Service: service, Metric: model.MetricCrash, Value: 1})
		s.awaitRescue(service)
	}
	for _, table := range tables {
		s.exec("RENAME TABLE " + table + " TO away_" + table)
	}
	rescue("before/" + tables[0])
	s.Restart(t)
	rescue("after/" + tables[0])
	for _, table := range tables {
		require.Eventually(t, func() bool { return strings.Contains(s.problems(), "without the table "+table+":") }, patience, tick)
	}
	target := s.evaluate("prod/idle").GetTarget()

	// These fill the side tables that a plain service leaves empty.
	require.NoError(t, s.DB.SaveSizes(t.Context(), []model.Service{{Name: "prod/gone", Conflict: "a and b", ConflictReporter: "a"}}))
	withGroup := &tidemarkv1.Recommendation{Service: "prod/gone", Groups: []*tidemarkv1.Group{{Name: "a"}}}
	require.NoError(t, s.DB.SaveRecommendations(t.Context(), []model.Change{{Recommendation: withGroup}}))

	for _, table := range tables {
		s.exec("RENAME TABLE away_" + table + " TO " + table)
	}
	missing, _, err := s.DB.CheckOptional(t.Context())
	require.NoError(t, err)
	require.Empty(t, missing)
	return target
}

func TestKillIsAnsweredWithoutAllOptionalTables(t *testing.T) {
	s := start(t)
	s.addIdle("prod/idle")
	held := s.rescueWithout(optionalTables()...)
	require.EqualValues(t, 2000, held.GetCpuMillis())
	require.EqualValues(t, 4096*mib, held.GetMemoryBytes())
}

func TestEachOptionalTableHoldsOnlyItsScaleDownsAndNoRescue(t *testing.T) {
	testenv.Long(t)
	type held struct{ cpu, memory bool }
	holds := map[string]held{
		"service_throttling_known": {cpu: true}, "service_cpu_peaks": {cpu: true},
		"service_page_cache": {memory: true}, "service_trouble": {true, true}, "service_settings": {memory: true},
		"service_recommendation_limits": {memory: true}, "service_recommendation_history": {true, true}, "signal_discards": {true, true},
		"service_overrides": {true, true}, "servers": {true, true},
	}
	s := start(t)
	s.addIdle("prod/idle")
	for _, table := range optionalTables() {
		target := s.rescueWithout(table)
		got := held{target.GetCpuMillis() == 2000, target.GetMemoryBytes() == 4096*mib}
		require.Equal(t, holds[table], got)
	}
}

func TestCallFailsIfItsSettingsOrSignalsAreNotStored(t *testing.T) {
	s := start(t)
	s.addIdle("prod/db")
	client := tidemarkv1.NewIngestServiceClient(s.Dial(t))
	request := &tidemarkv1.WriteSamplesRequest{
		Settings: []*tidemarkv1.MemorySetting{{Service: "prod/db", Engine: "Redis", Name: "maxmemory", Bytes: 100 * mib}},
		Samples:  []*tidemarkv1.Sample{{Service: "prod/db", Metric: model.MetricMemoryRefusal, Value: 4096 * mib}},
	}
	for _, table := range []string{"service_settings", "recommendation_signals"} {
		s.exec("RENAME TABLE " + table + " TO away")
		_, err := client.WriteSamples(t.Context(), request)
		require.ErrorContains(t, err, table)
		s.awaitRescue("prod/db")
		s.exec("RENAME TABLE away TO " + table)
	}
}
