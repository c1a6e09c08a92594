package clickhouse_test

import (
	"testing"

	"github.com/ClickHouse/ch-go/proto"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// requireNoChange applies a schema while any statement fails that would change something or read samples.
func requireNoChange(t *testing.T, db *clickhouse.DB, p *proxy, schema clickhouse.Schema) {
	t.Helper()
	p.setFault(fault{text: `CREATE |ALTER |INSERT |SYSTEM |\.prometheus_metrics`, code: proto.ErrTimeoutExceeded})
	require.NoError(t, db.Apply(t.Context(), schema))
	p.setFault(fault{})
}

func TestApplyOnAClusterDoesOnlyWhatIsPending(t *testing.T) {
	testenv.Long(t)
	engines := clickhousetest.StartShards(t)
	schema := clickhouse.Schema{Cluster: clickhousetest.ShardsCluster, SampleDays: 3, SignalKinds: []string{"disk_full"}}
	// Each statement reaches only the connected engine, so the other one is brought up to date by a run of its own.
	db, p := withoutKeeper(t, engines[0], "tidemark", nil)
	other, _ := withoutKeeper(t, engines[1], "tidemark", nil)
	require.NoError(t, db.Create(t.Context(), schema))

	requireSent := func(statement string) {
		t.Helper()
		p.setFault(fault{text: statement, code: proto.ErrNotEnoughSpace})
		require.ErrorContains(t, db.Apply(t.Context(), schema), "disk is full")
		p.setFault(fault{})
	}
	requireSent("service_usage UUID .* ON CLUSTER") // The other server is new.
	require.NoError(t, other.Apply(t.Context(), schema))
	requireNoChange(t, db, p, schema)

	for table, lacking := range map[string][]*clickhousetest.Engine{
		"tidemark_shard.service_overrides":            engines, // The engine keeps the directory of a dropped table, so its UUID cannot come back.
		"tidemark_shard.service_setting_reports_view": engines[1:],
		"tidemark.service_runs":                       engines[1:],
	} {
		clickhousetest.RunOnEach(t, lacking, []string{"DROP TABLE " + table + " SYNC"})
		sent := p.count(table + " ON CLUSTER")
		require.NoError(t, db.Apply(t.Context(), schema))
		require.Greater(t, p.count(table+" ON CLUSTER"), sent, table)
		require.NoError(t, other.Apply(t.Context(), schema))
		requireNoChange(t, db, p, schema)
	}

	created := p.count("CREATE ")
	schema.SampleDays = 7
	require.NoError(t, db.Apply(t.Context(), schema))
	require.Equal(t, 1, p.count("MODIFY TTL"))
	require.Equal(t, created, p.count("CREATE "))

	engines[1].Stop()
	requireNoChange(t, db, p, schema)
}

func TestInterruptedRepairIsFinished(t *testing.T) {
	testenv.Long(t)
	address := clickhousetest.Start(t)
	p := startProxy(t, backend{addr: address.Addr})
	db, schema := openAt(t, address.Database, p.addr), clickhouse.Schema{Database: address.Database}
	require.NoError(t, db.Apply(t.Context(), schema))
	requireFinished := func() {
		t.Helper()
		problems, err := db.Check(t.Context(), schema)
		require.NoError(t, err)
		require.Contains(t, problems, "a migration has not finished: run `tidemark schema apply`")
		require.NoError(t, db.Apply(t.Context(), schema))
		require.Equal(t, clickhouse.Snapshot, dumpSchema(t, address))
		requireNoChange(t, db, p, schema)
	}

	require.NoError(t, db.Exec(t.Context(), "DROP TABLE "+address.Database+".service_recommendation_adjustments"))
	p.setFault(fault{text: "ADD COLUMN", code: proto.ErrAborted, times: 1})
	require.ErrorContains(t, db.Apply(t.Context(), schema), "migration 17")
	requireFinished()

	for _, version := range []int{8, 14} { // A run that leaves no comment has repeated them, and was interrupted.
		require.NoError(t, db.ChangeSchema(t.Context(), schema.Migration(version)...))
		requireFinished()
	}
}
