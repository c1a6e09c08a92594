package worker_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/server/internal/memtables"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/worker"
	"github.com/tidemark-project/tidemark/storage"
)

func largeFleet() *state.State {
	s := state.New(memtables.New().SaveRecommendations)
	for i := range 200 {
		s.Add([]storage.Service{{Name: fmt.Sprint("other/", i)}})
	}
	return s
}

func TestRoutineRequestsShareReadsAndSignalsDoNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var (
			mu     sync.Mutex
			reads  int
			readAt = map[string]time.Time{}
		)
		w := &worker.Worker{
			Queue: queue.New(queue.DefaultRetries), State: largeFleet(),
			Policies: policy.Default, Metrics: worker.NewMetrics(prometheus.NewRegistry()), Log: slog.New(slog.DiscardHandler),
			Read: func(_ context.Context, services []string, now time.Time) (map[string]*storage.History, error) {
				mu.Lock()
				reads++
				for _, service := range services {
					readAt[service] = now
				}
				mu.Unlock()
				time.Sleep(250 * time.Millisecond)
				return nil, nil
			},
		}
		var workers sync.WaitGroup
		workers.Go(func() { w.Run(t.Context()) })
		workers.Go(func() { w.Run(t.Context()) })
		workers.Go(func() { w.RunUrgent(t.Context()) })
		asked := map[string]time.Time{}
		for i := range 1000 {
			service, trigger := fmt.Sprint("a/", i), queue.Periodic
			if i == 555 {
				trigger = queue.Signal
			}
			asked[service] = time.Now()
			_, _, err := w.Queue.Enqueue(service, trigger)
			require.NoError(t, err)
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(time.Minute)
		w.Queue.ShutDown()
		workers.Wait()

		require.Len(t, readAt, len(asked))
		require.LessOrEqual(t, reads, 26, "in 100 seconds")
		for service, at := range asked {
			require.LessOrEqual(t, readAt[service].Sub(at), 10*time.Second, service)
		}
		require.Equal(t, asked["a/0"], readAt["a/0"], "the workers were idle")
		require.WithinDuration(t, asked["a/8"], readAt["a/8"], 250*time.Millisecond, "a few requests in a row do not wait")
		require.Equal(t, asked["a/555"], readAt["a/555"], "a signal")
	})
}

func TestRestOfASweepDoesNotWaitAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lastRead time.Time
		w := &worker.Worker{
			Queue: queue.New(queue.DefaultRetries), State: largeFleet(), BatchSize: 10,
			Policies: policy.Default, Metrics: worker.NewMetrics(prometheus.NewRegistry()), Log: slog.New(slog.DiscardHandler),
			Read: func(_ context.Context, _ []string, now time.Time) (map[string]*storage.History, error) {
				lastRead = now
				time.Sleep(time.Second)
				return nil, nil
			},
		}
		for i := range 305 {
			_, _, err := w.Queue.Enqueue(fmt.Sprint("a/", i), queue.Periodic)
			require.NoError(t, err)
		}
		began := time.Now()
		time.AfterFunc(time.Minute, w.Queue.ShutDown)
		w.Run(t.Context())
		require.Equal(t, 30*time.Second, lastRead.Sub(began))
	})
}

func TestFewSurgesDoNotWaitAndManyShareTheReadsOfASweep(t *testing.T) {
	for name, c := range map[string]struct {
		every, longestWait time.Duration
		mostReads          int
	}{
		"a few": {20 * time.Second, 300 * time.Millisecond, 70},
		"many":  {500 * time.Millisecond, 3300 * time.Millisecond, 85},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var (
					mu     sync.Mutex
					reads  int
					readAt = map[string]time.Time{}
				)
				w := &worker.Worker{
					Queue: queue.New(queue.DefaultRetries), State: largeFleet(), BatchSize: 25,
					Policies: policy.Default, Metrics: worker.NewMetrics(prometheus.NewRegistry()), Log: slog.New(slog.DiscardHandler),
					Read: func(_ context.Context, services []string, now time.Time) (map[string]*storage.History, error) {
						mu.Lock()
						reads++
						for _, service := range services {
							readAt[service] = now
						}
						mu.Unlock()
						time.Sleep(250 * time.Millisecond)
						return nil, nil
					},
				}
				var workers sync.WaitGroup
				workers.Go(func() { w.Run(t.Context()) })
				workers.Go(func() { w.Run(t.Context()) })
				surged := map[string]time.Time{}
				for i := range 1200 {
					service, trigger := fmt.Sprint("a/", i), queue.Periodic
					if i%int(c.every/(100*time.Millisecond)) == 0 {
						trigger, surged[service] = queue.Surge, time.Now()
					}
					_, _, err := w.Queue.Enqueue(service, trigger)
					require.NoError(t, err)
					time.Sleep(100 * time.Millisecond)
				}
				time.Sleep(time.Minute)
				w.Queue.ShutDown()
				workers.Wait()

				require.Len(t, readAt, 1200)
				require.LessOrEqual(t, reads, c.mostReads, "of which the sweep alone needs 48")
				for service, at := range surged {
					require.LessOrEqual(t, readAt[service].Sub(at), c.longestWait, service)
				}
			})
		})
	}
}
