package override

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// Table stores overrides. *clickhouse.DB implements it.
type Table interface {
	SaveOverrides(ctx context.Context, overrides []*model.Override) error
	OverridesVersion(ctx context.Context) (string, error)
	Overrides(ctx context.Context, since time.Time) ([]*model.Override, error)
}

// Store has the latest Set. It is safe for concurrent use.
type Store struct {
	table Table
	set   atomic.Pointer[Set]

	// lock is held from a query until its result is in set. A read that began before a write would otherwise drop that write's rows.
	lock     *semaphore.Weighted
	version  string    // of the table at the last read; empty before the first
	readTime time.Time // of the last read
}

// NewStore returns a store that has not read its table yet.
func NewStore(table Table) *Store { return &Store{table: table, lock: semaphore.NewWeighted(1)} }

// Set returns the overrides that have not ended for 90 days.
func (s *Store) Set() *Set { return s.set.Load() }

// Save stores the overrides that choose returns for the present set, and then adds them to it.
func (s *Store) Save(ctx context.Context, choose func(*Set) ([]*model.Override, error)) error {
	if err := s.lock.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.lock.Release(1)
	overrides, err := choose(s.Set())
	if err != nil {
		return err
	}
	if err := s.table.SaveOverrides(ctx, overrides); err != nil {
		return err
	}
	s.set.Store(s.Set().With(overrides))
	return nil
}

// Refresh reads the table if it has changed, as after a restore or a write of another server. If the table cannot be read although
// ClickHouse answers, the set keeps its overrides and is marked as unreadable.
//
// The grants of release 0.3.0 have no right to the table, and then nobody can have written to it. So a table that has always been
// forbidden counts as empty, unless wasUsed says that earlier answers have shown an override.
func (s *Store) Refresh(ctx context.Context, wasUsed func() bool) error {
	if err := s.lock.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.lock.Release(1)
	err := s.read(ctx)
	known := s.Set()
	switch {
	case err == nil, errors.Is(err, clickhouse.ErrAway), ctx.Err() != nil, known.IsIncomplete():
	case clickhouse.IsForbidden(err) && s.version == "" && (known != nil || !wasUsed()):
		s.set.Store(cmp.Or(known, NewSet(nil)))
		return nil
	default:
		marked := known.With(nil)
		marked.unreadable = true
		s.set.Store(marked)
	}
	return err
}

func (s *Store) read(ctx context.Context) error {
	const maxAge = 24 * time.Hour // after which a read drops what has ended long ago
	version, err := s.table.OverridesVersion(ctx)
	if err != nil || version == s.version && time.Since(s.readTime) < maxAge && !s.Set().IsIncomplete() {
		return err
	}
	overrides, err := s.table.Overrides(ctx, time.Now().Add(-recommender.SignalLifetime))
	if err != nil {
		return err
	}
	s.set.Store(NewSet(overrides))
	s.version, s.readTime = version, time.Now()
	return nil
}
