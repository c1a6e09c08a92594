package clickhouse

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/recommender"
)

const (
	// signalWindow is how long a kill is remembered.
	signalWindow = recommender.SignalLifetime
	// maxHeldChanges bounds the memory of the histories of one call, at 136 bytes for each change.
	maxHeldChanges = 500_000
)

// hasCPULimit reports whether a CPU limit is known, or shows as throttling or in a signal.
func hasCPULimit(h *model.History) bool {
	if hasCPUTrouble(h) {
		return true
	}
	if h.Limits.Known {
		return h.Limits.CPUMillis > 0
	}
	return slices.ContainsFunc(h.Usage, func(slot recommender.Slot) bool { return slot.ThrottledSeconds > 0 })
}

// Histories returns what is known of the services. Those in no table or with invalid names are missing. Services whose names
// follow one another in the alphabet are read several times faster than any others.
func (db *DB) Histories(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error) {
	if len(services) == 0 {
		return nil, nil
	}
	return db.readInBatches(ctx, services, now, db.readHistories)
}

// readFunc adds what some tables have about services to their histories.
type readFunc func(ctx context.Context, h *histories, services []string) error

// readInBatches returns the histories that read fills, given as many of the services at a time as fit into a query.
func (db *DB) readInBatches(ctx context.Context, services []string, now time.Time, read readFunc) (map[string]*model.History, error) {
	if err := db.saveOwedRows(ctx, services); err != nil {
		return nil, err
	}
	h := histories{now: now, found: make(map[string]*model.History, len(services)), isBounded: ctx.Value(boundedKey{}) != nil && len(services) > 1}
	for _, batch := range nameBatches(services) {
		if err := read(withoutPrewhere(ctx), &h, batch); err != nil {
			return nil, err
		}
	}
	h.finish()
	db.holdForTables(&h)
	return h.found, nil
}

// withoutPrewhere is for reads that select their rows by the primary key. ClickHouse would prepare a separate step of filtering for
// each part of the table, which skips nothing and takes up to a fifth of the time of such a read.
func withoutPrewhere(ctx context.Context) context.Context {
	return overrideSettings(ctx, map[string]any{"optimize_move_to_prewhere": 0})
}

type boundedKey struct{}

// Bounded makes Histories return ErrTooLarge instead of histories that take too much memory together.
func Bounded(ctx context.Context) context.Context { return context.WithValue(ctx, boundedKey{}, true) }

// readHistories reads one batch in two rounds of concurrent queries. The second adds to what the first has found.
func (db *DB) readHistories(ctx context.Context, h *histories, services []string) error {
	ahead := db.takeAhead(services, h.now)
	var reads errgroup.Group // a failure cancels no other read, as that would close its connection
	if ahead == nil {
		reads.Go(func() error { return db.readUsage(ctx, h, services) })
	}
	reads.Go(func() error { return db.readSizes(ctx, h, services) })
	reads.Go(func() error {
		present, err := db.readPresence(ctx, services, h.now)
		if err != nil {
			return err
		}
		if err := db.readDiscards(ctx, h, present.discards); err != nil {
			return err
		}
		readSome := func(read func(context.Context, *histories, string) error, services []string) {
			if len(services) > 0 {
				reads.Go(func() error { return read(ctx, h, nameList(services)) })
			}
		}
		readSome(db.readSettings, present.settings)
		readSome(db.readAdvice, present.advice)
		return db.readAllSignals(ctx, h, &present)
	})
	if err := reads.Wait(); err != nil {
		return err
	}
	hasWholeUsage := ahead != nil && ahead.addTo(h)
	if ahead != nil && !hasWholeUsage {
		if err := db.readUsage(ctx, h, services); err != nil {
			return err
		}
	}
	h.dropDiscardedUsage()
	if err := db.readOffers(ctx, h, h.selectServices(services, needsOffers)); err != nil {
		return err
	}
	limited, peaking := h.selectServices(services, needsOlderStart), h.selectServices(services, needsCPUPeaks)
	tried, surging := h.selectServices(services, needsStarts), h.selectServices(services, hasCPUTrouble)
	reads.Go(func() error { return db.readStarts(ctx, h, tried) })
	reads.Go(func() error { return db.readOlderStart(ctx, h, limited) })
	reads.Go(func() error { return db.checkCPUCauses(ctx, h, surging) })
	if !hasWholeUsage {
		reads.Go(func() error { return db.readCPUPeaks(ctx, h, peaking) })
		reads.Go(func() error { return db.readThrottlingKnown(ctx, h, services) })
		reads.Go(func() error { return db.readPageCache(ctx, h, services) })
	}
	return reads.Wait()
}

