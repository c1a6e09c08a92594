package worker_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/memtables"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/worker"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// slowFleet has 500 services, and a ClickHouse that gives up on a query after 12 seconds.
type slowFleet struct {
	*worker.Worker
	tables   *memtables.Tables
	names    []string
	timeouts atomic.Int32
}

func newSlowFleet(t *testing.T, timeToRead func(services []string) time.Duration) *slowFleet {
	f := &slowFleet{tables: memtables.New()}
	read := func(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error) {
		histories, err := f.tables.Histories(ctx, services, now)
		const limit = 12 * time.Second
		took := timeToRead(services)
		if time.Sleep(min(took, limit)); took > limit {
			f.timeouts.Add(1)
			return nil, clickhouse.ErrSlow
		}
		return histories, err
	}
	f.Worker = &worker.Worker{
		Queue: queue.New(queue.DefaultRetries), State: state.New(f.tables.SaveRecommendations), Read: read, Policies: policy.Default,
		Brake: worker.NewBrake(0.05, map[string]time.Time{}), Metrics: worker.NewMetrics(prometheus.NewRegistry()), Log: slog.New(slog.DiscardHandler),
	}
	for i := range 500 {
		name, current := fmt.Sprint("a/", i), size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}
		f.tables.SetSize(name, current, nil)
		f.State.Add([]model.Service{{Name: name, Size: current}})
		f.names = append(f.names, name)
	}
	t.Cleanup(func() {
		f.Queue.ShutDown()
		time.Sleep(time.Minute)
	})
	return f
}

// sweep enqueues all services, and returns a function that counts the evaluations that have succeeded.
func (f *slowFleet) sweep(t *testing.T) (done func() int) {
	var evaluations []*queue.Evaluation
	for _, name := range f.names {
		evaluation, _, err := f.Queue.Enqueue(name, queue.Periodic)
		require.NoError(t, err)
		evaluations = append(evaluations, evaluation)
	}
	return func() (count int) {
		for _, evaluation := range evaluations {
			select {
			case <-evaluation.Done():
				if evaluation.Err() == nil {
					count++
				}
			default:
			}
		}
		return count
	}
}

func (f *slowFleet) run(t *testing.T) {
	go f.Run(t.Context())
	go f.RunUrgent(t.Context())
}

func TestBatchThatTimesOutIsSplitAndLaterOnesStaySmaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var perService atomic.Int64
		perService.Store(int64(80 * time.Millisecond))
		f := newSlowFleet(t, func(services []string) time.Duration { return time.Duration(int64(len(services)) * perService.Load()) })
		done := f.sweep(t)
		f.run(t)
		time.Sleep(70 * time.Second)
		require.Equal(t, 500, done())
		require.NoError(t, f.Outage())
		require.Contains(t, f.Slowness(), "evaluated 125 at a time")

		for range 10 { // Single services say nothing about whole batches.
			time.Sleep(time.Minute)
			_, _, err := f.Queue.Enqueue("a/1", queue.Manual)
			require.NoError(t, err)
		}
		time.Sleep(time.Second)
		done = f.sweep(t)
		time.Sleep(time.Minute)
		require.Equal(t, 500, done())
		require.EqualValues(t, 2, f.timeouts.Load())

		perService.Store(int64(time.Millisecond))
		for range 2 {
			time.Sleep(10 * time.Minute)
			f.sweep(t)
		}
		time.Sleep(time.Minute)
		require.Empty(t, f.Slowness())
	})
}

func TestSignalDoesNotWaitForABatchThatHasItsService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSlowFleet(t, func(services []string) time.Duration { return time.Duration(len(services)) * 20 * time.Millisecond })
		done := f.sweep(t)
		f.run(t)
		time.Sleep(time.Second)
		f.tables.Kill("a/7")
		_, _, err := f.Queue.Enqueue("a/7", queue.Signal)
		require.NoError(t, err)
		for _, wait := range []time.Duration{100 * time.Millisecond, time.Minute} { // The batch must not overwrite the answer either.
			time.Sleep(wait)
			r, err := f.State.Get("a/7")
			require.NoError(t, err)
			require.Greater(t, r.GetTarget().GetMemoryBytes(), int64(1<<30))
		}
		require.Equal(t, 500, done())
	})
}

func TestServiceThatIsTooSlowByItselfHarmsNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSlowFleet(t, func(services []string) time.Duration {
			if slices.Contains(services, "a/7") {
				return time.Hour
			}
			return time.Millisecond
		})
		done := f.sweep(t)
		f.run(t)
		time.Sleep(10 * time.Minute)
		require.Equal(t, 499, done())
		require.Equal(t, 1, f.Queue.Stats().Failed)
		require.Empty(t, f.Slowness())
		require.NoError(t, f.Outage())
	})
}

func TestClickHouseThatAnswersNothingIsAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSlowFleet(t, func([]string) time.Duration { return time.Hour })
		f.sweep(t)
		f.run(t)
		time.Sleep(10 * time.Minute)
		require.ErrorIs(t, f.Outage(), clickhouse.ErrUnavailable)
		require.Empty(t, f.Slowness())
		require.Zero(t, f.Queue.Stats().Failed)
	})
}

func TestWriteThatTimesOutIsAnOutage(t *testing.T) {
	testenv.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := newSlowFleet(t, func([]string) time.Duration { return 0 })
		f.State = state.New(func(context.Context, []model.Change) error { return clickhouse.ErrSlow })
		f.State.Add([]model.Service{{Name: "a/1", Size: size.Size{Replicas: 1}}})
		f.sweep(t)
		f.run(t)
		time.Sleep(10 * time.Minute)
		require.ErrorIs(t, f.Outage(), clickhouse.ErrUnavailable)
		require.Zero(t, f.Queue.Stats().Failed)
	})
}
