package clickhouse_test

import (
	"testing"
	"time"

	"github.com/ClickHouse/clickhouse-go/v2/lib/driver"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

// tables is a database with all tables and no rows.
type tables struct {
	*clickhouse.DB
	sql     driver.Conn // for what the product itself never does
	address clickhousetest.Address
}

func newTables(tb testing.TB) *tables {
	tb.Helper()
	address := clickhousetest.Migrated(tb)
	return &tables{DB: address.Connect(tb), sql: address.Open(tb), address: address}
}

// refresh has the engine compute usage now instead of within a minute.
func (t *tables) refresh(tb testing.TB) {
	tb.Helper()
	for _, view := range []string{"service_usage_view", "service_usage_late_view"} {
		require.NoError(tb, t.sql.Exec(tb.Context(), "SYSTEM REFRESH VIEW "+view))
		require.NoError(tb, t.sql.Exec(tb.Context(), "SYSTEM WAIT VIEW "+view))
	}
}

func (t *tables) usage(tb testing.TB, service string, now time.Time) []recommender.Slot {
	tb.Helper()
	histories, err := t.Histories(tb.Context(), []string{service}, now)
	require.NoError(tb, err)
	if histories[service] == nil {
		return nil
	}
	return histories[service].Usage
}
