package clickhouse_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/peer"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
)

func TestSmallWritersShareInsertsAndReturnAfterTheirs(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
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

// The other writers make ten calls a second over one connection, so a shared insert is always open.
func TestWriterBesideBusyOnesNeitherFailsNorKeepsWaiting(t *testing.T) {
	testenv.Concurrent(t)
	const calls, otherCalls, sharedPort, ownPort = 10, 600, 1, 2
	for name, test := range map[string]struct {
		timeout, pause time.Duration
		port, services int
		wantShared     int
	}{
		"short deadline":               {timeout: 2 * time.Second, port: sharedPort, services: calls},
		"deadline during the insert":   {timeout: 3010 * time.Millisecond, port: sharedPort, services: calls},
		"series on its own connection": {timeout: time.Minute, pause: 200 * time.Millisecond, port: ownPort, services: calls, wantShared: 1},
		"series about one service":     {timeout: time.Minute, port: sharedPort, services: 1, wantShared: 1},
		"occasional calls":             {timeout: time.Minute, pause: time.Second, port: ownPort, services: 1, wantShared: calls},
	} {
		t.Run(name, func(t *testing.T) {
			db := newTables(t)
			synctest.Test(t, func(t *testing.T) {
				var inserts, stored, shared atomic.Int64
				insert := func(ctx context.Context, samples []model.Sample) error {
					time.Sleep(30 * time.Millisecond)
					inserts.Add(1)
					stored.Add(int64(len(samples)))
					for _, sample := range samples {
						if len(samples) > 1 && strings.HasPrefix(sample.Service, "own/") {
							shared.Add(1)
						}
					}
					return ctx.Err()
				}
				db.InsertUsageWith(insert)
				write := func(port int, service string, timeout time.Duration) {
					ctx, cancel := context.WithTimeout(peer.NewContext(t.Context(), &peer.Peer{Addr: &net.TCPAddr{Port: port}}), timeout)
					defer cancel()
					assert.NoError(t, db.SaveSamples(ctx, []model.Sample{{Service: service, Metric: model.MetricCPU}}))
				}
				var others sync.WaitGroup
				for i := range otherCalls {
					others.Go(func() {
						time.Sleep(time.Duration(i) * 100 * time.Millisecond)
						write(sharedPort, fmt.Sprint("other/", i%100), time.Minute)
					})
				}
				time.Sleep(time.Second)
				for i := range calls {
					write(test.port, fmt.Sprint("own/", i%test.services), test.timeout)
					time.Sleep(test.pause)
				}
				others.Wait()
				assert.EqualValues(t, test.wantShared, shared.Load())
				assert.EqualValues(t, calls+otherCalls, stored.Load())
				assert.Less(t, inserts.Load(), int64(calls+otherCalls/20), "the others still share their inserts")
			})
		})
	}
}
