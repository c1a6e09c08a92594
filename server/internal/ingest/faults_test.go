package ingest_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func (s stack) warnings() string { return strings.Join(s.status().GetWarnings(), "\n") }

func (s stack) send(samples ...*tidemarkv1.Sample) []*tidemarkv1.Warning {
	s.t.Helper()
	response, err := s.Client.WriteSamples(s.t.Context(), &tidemarkv1.WriteSamplesRequest{Samples: samples})
	require.NoError(s.t, err)
	require.Empty(s.t, response.GetRejections())
	return response.GetWarnings()
}

func (s stack) exec(sql string) {
	s.t.Helper()
	require.NoError(s.t, s.ClickHouse.Open(s.t).Exec(s.t.Context(), sql))
}

func (s stack) countSizes() (rows uint64) {
	s.t.Helper()
	require.NoError(s.t, s.ClickHouse.Open(s.t).QueryRow(s.t.Context(), "SELECT count() FROM service_allocations").Scan(&rows))
	return rows
}

func fleetOf(count int) (fleet []*tidemarkv1.Allocation) {
	for i := range count {
		a := database("eu", 1024, 1024)
		a.Service, a.Workload.Name = fmt.Sprint("prod/db-", i), fmt.Sprint("db-", i)
		fleet = append(fleet, a)
	}
	return fleet
}

func ago(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(time.Now().Add(-d)) }

func TestSignalCountsAtMostAtALimitThatTheServiceOrItsTargetHad(t *testing.T) {
	s := start(t)
	s.write(database("eu", 1024, 1024))
	target := func() int64 { return s.evaluate("prod/db").GetTargetLimits().GetMemoryBytes() / mib }
	for _, metric := range []string{model.MetricMemoryKill, model.MetricMemoryRefusal, model.MetricMemoryNearLimit, model.MetricMemoryPressure} {
		s.send(&tidemarkv1.Sample{Service: "prod/db", Metric: metric, Value: 8192 * mib})
		require.LessOrEqual(t, target(), int64(1536), metric)
	}
	require.Contains(t, s.warnings(), "names a limit of 8 GiB, which the service has never had, and counts at 1 GiB")

	s.kill(1280) // The first replica has got the raise, and is killed again.
	require.EqualValues(t, 2560, target())
}

func TestMassRescueIsAProblemUntilItsSignalsAreDiscarded(t *testing.T) {
	testenv.Slow(t)
	s := stack{stacktest.Start(t, server.Config{Brake: 0.05}), t}
	fleet := fleetOf(13)
	s.write(fleet...)
	kills := []*tidemarkv1.Sample{{Service: "prod/db-0", Metric: model.MetricMemoryKill, Value: 1024 * mib, SampleTime: ago(3 * time.Hour)}}
	for _, a := range fleet {
		kills = append(kills, &tidemarkv1.Sample{Service: a.GetService(), Metric: model.MetricMemoryKill, Value: 1024 * mib, SampleTime: ago(time.Minute)},
			&tidemarkv1.Sample{Service: a.GetService(), Metric: model.MetricMemoryPressure, Value: 1024 * mib, SampleTime: ago(time.Minute)})
	}
	rescued := func() (services []string) {
		for _, a := range fleet {
			if model.IsRescue(s.evaluate(a.GetService())) {
				services = append(services, a.GetService())
			}
		}
		return services
	}
	s.send(kills...)
	require.Len(t, rescued(), 13)
	require.Contains(t, s.problems(), `13 of the 13 services in "*" got a target with more memory`)

	request := &tidemarkv1.DiscardSignalsRequest{Services: []string{"prod/db-?", "prod/db-10"}, StartTime: ago(time.Hour), DryRun: true}
	for _, want := range []int{13, 3} {
		response, err := s.Client.DiscardSignals(t.Context(), request)
		require.NoError(t, err)
		require.Equal(t, []int64{11, 22}, []int64{int64(response.GetServices()), response.GetSignals()})
		require.Len(t, rescued(), want)
		request.DryRun = false
	}
	require.NotContains(t, s.problems(), "a target with more memory")
	history, err := s.Client.GetHistory(t.Context(), &tidemarkv1.GetHistoryRequest{Service: "prod/db-0"})
	require.NoError(t, err)
	require.Len(t, history.GetSignals(), 1)

	s.send(kills...) // as a source does when it restarts
	s.Restart(t)
	require.Equal(t, []string{"prod/db-0", "prod/db-11", "prod/db-12"}, rescued())
	s.send(&tidemarkv1.Sample{Service: "prod/db-1", Metric: model.MetricMemoryKill, Value: 1024 * mib})
	require.Contains(t, rescued(), "prod/db-1")
}

