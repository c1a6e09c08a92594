package queue_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	"github.com/tidemark-project/tidemark/server/internal/queue"
)

var errBad = errors.New("bad data")

func enqueue(t *testing.T, q *queue.Queue, service string, trigger queue.Trigger) *queue.Evaluation {
	t.Helper()
	evaluation, _, err := q.Enqueue(service, trigger)
	require.NoError(t, err)
	return evaluation
}

// take returns the services of the next batch, sorted.
func take(q *queue.Queue, limit int) []string {
	return slices.Sorted(maps.Keys(q.Take(limit)))
}

// Whatever callers and workers do: a service is never evaluated twice at once, each request is answered by an evaluation
// that began after it, and nothing is left in the end.
func TestEveryRequestIsFollowedByAnEvaluation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const services, callers, requests = 50, 32, 200
		q := queue.New(queue.DefaultRetries)
		var running, began [services]atomic.Int64
		var clock atomic.Int64
		number := func(service string) (i int) {
			_, _ = fmt.Sscan(service, &i)
			return i
		}
		var workers, clients sync.WaitGroup
		for range 4 {
			workers.Go(func() {
				for batch := q.Take(20); len(batch) > 0; batch = q.Take(20) {
					for service := range batch {
						require.EqualValues(t, 1, running[number(service)].Add(1), "evaluated twice at once")
						began[number(service)].Store(clock.Add(1))
					}
					time.Sleep(time.Duration(rand.IntN(50)) * time.Millisecond)
					for service := range batch {
						running[number(service)].Add(-1)
						var err error
						if rand.IntN(5) == 0 {
							err = errBad
						}
						q.Finish(service, err)
					}
				}
			})
		}
		for range callers {
			clients.Go(func() {
				for range requests {
					i := rand.IntN(services)
					asked := clock.Add(1)
					evaluation, _, err := q.Enqueue(fmt.Sprint(i), queue.Trigger(rand.IntN(3)))
					require.NoError(t, err)
					if rand.IntN(3) > 0 {
						<-evaluation.Done()
						require.Greater(t, began[i].Load(), asked, "the evaluation began before the request")
					}
				}
			})
		}
		clients.Wait()
		time.Sleep(time.Hour) // all repeats
		for _, item := range q.Items() {
			require.Equal(t, queue.Failed, item.State, "left: %+v", item)
		}
		q.ShutDown()
		workers.Wait()
	})
}

func TestStatsAgreeWithTheItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := queue.New(queue.Retries{MaxAttempts: 2, MinBackoff: time.Hour, MaxBackoff: time.Hour})
		random := rand.New(rand.NewPCG(1, 1))
		check := func() {
			var want queue.Stats
			for _, item := range q.Items() {
				switch item.State {
				case queue.Running:
					want.Running++
				case queue.BackingOff:
					want.BackingOff++
				case queue.Failed:
					want.Failed++
				case queue.Waiting:
					lane := &want.Routine
					if slices.Max(item.Triggers) > queue.Periodic {
						lane = &want.Urgent
					}
					if lane.Waiting++; lane.Waiting == 1 {
						lane.Oldest = item.Since
					}
				}
			}
			require.Equal(t, want, q.StatsOf(func(string) bool { return true }))
			require.Equal(t, want, q.Stats())
		}
		var running []string
		for range 3000 {
			time.Sleep(time.Millisecond)
			service, stats := fmt.Sprint(random.IntN(30)), q.Stats()
			switch step := random.IntN(8); {
			case step < 2 && stats.Urgent.Waiting+stats.Routine.Waiting > 0:
				running = append(running, take(q, 1)...)
			case step < 4 && len(running) > 0:
				q.Finish(running[0], []error{nil, errBad}[random.IntN(2)])
				running = running[1:]
			case step == 4:
				q.Forget(service)
			default:
				enqueue(t, q, service, queue.Trigger(random.IntN(3)))
			}
			check()
		}
		q.ShutDown()
		check()
	})
}

func TestFailingServiceBacksOffAndIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := queue.New(queue.DefaultRetries)
		defer q.ShutDown()
		start := time.Now()
		first := enqueue(t, q, "a", queue.Signal)
		for attempt := 1; ; attempt++ { // after 0, 1, 3, 7 and 15 s
			require.Equal(t, []string{"a"}, take(q, 10))
			if gaveUp := q.Finish("a", errBad); gaveUp {
				require.Equal(t, 5, attempt)
				break
			}
		}
		require.Equal(t, 15*time.Second, time.Since(start))
		<-first.Done()
		require.ErrorIs(t, first.Err(), errBad, "who asked hears of the first failure")
		require.Equal(t, queue.Failed, q.Items()[0].State)

		enqueue(t, q, "a", queue.Periodic)
		require.Equal(t, []string{"a"}, take(q, 10), "a new trigger starts anew")
		require.False(t, q.Finish("a", errBad))
	})
}

func TestTransientFailureIsRetriedForMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := queue.New(queue.DefaultRetries)
		defer q.ShutDown()
		start := time.Now()
		enqueue(t, q, "a", queue.Periodic)
		for gaveUp := false; !gaveUp; {
			require.Equal(t, []string{"a"}, take(q, 10))
			gaveUp = q.Finish("a", queue.ErrTransient)
		}
		require.Equal(t, 511*time.Second, time.Since(start))
	})
}

