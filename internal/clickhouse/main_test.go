package clickhouse_test

import (
	"testing"
	"time"

	"github.com/ClickHouse/clickhouse-go/v2/lib/driver"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/recommender"
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

// tables is a new database with all tables.
type tables struct {
	*clickhouse.DB
	sql     driver.Conn // for what the product itself never does
	address clickhousetest.Address
}

func newTables(tb testing.TB) *tables {
	tb.Helper()
	address := clickhousetest.Start(tb)
	db := open(tb, address)
	require.NoError(tb, db.Apply(tb.Context(), clickhouse.Schema{Database: address.Database}))
	return &tables{DB: db, sql: address.Open(tb), address: address}
}

func open(tb testing.TB, address clickhousetest.Address) *clickhouse.DB {
	tb.Helper()
	db, err := clickhouse.Open(clickhouse.Config{
		Addr: []string{address.Addr}, Database: address.Database, User: address.Username, Password: address.Password,
	})
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, db.Close()) })
	return db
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
