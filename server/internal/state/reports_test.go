package state_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/storage"
)

func TestReportsShareInsertsAndFailAlone(t *testing.T) {
	for _, failing := range []int{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			inserts := 0
			s := state.New(func(context.Context, []storage.Change) error {
				time.Sleep(time.Second)
				if inserts++; inserts == failing {
					return errors.New("away")
				}
				return nil
			})
			var reporters sync.WaitGroup
			results := make([]error, 100)
			for i := range results {
				if i > 0 {
					s.Add([]storage.Service{{Name: fmt.Sprint("a/", i)}})
				}
				reporters.Go(func() { results[i] = s.Report(t.Context(), fmt.Sprint("a/", i), &tidemarkv1.ScalingReport{Agent: "x"}) })
				synctest.Wait()
			}
			reporters.Wait()
			require.ErrorIs(t, results[0], state.ErrNotFound)
			failed := 0
			for i := 1; i < len(results); i++ {
				r, err := s.Get(fmt.Sprint("a/", i))
				require.NoError(t, err)
				assert.Equal(t, results[i] == nil, r.GetScalingReport() != nil, i)
				if results[i] != nil {
					failed++
				}
			}
			require.Equal(t, min(failing, 1), failed)
			if failing == 0 {
				require.Equal(t, 2, inserts)
			}
		})
	}
}

// steadyReports has an agent with so many senders report a change every second, and returns the inserts and the longest wait.
func steadyReports(t *testing.T, senders, changes int, outcome tidemarkv1.ScalingOutcome) (inserts int, longest time.Duration) {
	s := state.New(func(context.Context, []storage.Change) error {
		inserts++
		return nil
	})
	waits := make([]time.Duration, changes)
	var calls errgroup.Group
	calls.SetLimit(senders)
	began := time.Now()
	for i := range changes {
		due, service := began.Add(time.Duration(i)*(time.Second+time.Millisecond)), fmt.Sprint("a/", i)
		time.Sleep(time.Until(due))
		s.Add([]storage.Service{{Name: service}})
		calls.Go(func() error {
			err := s.Report(t.Context(), service, &tidemarkv1.ScalingReport{Outcome: outcome})
			waits[i] = time.Since(due)
			r, _ := s.Get(service)
			assert.Equal(t, outcome, r.GetScalingReport().GetOutcome())
			return err
		})
	}
	require.NoError(t, calls.Wait())
	return inserts, slices.Max(waits)
}

func TestOnlyASteadyFlowOfAppliedChangesWaitsToShareInserts(t *testing.T) {
	const applied, failed = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED, tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED
	for name, c := range map[string]struct {
		senders, changes, mostInserts int
		outcome                       tidemarkv1.ScalingOutcome
		longest                       time.Duration
	}{
		"a steady flow":            {16, 600, 125, applied, 6 * time.Second},
		"a few changes":            {16, 20, 20, applied, 0},
		"failures":                 {16, 600, 600, failed, 0},
		"an agent with one sender": {1, 600, 600, applied, 8 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			inserts, longest := steadyReports(t, c.senders, c.changes, c.outcome)
			assert.LessOrEqual(t, inserts, c.mostInserts, name)
			assert.LessOrEqual(t, longest, c.longest, name)
		})
	}
}
