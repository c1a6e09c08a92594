package clickhouse

import (
	"context"
	"fmt"
	"slices"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// A signal such as an OOM kill names the memory limit at which it happened, and the next limit is computed from that. A wrong report of 64
// GiB for a service with 1 GiB must not cause a huge raise, so the recommender accepts only a limit that the service can have had.
//
// The stored sizes do not show all such limits. A size is stored when all replicas have it, but one replica may have been raised to 2 GiB
// and killed again before that. So this file reads the memory limits of past targets, which are the sizes that agents were told to apply.
// Few services need them.

// needsTargetLimits reports whether a signal or a report of thrashing (repeated disk reads for lack of page cache) names a memory limit
// that the stored sizes do not confirm. Only the limit of a past target can confirm it then.
func needsTargetLimits(h *model.History) bool {
	if !h.Limits.Known { // No source reports the service's limits, so there are none to compare with.
		return false
	}
	// MemoryAt returns the limit that the recommender accepts for a signal. Call it on a copy of the history that claims to know all
	// targets and has none. If it then accepts less than the signal names, only a target can confirm the signal. A signal whose reporter
	// does not know the limit has the value unknownLimit.
	withoutTargets := h.History
	withoutTargets.TargetLimitsKnown = true
	isUnconfirmed := func(s recommender.Signal) bool {
		return s.MemoryBytes > unknownLimit && withoutTargets.MemoryAt(s) < s.MemoryBytes
	}
	if slices.ContainsFunc(h.Signals, isUnconfirmed) || slices.ContainsFunc(h.NearLimit, isUnconfirmed) {
		return true
	}
	return slices.ContainsFunc(h.Incidents, func(t recommender.Incident) bool {
		return t.Kind == recommender.IncidentThrashing && isUnconfirmed(recommender.Signal{Time: t.Time, MemoryBytes: t.MemoryBytes})
	})
}

// readTargetLimits adds to each history the memory limits to which agents were told to raise the service, each with the time of its first
// target. If the table is missing or forbidden, the histories say that these limits are unknown.
func (db *DB) readTargetLimits(ctx context.Context, h *histories, services []string) error {
	if len(services) == 0 {
		return nil
	}
	var (
		service string
		limit   recommender.TargetLimit
	)
	// The row of an urgent raise is written after the raise. If the server stops in between, the next server adds the row, so its
	// written_at can be much too late. The revision has the real time, in Unix microseconds, if a Tidemark server has chosen it. So take
	// the earlier of the two times, unless the revision is too small to be a time within the period that is read.
	begin := h.now.Add(-signalWindow)
	targetTime := fmt.Sprintf("if(revision >= %d, least(written_at, toDateTime(intDiv(revision, 1000000), 'UTC')), written_at)", begin.UnixMicro())
	sql := fmt.Sprintf(`SELECT service, min(%s), toInt64(assumeNotNull(target_memory_limit_bytes)) AS bytes FROM %s
		WHERE %s AND written_at >= toDateTime(%d) AND target_memory_limit_bytes > current_memory_limit_bytes GROUP BY service, bytes`,
		targetTime, db.table("service_recommendation_limits"), oneOf(services), begin.Unix())
	// No other query fills the histories at this point, so h needs no lock.
	err := db.scan(ctx, sql, func() {
		history := h.history([]byte(service))
		history.TargetLimits = append(history.TargetLimits, limit)
	}, &service, &limit.Time, &limit.MemoryBytes)
	for _, service := range services {
		h.history([]byte(service)).TargetLimitsKnown = err == nil
	}
	return db.tolerateRead(h, "service_recommendation_limits", err)
}
