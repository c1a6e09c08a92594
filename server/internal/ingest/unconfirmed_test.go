package ingest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// withMemory returns a size from the component "own source" if the service is called prod/own, and from nobody otherwise.
func withMemory(service string, memoryMiB int64) model.Service {
	row := model.Service{
		Name: service, Size: size.Size{CPUMillis: 100, MemoryBytes: memoryMiB * mib, Replicas: 1}, Limits: size.Limits{Known: true, MemoryBytes: memoryMiB * mib},
	}
	if service == "prod/own" {
		row.Source = "own source"
	}
	return row
}

func (s stack) killAt(service string, limitBytes int64) {
	s.t.Helper()
	_, err := s.Client.WriteSamples(s.t.Context(), &tidemarkv1.WriteSamplesRequest{Samples: []*tidemarkv1.Sample{
		{Service: service, Replica: "0", Metric: model.MetricMemoryKill, Value: float64(limitBytes)},
	}})
	require.NoError(s.t, err)
}

func (s stack) published(service string) *tidemarkv1.Recommendation {
	response, _ := s.Client.GetRecommendation(s.t.Context(), &tidemarkv1.GetRecommendationRequest{Service: service})
	return response.GetRecommendation()
}

func (s stack) awaitTarget(service string, leastMiB int64) {
	s.t.Helper()
	require.EventuallyWithT(s.t, func(t *assert.CollectT) {
		r := s.published(service)
		assert.GreaterOrEqual(t, r.GetTarget().GetMemoryBytes(), leastMiB*mib, service)
		assert.False(t, model.HasReason(r, reason.SizeUnconfirmed), service)
	}, 2*patience, 10*tick)
}

func (s stack) requireUnconfirmed(services ...string) {
	s.t.Helper()
	for _, service := range services {
		for _, r := range []*tidemarkv1.Recommendation{s.published(service), s.evaluate(service)} {
			require.False(s.t, model.HasChange(r), "%v", r)
			require.True(s.t, model.HasReason(r, reason.SizeUnconfirmed), "%v", r)
		}
	}
}

// restoreWithRescues returns a server on a copy of tables in which some services have 1 GiB and are about to be raised.
func restoreWithRescues(t *testing.T, services ...string) stack {
	t.Helper()
	s := start(t)
	s.report(&tidemarkv1.Component{Name: "own source"})
	for _, service := range services {
		s.write(model.ServiceToAPI(withMemory(service, 1024)))
		s.killAt(service, 1024*mib)
		s.awaitTarget(service, 1025)
	}
	s.Restart(t)
	require.True(t, model.IsRescue(s.evaluate(services[0])), "a restart is no restore")
	s.Stop()

	time.Sleep(2 * time.Second) // ClickHouse dates tables to the second.
	restored := clickhousetest.Start(t)
	require.NoError(t, restored.Connect(t).Create(t.Context(), clickhouse.Schema{}))
	sql := restored.Open(t)
	for _, table := range []string{"service_allocations", "service_allocation_details", "service_recommendations", "recommendation_signals", "component_reports"} {
		var columns string
		require.NoError(t, sql.QueryRow(t.Context(), "SELECT arrayStringConcat(groupArray(name), ', ') FROM system.columns "+
			"WHERE database = ? AND table = ? AND default_kind != 'ALIAS'", restored.Database, table).Scan(&columns))
		require.NoError(t, sql.Exec(t.Context(), fmt.Sprintf("INSERT INTO %[1]s.%[3]s (%[4]s) SETTINGS insert_allow_materialized_columns = 1 SELECT %[4]s FROM %[2]s.%[3]s",
			restored.Database, s.ClickHouse.Database, table, columns)))
	}
	return stack{stacktest.StartOn(t, server.Config{}, restored), t}
}

