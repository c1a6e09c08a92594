package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
)

func TestSchemaCommands(t *testing.T) {
	testenv.Slow(t)
	address := clickhousetest.Start(t)
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("TIDEMARK_CLICKHOUSE_ADDR", address.Addr)
	t.Setenv("TIDEMARK_CLICKHOUSE_PASSWORD", address.Password)
	t.Setenv("TIDEMARK_CLICKHOUSE_DATABASE", address.Database)
	sql := address.Open(t)

	status, printed, _ := command(t, "schema", "check")
	require.Equal(t, 1, status)
	require.Contains(t, printed, "run `tidemark schema apply`")

	_, printed, _ = command(t, "schema", "print", "--sample-days=5")
	for statement := range strings.SplitSeq(strings.TrimSuffix(printed, ";\n"), ";\n") {
		require.NoError(t, sql.Exec(t.Context(), statement), "what is printed can be run as it is")
	}
	_, printed, _ = command(t, "schema", "check", "--sample-days=5")
	require.Equal(t, "there are no samples yet: write them into prometheus_metrics\n", printed)

	status, _, stderr := command(t, "schema", "apply")
	require.Zero(t, status, stderr)
	require.NoError(t, sql.Exec(t.Context(), "INSERT INTO prometheus_metrics (service, metric_name, ts, value) VALUES ('a/b', 'cpu_usage_cores', now(), 1)"))
	require.NoError(t, sql.Exec(t.Context(), "SYSTEM REFRESH VIEW service_usage_view"))
	require.NoError(t, sql.Exec(t.Context(), "SYSTEM WAIT VIEW service_usage_view"))
	status, printed, stderr = command(t, "schema", "check")
	require.Equal(t, "no problems found\n", printed, stderr)
	require.Zero(t, status)
}
