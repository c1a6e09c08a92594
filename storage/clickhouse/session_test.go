package clickhouse_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// values collects the first column of results.
type values []string

func (*values) Begin([]clickhouse.Column) error { return nil }

func (v *values) Row(row []*string) error {
	*v = append(*v, *row[0])
	return nil
}

func TestSessionKeepsItsSettingsWhenTheDriverDropsTheConnection(t *testing.T) {
	testenv.Concurrent(t)
	session, err := clickhousetest.Start(t).Connect(t).NewSession()
	require.NoError(t, err)
	defer session.Close()
	statements, err := clickhouse.SplitScript("SET max_threads = 7; USE system; SELECT typo; SELECT dummy + getSetting('max_threads') FROM one")
	require.NoError(t, err)

	var got values
	for i, statement := range statements {
		err := session.Run(t.Context(), statement, clickhouse.AsText, &got)
		require.Equal(t, i == 2, err != nil, "%s: %v", statement.Text, err)
	}
	require.Equal(t, values{"7"}, got)
}
