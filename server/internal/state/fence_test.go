package state_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/memtables"
	"github.com/tidemark-project/tidemark/server/internal/state"
)

var errReplaced = errors.New("another server leads")

// lead is the state.Fence of a server that leads until the test ends that.
type lead struct{ ended time.Time }

func (l *lead) Confirm(context.Context) error {
	if l.ended.IsZero() {
		return nil
	}
	return errReplaced
}

func (l *lead) LeadsUntil() time.Time {
	if l.ended.IsZero() {
		return time.Now()
	}
	return l.ended
}

// watchBriefly reads all that a state has to send. Like the Go client, it ignores revisions that are not higher than those it knows.
func watchBriefly(t *testing.T, s *state.State, token *string, revisions map[string]int64) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	filter, err := state.NewFilter(nil)
	require.NoError(t, err)
	err = s.Watch(ctx, filter, *token, func(event *tidemarkv1.WatchRecommendationsResponse) error {
		if r := event.GetRecommendation(); r != nil {
			revisions[r.GetService()] = max(revisions[r.GetService()], r.GetRevision())
		}
		if synced := event.GetSynced(); synced != nil {
			*token = synced.GetResumeToken()
		}
		return nil
	})
	require.ErrorIs(t, err, context.DeadlineExceeded)
}

func TestNoWatcherKeepsARevisionThatTheLeaderLacks(t *testing.T) {
	put := func(t *testing.T, s *state.State) {
		require.ErrorIs(t, s.Put(t.Context(), []state.Answer{answer("a/steady", 3000, nil)}), errReplaced)
	}
	amend := func(service string) func(*testing.T, *state.State) {
		return func(_ *testing.T, s *state.State) {
			s.Amend([]string{service}, func(*tidemarkv1.Recommendation) bool { return true })
		}
	}
	for name, test := range map[string]struct {
		change           func(*testing.T, *state.State) // by the leader that has been replaced
		isPausedInInsert bool
	}{
		"an answer":                         {change: put},
		"an answer that was being inserted": {change: put, isPausedInInsert: true},
		"an amendment":                      {change: amend("a/steady")},
		"an amendment of what the next leader has changed": {change: amend("a/raised")},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables, fence, beforeInsert := &table{Tables: memtables.New()}, &lead{}, func() {}
				first := state.New(func(ctx context.Context, changes []model.Change) error {
					beforeInsert()
					return tables.save(ctx, changes)
				})
				first.Fence = fence
				first.Add([]model.Service{{Name: "a/steady"}, {Name: "a/raised"}})
				require.NoError(t, first.Put(t.Context(), []state.Answer{answer("a/steady", 1000, nil), answer("a/raised", 1000, nil)}))
				token, revisions := "", map[string]int64{}
				watchBriefly(t, first, &token, revisions)

				var second *state.State
				var stored map[string]model.Record
				replace := func() {
					fence.ended = time.Now()
					time.Sleep(5 * time.Second)
					second = tables.start(t)
					require.NoError(t, second.Put(t.Context(), []state.Answer{answer("a/raised", 2000, nil)}))
					stored = tables.records(t)
					time.Sleep(5 * time.Second)
				}
				if test.isPausedInInsert {
					beforeInsert = replace
				} else {
					replace()
				}
				test.change(t, first)
				if !test.isPausedInInsert {
					require.Equal(t, stored, tables.records(t))
				}
				watchBriefly(t, first, &token, revisions)
				shown, err := first.Get("a/steady")
				require.NoError(t, err)
				require.EqualValues(t, 1000, shown.GetTarget().GetCpuMillis())
				watchBriefly(t, second, &token, revisions)
				for service, known := range revisions {
					r, err := second.Get(service)
					require.NoError(t, err)
					require.Equal(t, r.GetRevision(), known, service)
				}
			})
		})
	}
}