func TestRestoredSizeChangesNothingUntilItIsConfirmed(t *testing.T) {
	services := []string{"prod/grown", "prod/same", "prod/sql", "prod/killed", "prod/own"}
	s := restoreWithRescues(t, services...)
	s.requireUnconfirmed(services...)
	s.Restart(t)
	s.requireUnconfirmed(services...)

	s.killAt("prod/grown", 4096*mib)
	s.killAt("prod/same", 1) // at an unknown limit
	s.killAt("prod/own", 1024*mib)
	s.write(dated(withMemory("prod/sql", 512), time.Now().Add(-time.Hour)))
	s.requireUnconfirmed(services...)

	s.killAt("prod/killed", 1024*mib)
	require.True(t, model.IsRescue(s.evaluate("prod/killed")))
	s.write(model.ServiceToAPI(withMemory("prod/grown", 4096)), model.ServiceToAPI(withMemory("prod/same", 1024)), model.ServiceToAPI(withMemory("prod/own", 1024)))
	s.awaitTarget("prod/grown", 4096)
	require.True(t, model.IsRescue(s.evaluate("prod/same")))
	require.True(t, model.IsRescue(s.evaluate("prod/own")))
	s.requireUnconfirmed("prod/sql")
	require.NoError(t, s.DB.SaveSizes(t.Context(), []model.Service{withMemory("prod/sql", 1024)}))
	s.awaitTarget("prod/sql", 1025)
}

func TestChangedDefinitionsAreNoRestore(t *testing.T) {
	s := start(t)
	s.write(model.ServiceToAPI(withMemory("prod/db", 1024)))
	s.killAt("prod/db", 1024*mib)
	s.awaitTarget("prod/db", 1025)
	s.Stop()

	time.Sleep(2 * time.Second) // ClickHouse dates tables to the second.
	var tables []string
	sql := s.ClickHouse.Open(t)
	require.NoError(t, sql.QueryRow(t.Context(), "SELECT groupArray(name) FROM system.tables WHERE database = currentDatabase()").Scan(&tables))
	for _, table := range tables {
		require.NoError(t, sql.Exec(t.Context(), "ALTER TABLE "+table+" MODIFY COMMENT 'owned by the platform team'"))
	}
	s = stack{stacktest.StartOn(t, server.Config{}, s.ClickHouse), t}
	require.True(t, model.IsRescue(s.published("prod/db")))
	require.True(t, model.IsRescue(s.evaluate("prod/db")))
}

func dated(row model.Service, at time.Time) *tidemarkv1.Allocation {
	row.Time = at
	return model.ServiceToAPI(row)
}

func TestRestoredSizeWaitsOnlyForASourceThatMayRepeatIt(t *testing.T) {
	testenv.Long(t)
	s := restoreWithRescues(t, "prod/script", "prod/own")
	s.awaitTarget("prod/script", 1025)
	s.requireUnconfirmed("prod/own")
}

func TestOtherSourceAddsOnlySizesFromBeforeThoseOfAWatchingOne(t *testing.T) {
	s := start(t)
	s.report(&tidemarkv1.Component{Name: "source eu"})
	at := func(a *tidemarkv1.Allocation, hoursAgo int) *tidemarkv1.Allocation {
		return dated(model.ServiceFromAPI(a), time.Now().Add(-time.Duration(hoursAgo)*time.Hour))
	}
	other := func(memoryMiB int64, name string) *tidemarkv1.Allocation {
		a := database("prometheus", memoryMiB, memoryMiB)
		a.Workload.Uid, a.Workload.Name = "", name
		return a
	}
	s.write(at(database("eu", 100, 100), 5), at(database("eu", 200, 200), 3))
	for range 2 {
		s.write(at(other(300, "db"), 4), at(other(400, "db"), 6), at(other(500, "db"), 7))
	}
	s.write(at(other(600, "another"), 8))
	stored, err := s.DB.SizesSince(t.Context(), []string{"prod/db"}, time.Now().Add(-24*time.Hour))
	require.NoError(t, err)
	var memories []int64
	for _, change := range stored["prod/db"] {
		memories = append(memories, change.Size.MemoryBytes/mib)
	}
	require.Equal(t, []int64{500, 400, 100, 200}, memories)
}
