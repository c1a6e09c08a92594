package safety

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// idleFleet returns tables in which every service should be scaled down. Their usage stays fresh.
func idleFleet(t *testing.T, count int) *servertest.Tables {
	tables := servertest.NewTables()
	measure := func() {
		for i, service := range names(count) {
			tables.SetUsage(service, []int64{400, 400, 8500}[i%3], gib) // a third needs more CPU, and less memory
		}
	}
	for _, service := range names(count) {
		tables.SetSize(service, large, nil)
	}
	measure()
	repeat(t, 15*time.Minute, func(context.Context) { measure() })
	return tables
}

func repeat(t *testing.T, interval time.Duration, call func(context.Context)) {
	t.Cleanup(background(func(ctx context.Context) {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(interval):
				call(ctx)
			}
		}
	}))
}

var errRefused = &agent.Error{Err: errors.New("no"), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED}

func deferred(message string) error {
	return &agent.Error{Err: errors.New(message), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, RetryAfter: 5 * time.Minute}
}

var errNotStarted = &agent.Error{
	Err: errors.New("a pod is not ready"), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, RetryAfter: 5 * time.Minute, NotStarted: true,
}

func TestPlaceInTheBrakePassesOn(t *testing.T) {
	for name, test := range map[string]struct {
		outcome     error // of the first ten services
		absent      bool
		kept, given time.Duration
	}{
		"applied":     {kept: 59 * time.Minute, given: 61 * time.Minute},
		"no agent":    {absent: true, kept: 58 * time.Minute, given: time.Hour},
		"refused":     {outcome: errRefused, given: 30 * time.Second},
		"not started": {outcome: errNotStarted, kept: 58 * time.Minute, given: time.Hour},
		"failing":     {outcome: errors.New("timeout"), kept: 59 * time.Minute, given: 61 * time.Minute},
		"rolling out": {outcome: deferred("1 of 3 pods"), kept: 6 * time.Hour, given: 7*time.Hour + time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t, idleFleet(t, 25))
				s.startServer()
				first := s.scalingDown()
				require.Len(t, first, places)
				if !test.absent {
					s.startAgent(0, func(r *tidemarkv1.Recommendation) error {
						if slices.Contains(first, r.GetService()) {
							return test.outcome
						}
						return &agent.Error{Err: errors.New("later"), RetryAfter: time.Hour}
					})
				}

				time.Sleep(test.kept)
				require.Subset(t, first, s.scalingDown())
				time.Sleep(test.given - test.kept)
				second := s.scalingDown()
				require.Len(t, second, places)
				for _, service := range second {
					require.NotContains(t, first, service)
				}
			})
		})
	}
}

func TestScaleDownStaysWhileNobodyWaitsForItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, idleFleet(t, places))
		s.startServer()
		time.Sleep(70 * time.Minute)
		require.Len(t, s.scalingDown(), places)
	})
}

// The agent cannot report during the outage, so the scale-downs look as if they had never begun.
func TestScaleDownsDuringAnOutageCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tables := idleFleet(t, 25)
		s := newSite(t, tables)
		s.startServer()
		time.Sleep(50 * time.Minute)
		tables.Fail(clickhouse.ErrUnavailable)
		first := s.scalingDown()
		var applied atomic.Int32
		s.startAgent(0, func(r *tidemarkv1.Recommendation) error {
			if current(r).Exceeds(target(r)) {
				assert.Contains(t, first, r.GetService())
				applied.Add(1)
			}
			return nil
		})
		time.Sleep(time.Minute)
		s.setPolicy(onHold)
		time.Sleep(20 * time.Minute)
		s.setPolicy(running)
		time.Sleep(time.Minute)
		tables.Fail(nil)
		time.Sleep(10 * time.Minute)
		s.startServer()
		time.Sleep(27 * time.Minute)
		require.GreaterOrEqual(t, int(applied.Load()), places)
	})
}

// slowWrites are tables whose writes take a minute, whatever their context says.
type slowWrites struct {
	*servertest.Tables
	slow atomic.Bool
}

func (w *slowWrites) SaveRecommendations(ctx context.Context, changes []model.Change) error {
	if w.slow.Load() {
		time.Sleep(time.Minute)
	}
	return w.Tables.SaveRecommendations(ctx, changes)
}

