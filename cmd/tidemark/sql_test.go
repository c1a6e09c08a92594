package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	"github.com/tidemark-project/tidemark/server"
)

func useClickHouse(t *testing.T, address clickhousetest.Address) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("TIDEMARK_CLICKHOUSE_ADDR", address.Addr)
	t.Setenv("TIDEMARK_CLICKHOUSE_DATABASE", address.Database)
}

// stdoutOf runs a command that must succeed.
func stdoutOf(t *testing.T, args ...string) string {
	t.Helper()
	status, stdout, stderr := command(t, args...)
	require.Zero(t, status, "%s: %s", args, stderr)
	return stdout
}

func TestSQLPrintsEveryTypeSafely(t *testing.T) {
	testenv.Slow(t)
	useClickHouse(t, clickhousetest.Start(t))
	for _, test := range []struct{ value, table, csv, json string }{
		{`map('a/b', [1, NULL])`, `{'a/b':[1,NULL]}`, `"{'a/b':[1,NULL]}"`, `{"a/b":[1,null]}`},
		{`(true, toDate('2026-03-02'))`, `(true,'2026-03-02')`, `"(true,'2026-03-02')"`, `[true,"2026-03-02"]`},
		{`NULL`, `NULL`, ``, `null`},
		{`'on'::Enum8('on' = 1)`, `on`, `on`, `"on"`},
		{`toNullable(toDecimal64(-1.5, 2))`, `-1.5`, `-1.5`, `-1.5`},
		{`maxState(255)`, `\x01\xff`, `\x01\xff`, `"\u0001\\xff"`},
		{`'\e[2J\n\xc2\x9b\\/'`, `\x1b[2J\n\u009b\/`, `\x1b[2J\n\u009b\/`, `"\u001B[2J\n\u009b\\/"`},
		{`'=A1;-B2'`, `=A1;-B2`, `'=A1;'-B2`, `"=A1;-B2"`},
	} {
		query := "SELECT " + test.value + " AS v"
		assert.Equal(t, "v\n"+test.table+"\n", stdoutOf(t, "sql", query))
		assert.Equal(t, "v\n"+test.csv+"\n", stdoutOf(t, "sql", "-o", "csv", query))
		assert.Equal(t, `{"v":`+test.json+"}\n", stdoutOf(t, "sql", "-o", "json", query))
	}
}

func TestSQLStatementsAndErrors(t *testing.T) {
	testenv.Slow(t)
	useClickHouse(t, clickhousetest.Start(t))
	t.Setenv("TIDEMARK_OUTPUT", "wide")    // meant for other commands
	t.Setenv("TIDEMARK_DATA", t.TempDir()) // the address wins, as in up
	for _, test := range []struct{ sql, prints, fails string }{
		{sql: "CREATE TABLE t (s LowCardinality(Nullable(String))) ENGINE = Log; INSERT INTO t VALUES ('a;?'), (NULL); INSERT INTO t FORMAT CSV\nb"},
		{sql: "SELECT s, s FROM t ORDER BY s DESC; -- done", prints: "s     s\nb     b\na;?   a;?\nNULL  NULL\n"},
		{sql: "SELECT s FROM t WHERE 0", prints: "s\n"},
		{sql: "SET max_threads = 7; SELECT getSetting('max_threads') AS n", prints: "n\n7\n"},
		{sql: "CREATE TEMPORARY TABLE mine (n UInt8)" + strings.Repeat("; SELECT n FROM mine", 200), prints: strings.Repeat("n\n", 200)},
		{sql: "SELECT 1;\nSELECT typo FROM t; DROP TABLE t", prints: "1\n1\n", fails: "line 2: Unknown expression identifier `typo`"},
		{sql: "SHOW TABLES", prints: "name\nt\n"},
		{sql: "SELECT 1) UNION ALL (SELECT 2", fails: "position 9"},
		{sql: "INSERT INTO t VALUES", fails: "has no rows"},
		{sql: "INSERT INTO t FORMAT Avro", fails: "has no rows"},
		{sql: "SELECT 1 FORMAT JSON", fails: "--output"},
		{sql: " ; ", fails: "no statement"},
	} {
		status, stdout, stderr := command(t, "sql", test.sql)
		assert.Equal(t, test.prints, stdout, test.sql)
		assert.Equal(t, test.fails != "", status != 0, stderr)
		assert.Contains(t, stderr, test.fails)
	}
	assert.Contains(t, stdoutOf(t, "sql", "SHOW CREATE TABLE t"), "\nENGINE = Log\n")
	status, _, _ := command(t, "sql", "SELECT throwIf(number = 5000) FROM numbers(9000) SETTINGS max_block_size = 100")
	assert.Equal(t, 1, status, "an error after the first rows")
	_, _, stderr := command(t, "sql", "--data", t.TempDir(), "SELECT 1")
	assert.Contains(t, stderr, "is not a data directory")
}

func TestSQLExamplesOfTheManualWork(t *testing.T) {
	testenv.Slow(t)
	stack := stacktest.Start(t, server.Config{})
	useClickHouse(t, stack.ClickHouse)
	var queries []string
	for _, block := range regexp.MustCompile("(?s)```sql\n(.*?)```").FindAllStringSubmatch(doctest.Read(t, "docs/reference/tables.md"), -1) {
		if strings.HasPrefix(block[1], "INSERT") {
			stdoutOf(t, "sql", block[1])
		} else {
			queries = append(queries, strings.Split(block[1], "\n\n")...)
		}
	}
	stdoutOf(t, "sql", "INSERT INTO prometheus_metrics VALUES ('prod/orders', 'orders-0', 'memory_kill_bytes', now(), 1);"+refreshUsage)
	require.NotEmpty(t, queries)
	for _, query := range queries {
		awaitStdout(t, "prod/orders", "sql", query)
	}
	shell := shellWithTidemark(t)
	require.Contains(t, shell.Run(t, doctest.Blocks(t, "docs/reference/tables.md", "Running SQL")[0]), `{"service":"prod/orders","labels":{}}`)
}
