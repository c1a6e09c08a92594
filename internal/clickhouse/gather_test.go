package clickhouse_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/model"
)

func TestSmallWritersShareInsertsAndReturnAfterTheirs(t *testing.T) {
	db := newTables(t)
	require.NoError(t, db.sql.Exec(t.Context(), "SYSTEM STOP MERGES prometheus_metrics"))
	count := func(sql string, args ...any) (n uint64) {
		assert.NoError(t, db.sql.QueryRow(t.Context(), sql, args...).Scan(&n))
		return n
	}
	const writers = 40
	var calls errgroup.Group
	for i := range writers {
		calls.Go(func() error {
			service := fmt.Sprint("a/", i)
			ctx, giveUp := context.WithCancel(t.Context())
			defer giveUp()
			if i == 1 { // The others must not fail with it.
				giveUp()
			}
			err := db.SaveSamples(ctx, []model.Sample{{Service: service, Replica: "0", Metric: model.MetricCPU, Time: time.Now(), Value: 1}})
			if i == 1 {
				return nil
			}
			assert.EqualValues(t, 1, count("SELECT count() FROM prometheus_metrics WHERE service = ?", service), service)
			return err
		})
	}
	require.NoError(t, calls.Wait())
	require.Less(t, count("SELECT uniqExact(_part) FROM prometheus_metrics"), uint64(writers/4))
}
