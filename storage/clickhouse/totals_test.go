package clickhouse_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestTotalsAreOfTheNamedTenantsAndTheLatestWrite(t *testing.T) {
	db := newTables(t)
	hour := time.Now().Add(-time.Hour).Truncate(time.Hour)
	cores := func(n float64) clickhouse.Totals {
		return clickhouse.Totals{Requested: savings.Amount{CPUMillis: 1000 * n}}
	}
	require.NoError(t, db.SaveTotals(t.Context(), map[time.Time]map[string]clickhouse.Totals{hour: {"a": cores(100), "b": cores(100), "": cores(100)}}))
	require.NoError(t, db.SaveTotals(t.Context(), map[time.Time]map[string]clickhouse.Totals{hour.Add(time.Minute): {"a": cores(1), "b": cores(2), "": cores(4)}}))
	for _, service := range []string{"a/db", "ab/db", "a"} {
		require.NoError(t, db.SaveSamples(t.Context(), []model.Sample{{Service: service, Metric: model.MetricMemoryKill, Time: hour.Add(time.Minute), Value: 1}}))
	}
	for _, c := range []struct {
		tenants []string
		cores   float64
		kills   uint64
	}{{nil, 7, 3}, {[]string{"a"}, 1, 1}, {[]string{"b"}, 2, 0}, {[]string{"a", "b"}, 3, 1}} {
		hours, err := db.Totals(t.Context(), c.tenants, hour)
		require.NoError(t, err)
		require.Len(t, hours, 1)
		require.Equal(t, []any{hour.Unix(), cores(c.cores), c.kills}, []any{hours[0].Hour.Unix(), hours[0].Totals, hours[0].Kills}, c.tenants)
	}
}
