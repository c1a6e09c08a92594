package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestGrantsAreValidSQLForEachRole(t *testing.T) {
	engine := clickhousetest.Start(t).Open(t)
	for _, role := range clickhouse.Roles {
		status, stdout, stderr := command(t, "schema", "grants", role.Name, "--clickhouse-database=my-data", "--cluster=main", "--sharded")
		require.Zero(t, status, stderr)
		require.Equal(t, 1, strings.Count(stdout, "CREATE ROLE"))
		for statement := range strings.SplitSeq(strings.TrimSuffix(stdout, ";\n"), ";\n") {
			require.NoError(t, engine.Exec(t.Context(), "EXPLAIN AST "+statement), statement)
		}
	}
}