// histories is filled by several queries at once.
type histories struct {
	now   time.Time
	mu    sync.Mutex
	found map[string]*model.History

	isBounded  bool     // see Bounded
	changes    int      // in all histories
	discards   discards // of the batch that is being read
	unreadable sync.Map // by the name of a table; see tolerateRead
}

// history returns the history of a service, to be filled. The name is only valid until the next row. h.mu must be held.
func (h *histories) history(service []byte) *model.History {
	history := h.found[string(service)]
	if history == nil {
		history = &model.History{History: recommender.History{Now: h.now}}
		h.found[string(service)] = history
	}
	return history
}

// hasUnreadable reports whether a table could not be read, so that nothing may go into the cache.
func (h *histories) hasUnreadable() bool {
	for range h.unreadable.Range {
		return true
	}
	return false
}

// selectServices returns those of the services whose history meets a condition. No query may be under way.
func (h *histories) selectServices(services []string, meets func(*model.History) bool) []string {
	return slices.DeleteFunc(slices.Clone(services), func(service string) bool { return h.found[service] == nil || !meets(h.found[service]) })
}

// clamp returns the time, or now if it lies in the future: clocks differ.
func (h *histories) clamp(t time.Time) time.Time {
	if t.After(h.now) {
		return h.now
	}
	return t
}

// finish puts the lists of each history in order.
func (h *histories) finish() {
	for _, history := range h.found {
		sortSignals(history)
	}
}

func sortSignals(h *model.History) {
	byTime := func(a, b recommender.Signal) int {
		return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.MemoryBytes, b.MemoryBytes))
	}
	slices.SortFunc(h.Signals, byTime)
	slices.SortFunc(h.NearLimit, byTime)
	slices.SortFunc(h.Trouble, func(a, b recommender.Trouble) int {
		return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Replica, b.Replica), cmp.Compare(a.MemoryBytes, b.MemoryBytes), cmp.Compare(a.Kind, b.Kind))
	})
}

func (db *DB) readAdvice(ctx context.Context, h *histories, names string) error {
	var (
		service, message string
		arrived          int64
		cpu, replicas    uint32
		memory           uint64
		forGroup         uint8
	)
	// Advice from a clock that was ahead comes last.
	sql := fmt.Sprintf(`WITH (arrived_at <= now64(3), arrived_at) AS rank
		SELECT service, toUnixTimestamp64Milli(argMax(arrived_at, rank)), argMax(cpu_millis, rank),
			argMax(memory_bytes, rank), argMax(replicas, rank), argMax(message, rank), argMax(for_group, rank)
		FROM (SELECT service, arrived_at, cpu_millis, memory_bytes, replicas, message, 0 AS for_group FROM %s
			UNION ALL SELECT service, arrived_at, 0, 0, replicas, message, 1 FROM %s)
		WHERE service IN (%s) AND arrived_at >= toDateTime(%d) AND NOT %s GROUP BY service`,
		db.table("service_advice"), db.table("service_group_advice"), names, h.now.Add(-recommender.Window).Unix(),
		h.discards.condition(AllButUsage, inPeriod("arrived_at")))
	err := db.scan(ctx, sql, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.history([]byte(service)).Advice = &recommender.Advice{
			Time: h.clamp(time.UnixMilli(arrived)), Size: model.ValidSize(cpu, memory, replicas), ForGroup: forGroup > 0,
			Message: phrase.Shorten(message, maxMessageBytes),
		}
	}, &service, &arrived, &cpu, &memory, &replicas, &message, &forGroup)
	return cmp.Or(db.tolerateRead(h, "service_advice", err), db.tolerateRead(h, "service_group_advice", err))
}