func TestSizeFromAClockThatIsBehindIsStoredOnceAndNamed(t *testing.T) {
	s := start(t)
	s.write(database("eu", 1024, 1024))
	for i := range 3 {
		late := database("eu", 2048, 2048)
		late.ChangeTime = ago(time.Hour - time.Duration(i)*time.Minute)
		response, err := s.Client.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{late}})
		require.NoError(t, err)
		require.Len(t, response.GetWarnings(), 1)
	}
	require.EqualValues(t, 2, s.countSizes())
	require.Contains(t, s.warnings(), "prod/db: the newest size from source eu has no effect")

	// History that ends with the present is no mistake, however often it is sent.
	history := []*tidemarkv1.Allocation{database("eu", 256, 256), database("eu", 512, 512), database("eu", 2048, 2048)}
	history[0].ChangeTime, history[1].ChangeTime = ago(400*24*time.Hour), ago(48*time.Hour)
	s.write(history...)
	s.write(history...)
	require.EqualValues(t, 5, s.countSizes())
	require.EqualValues(t, 2048*mib, s.evaluate("prod/db").GetCurrent().GetMemoryBytes())
	require.Empty(t, s.warnings())
}

func TestInputWithoutEffectIsNamed(t *testing.T) {
	address := clickhousetest.Start(t)
	require.NoError(t, address.Connect(t).Create(t.Context(), clickhouse.Schema{Database: address.Database, SignalKinds: []string{"queue_full"}}))
	s := stack{stacktest.StartOn(t, server.Config{}, address), t}
	s.write(database("eu", 1024, 1024))
	require.Empty(t, s.send(&tidemarkv1.Sample{Service: "prod/db", Metric: "queue_full", Value: 1}))
	require.Len(t, s.send(
		&tidemarkv1.Sample{Service: "prod/db", Metric: "memory_bytes", Value: 1}, &tidemarkv1.Sample{Service: "prod/db", Metric: "memory_bytes", Value: 2},
		&tidemarkv1.Sample{Service: "prod/db", Metric: model.MetricMemoryKill, Value: 1, SampleTime: ago(365 * 24 * time.Hour)},
	), 2)
	usage, err := s.Client.WriteUsage(t.Context(), &tidemarkv1.WriteUsageRequest{Slots: []*tidemarkv1.UsageSlot{
		{Service: "prod/db", StartTime: timestamppb.New(time.Now().Truncate(time.Hour)), CpuMillis: 100},
	}})
	require.NoError(t, err)
	require.Len(t, usage.GetWarnings(), 1)

	unknown := deleted(database("eu", 1024, 1024))
	unknown.Service = "prod/new"
	sizes, err := s.Client.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{deleted(database("eu", 1024, 1024)), unknown}})
	require.NoError(t, err)
	require.Len(t, sizes.GetWarnings(), 1)
	require.Len(t, sizes.GetRejections(), 1)
	require.Contains(t, sizes.GetRejections()[0].GetMessage(), "has never existed: write size.replicas")
	for _, text := range []string{
		`nothing reads the metric "memory_bytes": write one of cpu_usage_cores`, "too long ago to count", "usage of no replicas", "it was deleted by a size",
	} {
		require.Contains(t, s.warnings(), text)
	}

	require.Eventually(t, func() bool { return s.status().GetServices() == 0 }, patience, tick)
	s.write(deleted(database("eu", 1024, 1024))) // A deletion is safe to repeat.
	s.write(database("eu", 1024, 1024))
	require.NotContains(t, s.warnings(), "deleted")
}

func TestNamesAreLimitedInCharacters(t *testing.T) {
	s, a := start(t), database("eu", 1024, 1024)
	a.Service = "prod/" + strings.Repeat("é", 248)
	s.write(a)
	require.Equal(t, a.GetService(), s.evaluate(a.GetService()).GetService())
}

