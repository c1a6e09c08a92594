package gather_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	"github.com/tidemark-project/tidemark/internal/wait/gather"
)

const (
	interval = 6 * time.Second
	badItem  = -1
)

// table records the inserts of a writer that has used up its burst.
type table struct {
	gather.Writer[int]
	mu      sync.Mutex
	inserts [][]int
}

func newTable() *table {
	t := &table{}
	t.Tick, t.Full, t.Enough, t.IsOutage = gather.NewTick(interval, 1), 8, 3, func(error) bool { return false }
	t.Tick.Ran()
	t.Store = func(_ context.Context, items []int) error {
		if slices.Contains(items, badItem) {
			return errors.New("bad item")
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		t.inserts = append(t.inserts, items)
		return nil
	}
	return t
}

func (t *table) has(item int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Contains(slices.Concat(t.inserts...), item)
}

func callOf(items ...int) gather.Call[int] { return gather.Call[int]{Items: items, Weight: 1} }

func TestSteadyCallsShareInsertsAndWaitOneTickAtMost(t *testing.T) {
	for gap, mostInserts := range map[time.Duration]int{1001 * time.Millisecond: 21, 10 * time.Millisecond: 15, time.Minute: 120} {
		synctest.Test(t, func(t *testing.T) {
			table := newTable()
			var calls sync.WaitGroup
			for i := range 120 {
				calls.Go(func() {
					began := time.Now()
					err := table.Write(t.Context(), callOf(i))
					assert.True(t, table.has(i), "a call returns after its insert")
					assert.LessOrEqual(t, time.Since(began), interval)
					assert.NoError(t, err)
				})
				time.Sleep(gap)
			}
			calls.Wait()
			require.Len(t, slices.Concat(table.inserts...), 120)
			require.LessOrEqual(t, len(table.inserts), mostInserts, gap)
		})
	}
}

func TestShortLullDoesNotEndTheSharing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := newTable()
		callsByTick := []int{5, 1, 5, 5, 2, 5}
		for _, count := range callsByTick {
			var calls sync.WaitGroup
			for i := range count {
				calls.Go(func() { assert.NoError(t, table.Write(t.Context(), callOf(i))) })
			}
			calls.Wait()
		}
		require.Len(t, table.inserts, len(callsByTick))
	})
}

func TestLoneCallerWaitsOnceUnlessItGathersMeanwhile(t *testing.T) {
	for want, items := range map[time.Duration][]int{interval: {1}, 11 * interval: {1, 2, 3, 4}} {
		synctest.Test(t, func(t *testing.T) {
			table, began := newTable(), time.Now()
			require.NoError(t, table.Write(t.Context(), callOf(0)))
			for range 10 {
				require.NoError(t, table.Write(t.Context(), callOf(items...)))
			}
			require.Equal(t, want, time.Since(began))
		})
	}
}

func TestNoCallHarmsAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, began, hurry := newTable(), time.Now(), make(chan struct{})
		impatient, giveUp := context.WithCancel(t.Context())
		var calls sync.WaitGroup
		calls.Go(func() { assert.ErrorIs(t, table.Write(impatient, callOf(1)), context.Canceled) })
		synctest.Wait()
		calls.Go(func() { assert.Error(t, table.Write(t.Context(), callOf(badItem))) })
		calls.Go(func() { assert.NoError(t, table.Write(t.Context(), gather.Call[int]{Items: []int{2}, Hurry: hurry})) })
		synctest.Wait()
		giveUp()
		time.Sleep(time.Second)
		close(hurry)
		calls.Wait()
		require.Equal(t, [][]int{{2}}, table.inserts)
		require.Equal(t, time.Second, time.Since(began))
	})
}

func TestBatchThatAllHaveLeftIsNotStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := newTable()
		ctx, giveUp := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, giveUp)
		require.ErrorIs(t, table.Write(ctx, callOf(1)), context.Canceled)
		time.Sleep(interval)
		synctest.Wait()
		require.Empty(t, table.inserts)
	})
}

// synctest fails a test that leaves a goroutine behind.
func TestNothingWaitsForTheTickAfterTheLastCallerHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, giveUp := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, giveUp)
		require.ErrorIs(t, newTable().Write(ctx, callOf(1)), context.Canceled)
	})
}

func TestNextCallAfterAllHaveLeftIsStoredOnTheSameTick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, began := newTable(), time.Now()
		ctx, giveUp := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, giveUp)
		require.ErrorIs(t, table.Write(ctx, callOf(1)), context.Canceled)
		require.NoError(t, table.Write(t.Context(), callOf(2)))
		require.Equal(t, [][]int{{2}}, table.inserts)
		require.Equal(t, interval, time.Since(began))
	})
}

func TestStalledInsertEndsWhenItsLastCallerLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, began, ended := newTable(), time.Now(), make(chan time.Duration, 1)
		table.Store = func(ctx context.Context, _ []int) error {
			select {
			case <-ctx.Done():
			case <-time.After(time.Hour):
			}
			ended <- time.Since(began)
			return ctx.Err()
		}
		var calls sync.WaitGroup
		for _, patience := range []time.Duration{time.Minute, 2 * time.Minute} {
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				assert.ErrorIs(t, table.Write(ctx, callOf(1)), context.DeadlineExceeded)
			})
			synctest.Wait()
		}
		calls.Wait()
		require.Equal(t, 2*time.Minute, <-ended)
	})
}
