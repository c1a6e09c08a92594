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

// A history is everything that an evaluation of a service needs from the tables: its usage, past sizes, signals (such as OOM kills),
// incidents (such as crashes) and settings. This file reads the histories of a batch of services. It coordinates the queries, most of which
// are in the files of their tables.
//
// A service is one container of a workload, and an evaluation computes its recommended size. A slot is ten minutes of usage. Settings are
// the amounts of memory that programs such as a JVM are configured to use. Discards are periods whose data a person has declared wrong.

const (
	// signalWindow is how far back signals and sizes are read: as long as an OOM kill affects recommendations.
	signalWindow = recommender.SignalLifetime
	// maxHeldChanges is how many changes of size the histories of one call may have together; see Bounded. Each takes 136 bytes.
	maxHeldChanges = 500_000
)

// hasCPULimit reports whether the service is known to have a CPU limit, or whether throttling or a shortage of CPU suggests one.
func hasCPULimit(h *model.History) bool {
	if hasCPUIncident(h) {
		return true
	}
	if h.Limits.Known {
		return h.Limits.CPUMillis > 0
	}
	return slices.ContainsFunc(h.Usage, func(slot recommender.Slot) bool { return slot.ThrottledSeconds > 0 })
}

// Histories returns the history of each service. Services that are in no table or have invalid names are left out. A batch of services that
// are adjacent in alphabetical order is read several times faster than a scattered one.
func (db *DB) Histories(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error) {
	if len(services) == 0 {
		return nil, nil
	}
	return db.readInBatches(ctx, services, now, db.readHistories)
}

// readFunc reads the rows of some services from one or more tables, and adds them to the histories.
type readFunc func(ctx context.Context, h *histories, services []string) error

// readInBatches splits the services into batches whose names fit into a query, calls read for each, and returns the histories.
func (db *DB) readInBatches(ctx context.Context, services []string, now time.Time, read readFunc) (map[string]*model.History, error) {
	// An urgent raise is published before its cause is stored. Store those causes first, or the raise would look like a person's.
	if err := db.saveDeferredRows(ctx, services); err != nil {
		return nil, err
	}
	h := histories{now: now, found: make(map[string]*model.History, len(services)), isBounded: ctx.Value(boundedKey{}) != nil && len(services) > 1}
	for _, batch := range nameBatches(services) {
		if err := read(withHistorySettings(ctx), &h, batch); err != nil {
			return nil, err
		}
	}
	h.finish()
	db.holdForTables(&h) // Mark the histories with the tables that cannot be used, which stops scale-downs.
	return h.found, nil
}

// withHistorySettings adds the settings for the queries that read histories. They save CPU time, and change no result.
func withHistorySettings(ctx context.Context) context.Context {
	return overrideSettings(ctx, map[string]any{
		// These queries select their rows by the primary key. For PREWHERE, ClickHouse would prepare a separate step of filtering for each
		// part of the table, which skips nothing and takes up to a fifth of the time of such a read.
		"optimize_move_to_prewhere": 0,
		// A batch has half a million rows of usage, and as many of CPU peaks. ClickHouse reads them in blocks of 1 MB by default, and each
		// block has a fixed cost.
		"preferred_block_size_bytes": 8 << 20,
	})
}

type boundedKey struct{}

// Bounded returns a context with which Histories fails with ErrTooLarge if the histories of several services take too much memory together.
// The caller can then ask for fewer services.
func Bounded(ctx context.Context) context.Context { return context.WithValue(ctx, boundedKey{}, true) }