func TestServerDeletesNothingWhenMostOfItsFleetIsMissing(t *testing.T) {
	testenv.Slow(t)
	s, fleet := start(t), fleetOf(10)
	s.write(fleet...)
	sweep := func() (missing int) {
		for _, a := range fleet {
			response, _ := s.Client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: a.GetService()}) // It fails for a deleted one.
			if model.HasReason(response.GetRecommendation(), reason.RowsMissing) {
				missing++
			}
		}
		return missing
	}
	sweep()
	s.exec("ALTER TABLE service_allocations DELETE WHERE service = 'prod/db-9' SETTINGS mutations_sync = 1")
	require.Zero(t, sweep())
	require.EqualValues(t, 9, s.status().GetServices(), "somebody may remove a service by its rows")

	s.exec("TRUNCATE TABLE service_allocations")
	require.Equal(t, 9, sweep())
	require.Contains(t, s.problems(), "prod/db-0: missing from the tables: ClickHouse has suddenly lost")
	s.Restart(t)
	require.Equal(t, 9, sweep())

	s.write(fleet[:7]...)
	require.Equal(t, 2, sweep(), "the others' source may be slower")
	_, err := s.Client.DeleteService(t.Context(), &tidemarkv1.DeleteServiceRequest{Service: "prod/db-8"})
	require.NoError(t, err)
	require.Equal(t, 1, sweep())

	s.write(fleet...)
	sweep()
	s.exec("TRUNCATE TABLE service_allocations")
	require.Equal(t, 10, sweep())
	s.write(fleet...)
	require.Zero(t, sweep(), "a source's repeat is stored")
}

func TestServerDeletesNothingWhenItsUsageIsMissing(t *testing.T) {
	s := start(t)
	s.exec(`INSERT INTO service_allocations (service, memory_bytes, replicas, updated_at, arrived_at)
		SETTINGS insert_allow_materialized_columns = 1 SELECT 'prod/db', 1073741824, 1, now() - INTERVAL 30 DAY AS at, at`)
	s.exec("INSERT INTO service_usage (service, slot, memory_replicas, memory_bytes) SELECT 'prod/db', toStartOfTenMinutes(now()), 1, 100000000")
	s.evaluate("prod/db")
	s.exec("TRUNCATE TABLE service_usage")
	for range 2 {
		require.True(t, model.HasReason(s.evaluate("prod/db"), reason.RowsMissing))
	}
}

func TestEvaluationReadsOnlyTheSizesOfTheLast90Days(t *testing.T) {
	s := start(t)
	s.exec(`INSERT INTO service_allocations (service, memory_bytes, replicas, updated_at)
		SELECT 'prod/db', 1073741824 + 1048576 * (number % 2), 1, now() - INTERVAL 91 DAY - INTERVAL number MINUTE FROM numbers(20000)`)
	histories, err := s.DB.Histories(t.Context(), []string{"prod/db"}, time.Now())
	require.NoError(t, err)
	require.Len(t, histories["prod/db"].Changes, 1)
	require.EqualValues(t, 1024*mib, histories["prod/db"].Current.MemoryBytes)

	old := database("eu", 512, 2048)
	old.Service, old.ChangeTime = "prod/old", timestamppb.New(time.Now().AddDate(-1, 0, 0).Truncate(time.Second).Add(123*time.Millisecond))
	s.write(old)
	for _, age := range []time.Duration{-time.Millisecond, 0, time.Millisecond, 900 * time.Millisecond, 2 * time.Second, 24 * time.Hour} {
		histories, err := s.DB.Histories(t.Context(), []string{"prod/old"}, old.GetChangeTime().AsTime().Add(90*24*time.Hour+age))
		require.NoError(t, err)
		require.Contains(t, histories, "prod/old", age)
		require.EqualValues(t, 2048*mib, histories["prod/old"].Limits.MemoryBytes, age)
	}
}

// Until it is stored again, such a size looks brand new to each evaluation, so its cool-down never ends.
func TestSizeFromAClockThatWasAheadIsDatedByItsNextRepeat(t *testing.T) {
	testenv.Slow(t)
	s := start(t)
	s.write(database("eu", 1024, 1024))
	const later = "REPLACE (updated_at + INTERVAL 2 DAY AS updated_at)"
	for _, sql := range []string{
		"INSERT INTO service_allocation_details (* EXCEPT arrived_at, arrived_at) SELECT * EXCEPT arrived_at " + later +
			", updated_at FROM service_allocation_details",
		"INSERT INTO service_allocations (*, since, arrived_at) SELECT * " + later + ", updated_at, updated_at FROM service_allocations",
	} {
		require.NoError(t, s.ClickHouse.Open(t).Exec(t.Context(), sql+" SETTINGS insert_allow_materialized_columns = 1"))
	}
	for deadline := time.Now().Add(2 * time.Minute); s.countSizes() == 2; time.Sleep(100 * time.Millisecond) {
		require.True(t, time.Now().Before(deadline), "the server notices the row, and then stores a repeat")
		s.write(database("eu", 1024, 1024))
	}
	s.write(database("eu", 1024, 1024))
	require.EqualValues(t, 4, s.countSizes(), "one repeat, and its copy behind the wrong row")
}
