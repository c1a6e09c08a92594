package clickhouse_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

var scripts = map[string][]string{
	"\ufeff-- it's\nSELECT 1;; SELECT 2 # a;\n; -- end": {"SELECT 1", "SELECT 2"},
	"SELECT ';\\';''', `;`, \";\", $a$;$$;$a$;":         {"SELECT ';\\';''', `;`, \";\", $a$;$$;$a$"},
	"SELECT /* ; /* ; */ ; */ format FROM t /**/":       {"SELECT /* ; /* ; */ ; */ format FROM t"},
	"USE d; INSERT INTO t FORMAT CSV\nit's;--\n":        {"USE d", "INSERT INTO t FORMAT CSV\nit's;--\n"},
	"SELECT 'open; DROP TABLE t":                        {"SELECT 'open; DROP TABLE t"},
	"SELECT 1 /* open; DROP TABLE t":                    {"SELECT 1 /* open; DROP TABLE t"},
}

func TestScriptsAreSplitOnlyBetweenStatements(t *testing.T) {
	for script, want := range scripts {
		statements, err := clickhouse.SplitScript(script)
		require.NoError(t, err)
		var got []string
		for _, statement := range statements {
			got = append(got, statement.Text)
		}
		require.Equal(t, want, got)
	}
}

func FuzzSplitScript(f *testing.F) {
	for script := range scripts {
		f.Add(script)
	}
	f.Fuzz(func(t *testing.T, script string) {
		statements, _ := clickhouse.SplitScript(script)
		for _, statement := range statements {
			require.NotEmpty(t, statement.Text)
			var found bool
			_, script, found = strings.Cut(script, statement.Text)
			require.True(t, found)
		}
	})
}
