package clickhouse_test

import (
	"testing"

	"github.com/ClickHouse/ch-go/proto"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestAltersWaitForReplicasAndAreRepeated(t *testing.T) {
	testenv.Long(t)
	address := clickhousetest.Start(t)
	p := startProxy(t, backend{addr: address.Addr})
	db := openAt(t, address.Database, p.addr)

	p.setFault(fault{text: "MATERIALIZE PROJECTION", code: proto.ErrCannotAssignAlter, times: 2})
	require.NoError(t, db.Apply(t.Context(), clickhouse.Schema{}))
	require.Equal(t, clickhouse.Snapshot, dumpSchema(t, address))
	require.Equal(t, 1, p.count("service_recommendation_adjustments ADD "))
	require.Equal(t, 1, p.count("service_allocations ADD PROJECTION"))
	require.Equal(t, 1, p.count("service_allocation_details ADD PROJECTION"))

	p.setFault(fault{text: "MODIFY TTL", code: proto.ErrCannotAssignAlter, times: 1})
	require.NoError(t, db.Apply(t.Context(), clickhouse.Schema{SampleDays: 5}))
	require.Equal(t, 2, p.count("MODIFY TTL"))

	p.setFault(fault{text: "MODIFY TTL", code: proto.ErrNotEnoughSpace, times: 1})
	require.ErrorContains(t, db.Apply(t.Context(), clickhouse.Schema{SampleDays: 6}), "disk is full")

	require.NoError(t, db.ChangeSchema(t.Context(), "SELECT throwIf(toString(getSetting('alter_sync')) != '2')"))
	withDSN := openAt(t, address.Database, "clickhouse://"+p.addr+"?alter_sync=1")
	require.NoError(t, withDSN.ChangeSchema(t.Context(), "SELECT throwIf(toString(getSetting('alter_sync')) != '1')"))

	// With ON CLUSTER, the code may arrive in a row. A retry meets the fault.
	p.setFault(fault{text: "AS status", code: proto.ErrNotEnoughSpace, after: 1})
	require.ErrorContains(t, db.ChangeSchema(t.Context(), "SELECT 'b' AS host, toInt64(517) AS status"), "disk is full")
}

func TestAltersOnCloudWaitOnlyForActiveReplicas(t *testing.T) {
	testenv.Slow(t)
	address := clickhousetest.Start(t)
	table := "CREATE TABLE " + address.Database + ".schema_migrations (version UInt32) ENGINE = ReplacingMergeTree ORDER BY version"
	cloud := startProxy(t, backend{addr: address.Addr, answers: map[string]string{"ReplacingMergeTree": "SharedMergeTree"}})
	db := openAt(t, address.Database, cloud.addr)
	require.NoError(t, db.ChangeSchema(t.Context(),
		"CREATE DATABASE IF NOT EXISTS "+address.Database, table, "SELECT throwIf(toString(getSetting('alter_sync')) != '3')"))

	cloud.setFault(fault{text: "SELECT 1", code: proto.ErrUnfinished, times: 1})
	for _, statement := range []string{"SELECT 1", "SELECT 'b' AS host, toInt64(341) AS status"} {
		require.ErrorContains(t, db.ChangeSchema(t.Context(), statement), "start the replicas that are down, or add alter_sync=1")
	}
}
