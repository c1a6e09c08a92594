package override

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

const (
	// keptAfterEnd is how long an override stays in memory after its end, because a resize that arrives late may still be due to it. For
	// older changes only their stored causes count, so memory does not grow with the age of the table.
	keptAfterEnd = 2 * time.Hour
	// recheckTimeout is how long Save looks for its rows after an insert that got no answer.
	recheckTimeout = 3 * time.Second
)

// ErrOutcomeUnknown says that an insert got no answer, so its rows may have been stored.
var ErrOutcomeUnknown = errors.New("ClickHouse has not confirmed the insert")

// Table stores overrides. *clickhouse.DB implements it.
type Table interface {
	SaveOverrides(ctx context.Context, overrides []*model.Override) error
	OverridesVersion(ctx context.Context) (string, error)
	Overrides(ctx context.Context, filter clickhouse.OverrideFilter, yield func(*model.Override)) error
}

// Store reads and writes the table of overrides, which are the holds and pins of people, and keeps its latest Set in memory. It is safe for
// concurrent use.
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

// Set returns the overrides that have not ended, or only just. A nil Store has none.
func (s *Store) Set() *Set {
	if s == nil {
		return nil
	}
	return s.set.Load()
}

// Save stores the overrides that choose returns for the present set, and then adds them to it.
func (s *Store) Save(ctx context.Context, choose func(*Set) ([]*model.Override, error)) error {
	if err := s.lock.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.lock.Release(1)
	overrides, err := choose(s.Set())
	if err != nil || len(overrides) == 0 {
		return err
	}
	err = s.table.SaveOverrides(ctx, overrides)
	if err == nil {
		s.set.Store(s.Set().With(overrides))
		return nil
	}
	if !errors.Is(err, clickhouse.ErrUnavailable) && !clickhouse.IsOverload(err) {
		return err // ClickHouse has refused the rows.
	}
	if s.wereStored(ctx, overrides) {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
}

// wereStored reads the table again, and reports whether it has all the overrides, each released or not as given.
func (s *Store) wereStored(ctx context.Context, overrides []*model.Override) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recheckTimeout) // The insert may have used up all the time.
	defer cancel()
	if s.read(ctx) != nil {
		return false
	}
	isReleased := map[string]bool{}
	for _, o := range s.Set().All() {
		isReleased[o.ID] = !o.Released.Time.IsZero()
	}
	return !slices.ContainsFunc(overrides, func(o *model.Override) bool {
		released, isStored := isReleased[o.ID]
		return !isStored || released == o.Released.Time.IsZero()
	})
}

// Refresh reads the table if it has changed, as after a restore or a write of another server. If the table cannot be read although
// ClickHouse answers, the set keeps its overrides and is marked as unreadable.
func (s *Store) Refresh(ctx context.Context) error {
	if err := s.lock.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.lock.Release(1)
	err := s.read(ctx)
	if err == nil || errors.Is(err, clickhouse.ErrUnavailable) || ctx.Err() != nil {
		return err
	}
	if known := s.Set(); !known.IsIncomplete() {
		marked := known.With(nil)
		marked.unreadable = true
		s.set.Store(marked)
	}
	return err
}

func (s *Store) read(ctx context.Context) error {
	const maxAge = 24 * time.Hour // after which a read drops what has ended long ago
	version, err := s.table.OverridesVersion(ctx)
	if err != nil {
		return err
	}
	isCurrent := version == s.version && time.Since(s.readTime) < maxAge
	if isCurrent && !s.Set().IsIncomplete() {
		return nil
	}
	var overrides []*model.Override
	filter := clickhouse.OverrideFilter{NotEndedAt: time.Now().Add(-keptAfterEnd)}
	if err := s.table.Overrides(ctx, filter, func(o *model.Override) { overrides = append(overrides, o) }); err != nil {
		return err
	}
	s.set.Store(NewSet(overrides))
	s.version, s.readTime = version, time.Now()
	return nil
}
