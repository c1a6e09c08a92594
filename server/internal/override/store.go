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
	// keptAfterEnd is how long an override stays in memory after its end. A resize may be reported late, and must still be recognized as
	// the result of a pin. Older resizes have their cause stored with them, so their overrides can be dropped, and memory does not grow
	// with the age of the table.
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

// Store reads and writes the ClickHouse table of overrides, and keeps a snapshot of it in memory. An override is set by a person: a hold
// stops all changes of some workloads, and a pin sets a chosen size. A Store is safe for concurrent use.
type Store struct {
	table Table
	set   atomic.Pointer[Set]

	// lock is held from the start of a query until its result is in set. Otherwise a slow read could finish after a later write, and
	// replace set with a snapshot that lacks the written rows. It also guards version and readTime.
	lock     *semaphore.Weighted
	version  string    // of the table at the last read; empty before the first
	readTime time.Time // of the last read
}

// NewStore returns a store that has not read its table yet.
func NewStore(table Table) *Store { return &Store{table: table, lock: semaphore.NewWeighted(1)} }

// Set returns the overrides that have not ended, and those that have ended recently. A nil Store has none.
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
	// The insert has timed out or lost its connection, so it may have succeeded all the same.
	if s.wereStored(ctx, overrides) {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
}

// wereStored reads the table again, and reports whether it has all the overrides. A person ends (releases) an override by storing it again
// under the same ID, so the ID alone is no proof: the row must also agree on whether it is released.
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
		shouldBeReleased := !o.Released.Time.IsZero()
		return !isStored || released != shouldBeReleased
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
		marked := known.With(nil) // a copy, because a shared Set must not change
		marked.unreadable = true
		s.set.Store(marked)
	}
	return err
}

// read replaces the snapshot with the rows of the table, unless it is up to date. s.lock must be held.
func (s *Store) read(ctx context.Context) error {
	const maxAge = 24 * time.Hour // Even an unchanged table is then read again, to drop the overrides that have ended.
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