func TestHoldOvertakesAWriteThatHangs(t *testing.T) {
	const service = "prod/db-000"
	for name, test := range map[string]struct {
		hold   func(*site, *slowWrites)
		within time.Duration
	}{
		"policy file": {func(s *site, _ *slowWrites) { s.setPolicy(onHold) }, 2 * time.Second},
		"label": {func(_ *site, tables *slowWrites) {
			tables.SetSize(service, large, map[string]string{"tidemark.dev/hold-until": "2099-01-01"})
		}, 4 * time.Second}, // sizes are read every 3 seconds
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables := &slowWrites{Tables: idleFleet(t, 1)}
				s := newSite(t, tables)
				s.startServer()
				changing := s.watch()
				s.await("the scale-down", func() bool { return changing() == 1 })
				tables.slow.Store(true)
				tables.Kill(service)
				_, err := s.Enqueue(t.Context(), &tidemarkv1.EnqueueRequest{Service: service})
				require.NoError(t, err)
				time.Sleep(time.Second)

				test.hold(s, tables)
				time.Sleep(test.within)
				for range 150 {
					require.Zero(t, changing())
					time.Sleep(time.Second)
				}
			})
		})
	}
}

// hangingDeletions are tables in which the deletion of a recommendation lasts as long as its context.
type hangingDeletions struct {
	*servertest.Tables
	hung atomic.Bool
}

func (h *hangingDeletions) SaveRecommendations(ctx context.Context, changes []model.Change) error {
	if slices.ContainsFunc(changes, func(c model.Change) bool { return c.Deleted }) {
		h.hung.Store(true)
		<-ctx.Done()
	}
	return h.Tables.SaveRecommendations(ctx, changes)
}

func TestHoldLabelOvertakesADeletionThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const held, deleted = "prod/db-000", "prod/db-001"
		tables := &hangingDeletions{Tables: idleFleet(t, 2)}
		s := newSite(t, tables)
		s.startServer()
		require.Contains(t, s.scalingDown(), held)

		tables.SetSize(deleted, size.Size{}, nil)
		s.await("the deletion", tables.hung.Load)
		tables.SetSize(held, large, map[string]string{"tidemark.dev/hold-until": "2099-01-01"})
		time.Sleep(4 * time.Second) // sizes are read every 3 seconds
		require.NotContains(t, s.scalingDown(), held)
	})
}

// damagedReads are tables whose histories can fail with an error that is no outage.
type damagedReads struct {
	*servertest.Tables
	damaged atomic.Bool
}

func (d *damagedReads) Histories(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error) {
	if d.damaged.Load() {
		return nil, errors.New("checksum mismatch")
	}
	return d.Tables.Histories(ctx, services, now)
}

func TestFailedEvaluationWithdrawsTheTargetAndKeepsAHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const held, idle = "prod/db-000", "prod/db-001"
		tables := &damagedReads{Tables: idleFleet(t, 2)}
		tables.SetSize(held, large, map[string]string{"tidemark.dev/hold-until": "2099-01-01"})
		s := newSite(t, tables)
		s.startServer()
		changing := s.watch()
		s.await("the scale-down", func() bool { return changing() == 1 })

		tables.damaged.Store(true)
		for _, service := range []string{held, idle} {
			_, err := s.Enqueue(t.Context(), &tidemarkv1.EnqueueRequest{Service: service})
			require.NoError(t, err)
		}
		time.Sleep(time.Minute) // for all retries
		require.Zero(t, changing())
		require.Equal(t, []string{"EVALUATION_FAILED", "HOLD_UNTIL"}, codes(s.list()[0]))
		require.Equal(t, []string{"EVALUATION_FAILED"}, codes(s.list()[1]))

		tables.damaged.Store(false)
		require.True(t, large.Exceeds(target(s.evaluate(idle))))
		require.Equal(t, large, target(s.evaluate(held)))
	})
}

func TestWatcherHearsOfTheEndOfAHoldThatWasNeverSaved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tables := idleFleet(t, 5)
		s := newSite(t, tables)
		s.startServer()
		changing := s.watch()
		s.await("scale-downs", func() bool { return changing() == 5 })
		tables.Fail(clickhouse.ErrUnavailable)
		s.setPolicy(onHold)
		s.await("the hold", func() bool { return changing() == 0 })

		s.stopServer()
		s.setPolicy(running)
		tables.Fail(nil)
		s.startServer()
		s.await("the end of the hold", func() bool { return changing() == 5 })
	})
}

func TestHalfWrittenPolicyFileIsNeverUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const observe = running + "defaults: {mode: observe-only}\n"
		s := newSite(t, idleFleet(t, 1))
		s.setPolicy(observe)
		s.startServer()
		before := s.list()[0].GetRevision()
		for range 10 {
			s.setPolicy(running)
			time.Sleep(900 * time.Millisecond)
			s.setPolicy(observe)
			time.Sleep(1300 * time.Millisecond)
		}
		require.Equal(t, before, s.list()[0].GetRevision())
	})
}