// readHistories reads one batch in two rounds of concurrent queries:
//  1. The first reads usage, sizes, signals, settings and advice.
//  2. The second completes the slots of usage with CPU peaks, throttling and page cache. It also reads what only some services need, such
//     as the times at which replicas have started. The results of the first round tell which services those are.
//
// A prefetch is a shortcut for a single service that has just been OOM-killed. Its usage was read ahead while the kill was being stored,
// and is complete. If the prefetch can be used (hasWholeUsage), both rounds skip their queries about usage.
func (db *DB) readHistories(ctx context.Context, h *histories, services []string) error {
	prefetch := db.takePrefetch(services, h.now)
	var reads errgroup.Group // A failure does not cancel the other reads, because that would close their connections.
	if prefetch == nil {
		reads.Go(func() error { return db.readUsage(ctx, h, services) })
	}
	reads.Go(func() error { return db.readSizes(ctx, h, services) })
	reads.Go(func() error {
		// One cheap query tells which services have rows in which tables, so that the other tables need not be read.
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
	// Prefetched usage includes throttling, page cache and CPU peaks. If it cannot be used, the usage is read now.
	hasWholeUsage := prefetch != nil && prefetch.addTo(h)
	if prefetch != nil && !hasWholeUsage {
		if err := db.readUsage(ctx, h, services); err != nil {
			return err
		}
	}
	h.dropDiscardedUsage()
	// If an OOM kill names a limit that no stored size has, read the limits that Tidemark has asked for, which may confirm it.
	if err := db.readTargetLimits(ctx, h, h.selectServices(services, needsTargetLimits)); err != nil {
		return err
	}
	// readStarts finds when replicas have started. readOlderStart finds the CPU peaks of the last start before the usage that has been
	// read. The services are selected before the queries begin, because those change the histories.
	withOlderStart := h.selectServices(services, needsOlderStart)
	withStarts, shortOfCPU := h.selectServices(services, needsStarts), h.selectServices(services, hasCPUIncident)
	reads.Go(func() error { return db.readStarts(ctx, h, withStarts) })
	reads.Go(func() error { return db.readOlderStart(ctx, h, withOlderStart) })
	// CPU may be added for a shortage only if the table that records the cause can be used.
	reads.Go(func() error { return db.checkCPUCauses(ctx, h, shortOfCPU) })
	if !hasWholeUsage {
		reads.Go(func() error { return db.readCPUPeaks(ctx, h, services) })
		reads.Go(func() error { return db.readThrottlingKnown(ctx, h, services) })
		reads.Go(func() error { return db.readPageCache(ctx, h, services) })
	}
	return reads.Wait()
}

// histories collects the results of one call, by service. Several queries fill it at once.
type histories struct {
	now   time.Time
	mu    sync.Mutex
	found map[string]*model.History

	isBounded  bool     // see Bounded
	changes    int      // the number of changes of size in all histories
	discards   discards // of the batch that is being read
	unreadable sync.Map // the names of the tables that were missing or forbidden, but are optional
}

// history returns the history of a service, and creates it if necessary. It copies the name, which may point into the buffer of the current
// row. h.mu must be held.
func (h *histories) history(service []byte) *model.History {
	history := h.found[string(service)]
	if history == nil {
		history = &model.History{History: recommender.History{Now: h.now}}
		h.found[string(service)] = history
	}
	return history
}

// hasUnreadable reports whether a table could not be read. The histories may then be incomplete, and must not be cached.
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

// clamp returns t, or h.now if t is later. Rows can be dated in the future, because the clocks of machines differ.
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
	slices.SortFunc(h.Incidents, func(a, b recommender.Incident) int {
		return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Replica, b.Replica), cmp.Compare(a.MemoryBytes, b.MemoryBytes), cmp.Compare(a.Kind, b.Kind))
	})
}

// readAdvice reads the newest advice of an external recommender for each service. That is a size for the service, or only the number of
// replicas for a group beside it. names is the list of services as SQL.
func (db *DB) readAdvice(ctx context.Context, h *histories, names string) error {
	var (
		service, message string
		arrived          int64
		cpu, replicas    uint32
		memory           uint64
		forGroup         uint8
	)
	// Advice that is dated in the future, by a clock that was ahead, counts only if there is no other.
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
