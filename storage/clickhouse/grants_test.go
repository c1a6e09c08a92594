package clickhouse_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func second[T any](_ T, err error) error { return err }

// The engine is restarted for each role, with a user who has exactly its privileges.
func TestEachRoleHasTheRightsItNeeds(t *testing.T) {
	e, schema, ctx := clickhousetest.NewEngine(t), clickhouse.Schema{Database: "tidemark"}, t.Context()
	names, now := []string{"a/b"}, time.Now()
	histories := func(db *clickhouse.DB) []error {
		return []error{second(db.Services(ctx, time.Time{})), second(db.Histories(ctx, names, now)), second(db.MemoryPeaks(ctx, names, now.AddDate(0, -1, 0), now))}
	}
	ingest := func(db *clickhouse.DB) []error {
		limits := memoryLimit(2)
		limits.CPUMillis = 2000
		node := &tidemarkv1.NodeResources{CpuMillis: 1000, MemoryBytes: 1 << 30}
		return append([]error{
			db.CheckVersion(ctx),
			db.SaveSizes(ctx, []model.Service{{Name: "a/b", Size: gib(1000, 1, 1), Limits: limits}}),
			db.SaveSamples(ctx, []model.Sample{{Service: "a/b", Metric: model.MetricMemoryKill, Time: time.Now(), Value: 1 << 30}}),
			db.SaveUsage(ctx, map[string][]recommender.Slot{"a/b": {{Start: now.Unix(), ThrottlingKnown: true, CPUPeakMillis: 1}}}),
			db.SaveComponent(ctx, &tidemarkv1.Component{Name: "a"}), second(db.Components(ctx)),
			db.SaveNodes(ctx, &tidemarkv1.WriteNodesRequest{Source: "a", Nodes: []*tidemarkv1.Node{{Name: "a", Pool: "a", Capacity: node, Allocatable: node}}}, now),
		}, histories(db)...)
	}
	work := map[string]func(*clickhouse.DB) []error{
		"migrate": func(db *clickhouse.DB) []error {
			errs := []error{db.Apply(ctx, schema), db.Apply(ctx, clickhouse.Schema{HistoryDays: 100, SignalKinds: []string{"disk_full"}})}
			// The engine has one user who can log in, so another stands in as the one who has migrated.
			var views []string
			require.NoError(t, e.Open(t).QueryRow(ctx, "SELECT groupArray(name) FROM system.tables WHERE create_table_query LIKE '%SQL SECURITY DEFINER%'").Scan(&views))
			for _, view := range views {
				errs = append(errs, db.Exec(ctx, "ALTER TABLE tidemark."+view+" MODIFY SQL SECURITY DEFINER DEFINER = owner"))
			}
			return errs
		},
		"server": func(db *clickhouse.DB) []error {
			r := &tidemarkv1.Recommendation{Service: "a/b", Revision: now.UnixMicro(), CurrentLimits: &tidemarkv1.Limits{}, Groups: []*tidemarkv1.Group{{Name: "a"}}}
			problems, checkErr := db.Check(ctx, schema)
			require.NotContains(t, fmt.Sprint(problems), "GRANT")
			_, _, revisionsErr := db.Revisions(ctx, "a/b", now.Add(-time.Hour), now)
			_, _, signalsErr := db.SignalsOf(ctx, "a/b", now.Add(-time.Hour), now)
			return append(ingest(db), checkErr, revisionsErr, signalsErr,
				db.SaveRecommendations(ctx, []model.Change{{Recommendation: r}}), db.Recommendations(ctx, func(model.Record) {}),
				db.SaveRuns(ctx, []*tidemarkv1.Run{{Schedule: "a"}}), second(db.LatestRuns(ctx, nil, 1)), second(db.LoweredSince(ctx, now)),
				second(db.Signals(ctx, time.Hour)), second(db.Health(ctx)), second(db.Skipped(ctx)), second(db.Peaks(ctx, names, now)),
				db.SaveServers(ctx, []clickhouse.Server{{ID: "a"}}), second(db.Servers(ctx)), second(db.NoticeRestore(ctx)),
				second(db.NodeReports(ctx)), second(db.PoolHours(ctx, "", "a", now)),
				second(db.PastRecommendations(ctx, names, now)), second(db.Series(ctx, "a/b", now, now, 60)))
		},
		"source-prometheus": ingest,
		"source-clickhouse": func(db *clickhouse.DB) []error { return []error{second(db.Signals(ctx, time.Hour))} },
		"source-external": func(db *clickhouse.DB) []error {
			return []error{db.SaveAdvice(ctx, []model.Advice{{Service: "a/b"}, {Service: "a/c", Advice: recommender.Advice{ForGroup: true}}})}
		},
		"writer": func(db *clickhouse.DB) []error {
			return []error{
				db.Exec(ctx, "INSERT INTO tidemark.prometheus_metrics VALUES ('a/b', 'r', 'memory_kill_bytes', now(), 1e9), ('a/b', 'r', 'cpu_usage_cores', now(), 1)"),
				db.Exec(ctx, "INSERT INTO tidemark.service_allocations (service, replicas) VALUES ('a/c', 1)"),
			}
		},
		"reader": histories,
	}
	for _, role := range clickhouse.Roles {
		e.Grants = append(role.Privileges(schema), "SHOW DATABASES ON *.*") // for the embedded server's own USE
		if role.Name == "migrate" {
			e.Grants = append(e.Grants, "SET DEFINER ON *")
		}
		e.Start(t)
		db := e.Connect(t)
		for i, err := range work[role.Name](db) {
			require.NoError(t, err, "%s, call %d", role.Name, i)
		}
		require.ErrorContains(t, db.Exec(ctx, "DROP TABLE tidemark.service_allocations"), "GRANT DROP TABLE", role.Name)
		e.Stop()
	}
}

func TestMissingRightToSeeBrokenPartsIsNamed(t *testing.T) {
	e, ctx := clickhousetest.NewEngine(t), t.Context()
	e.Grants = []string{"CREATE, ALTER, SELECT, INSERT ON tidemark.*", "SELECT ON system.view_refreshes", "SHOW DATABASES ON *.*", "CREATE ON other.*"}
	e.Start(t)
	// The embedded engine lets everybody read system.detached_parts, so a table without the grant stands in for it.
	address := e.Address
	address.Addr = startProxy(t, backend{addr: e.Addr, queries: map[string]string{"system.detached_parts": "other.detached_parts"}}).addr
	db := address.Connect(t)
	require.NoError(t, db.Create(ctx, clickhouse.Schema{}))
	require.NoError(t, db.Exec(ctx, "CREATE DATABASE other"))
	require.NoError(t, db.Exec(ctx, "CREATE TABLE other.detached_parts (database String, table String, name String) ORDER BY name"))
	require.ErrorContains(t, db.Exec(ctx, "SELECT count() FROM system.detached_parts"), "GRANT")

	require.True(t, clickhouse.IsForbidden(second(db.Damage(ctx))))
	problems, err := db.Check(ctx, clickhouse.Schema{Database: "tidemark"})
	require.NoError(t, err)
	require.Regexp(t, "broken parts cannot be listed.*GRANT", fmt.Sprint(problems))
}