func TestOnlyUrgentRequestsOvertakeABackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := queue.New(queue.DefaultRetries)
		defer q.ShutDown()
		enqueue(t, q, "a", queue.Periodic)
		take(q, 10)
		q.Finish("a", errBad)

		start := time.Now()
		enqueue(t, q, "a", queue.Periodic)
		take(q, 10)
		require.Equal(t, time.Second, time.Since(start), "a sweep waits for the repeat")
		q.Finish("a", errBad)

		start = time.Now()
		enqueue(t, q, "a", queue.Signal)
		take(q, 10)
		require.Zero(t, time.Since(start), "a signal does not")
		q.Finish("a", errBad)

		start = time.Now()
		enqueue(t, q, "a", queue.Signal)
		take(q, 10)
		require.GreaterOrEqual(t, time.Since(start), time.Second, "but the same signal again does")
		q.Finish("a", nil)

		enqueue(t, q, "b", queue.Periodic)
		time.Sleep(time.Hour)
		require.Equal(t, []string{"b"}, take(q, 10), "the repeat that was overtaken finds nothing to do")
	})
}

func TestUrgentServicesGoFirstAndNobodyStarves(t *testing.T) {
	q := queue.New(queue.DefaultRetries)
	defer q.ShutDown()
	for i := range 100 {
		enqueue(t, q, fmt.Sprintf("sweep/%d", i), queue.Periodic)
	}
	for i := range 50 {
		enqueue(t, q, fmt.Sprintf("signal/%d", i), queue.Signal)
	}
	enqueue(t, q, "sweep/99", queue.Manual)

	batch := q.Take(8)
	urgent := 0
	for service, evaluation := range batch {
		if evaluation.Urgent() {
			urgent++
		}
		q.Finish(service, nil)
	}
	require.Equal(t, 6, urgent, "every fourth place is the sweep's")
	for !slices.Contains(take(q, 1), "sweep/99") {
		stats := q.Stats()
		require.NotZero(t, stats.Urgent.Waiting, "who is asked for by a person moves up")
	}
}

func TestShutDownDropsWhatWaitsAndTellsWhoAsked(t *testing.T) {
	q := queue.New(queue.DefaultRetries)
	running := enqueue(t, q, "running", queue.Manual)
	take(q, 1)
	waiting := enqueue(t, q, "waiting", queue.Manual)
	q.ShutDown()
	<-waiting.Done()
	require.ErrorIs(t, waiting.Err(), queue.ErrShutDown)
	require.Empty(t, q.Take(10))
	_, _, err := q.Enqueue("late", queue.Manual)
	require.ErrorIs(t, err, queue.ErrShutDown)

	q.Finish("running", nil)
	<-running.Done()
	require.NoError(t, running.Err())
}

func TestShutDownLeavesNobodyWaiting(t *testing.T) {
	for range 100 {
		synctest.Test(t, func(*testing.T) { // which fails if one of these goes on waiting
			q := queue.New(queue.DefaultRetries)
			for range 3 {
				go func() {
					for batch := q.Take(10); len(batch) > 0; batch = q.Take(10) {
						for service := range batch {
							q.Finish(service, nil)
						}
					}
				}()
			}
			ask := func(service string, times int) {
				for range times {
					evaluation, _, err := q.Enqueue(service, queue.Manual)
					if err != nil {
						return
					}
					<-evaluation.Done()
				}
			}
			for caller := range 8 {
				go ask(fmt.Sprint(caller), 1000)
			}
			ask("a", rand.IntN(20))
			q.ShutDown()
		})
	}
}

func TestSurgesWaitBehindKillsAndBeforeTheSweep(t *testing.T) {
	q := queue.New(queue.DefaultRetries)
	defer q.ShutDown()
	for i := range 10_000 {
		enqueue(t, q, fmt.Sprint(i), queue.Periodic)
	}
	for i := 8000; i < 10_000; i++ {
		enqueue(t, q, fmt.Sprint(i), queue.Surge)
	}
	require.Empty(t, q.TakeUrgent(500), "one worker stays free")
	enqueue(t, q, "9999", queue.Signal)
	enqueue(t, q, "9999", queue.Surge)
	require.Equal(t, []string{"9999"}, take(q, 500))
	for range 6 {
		for service := range q.Take(500) {
			q.Finish(service, nil)
		}
	}
	require.Zero(t, q.Stats().Urgent.Waiting)
	require.Equal(t, 8000-2000/3, q.Stats().Routine.Waiting, "every fourth place is the sweep's")

	for i := 8000; i < 10_000; i++ { // their new sizes
		enqueue(t, q, fmt.Sprint(i), queue.Periodic)
	}
	enqueue(t, q, "9998", queue.Signal)
	require.Equal(t, []string{"9998"}, take(q, 500))
}

// One service alone is read much faster than two, and its usage is read while its signal is still being stored.
func TestOccasionalSignalIsEvaluatedAloneWhileTheSweepGoesOn(t *testing.T) {
	q := queue.New(queue.DefaultRetries)
	defer q.ShutDown()
	for i := range 100 {
		enqueue(t, q, fmt.Sprint(i), queue.Periodic)
	}
	for i := range 10 {
		killed := fmt.Sprint("killed-", i)
		enqueue(t, q, killed, queue.Signal)
		require.Equal(t, []string{killed}, take(q, 500))
		require.Len(t, take(q, 2), 2)
	}
}

func TestSignalDoesNotInheritTheWaitOfASweep(t *testing.T) {
	for _, trigger := range []queue.Trigger{queue.Signal, queue.Surge, queue.Manual} {
		synctest.Test(t, func(t *testing.T) {
			q := queue.New(queue.DefaultRetries)
			defer q.ShutDown()
			enqueue(t, q, "prod/db", queue.Periodic)
			time.Sleep(2 * time.Minute)
			enqueue(t, q, "prod/db", trigger)
			time.Sleep(time.Second)
			enqueue(t, q, "prod/db", queue.Signal)
			require.Equal(t, time.Second, time.Since(q.Stats().Urgent.Oldest))
		})
	}
}
