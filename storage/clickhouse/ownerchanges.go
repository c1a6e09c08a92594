package clickhouse

import (
	"context"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A person can export Tidemark's recommendations and commit them to Git. The new size then arrives as a change by the service's owner, and
// it may never have been a target for an agent. This file reads the scale-downs that were recommended in the past, so that such a change is
// recognized as following a recommendation, and not taken for the owner's own choice.

// hasOwnersScaleDown reports whether a person has lowered a request in one of the new changes.
func (l *changeList) hasOwnersScaleDown() bool {
	for i := l.lastCached + 1; i < len(l.changes); i++ {
		from, to := l.changes[i-1].Size, l.changes[i].Size
		isLower := to.CPUMillis < from.CPUMillis || to.MemoryBytes < from.MemoryBytes
		if isLower && l.changes[i].Origin == recommender.OriginOwner {
			return true
		}
	}
	return false
}

// readRecommended adds to each list every CPU or memory request that was recommended below the request of that time, with the time at which
// it was first recommended.
func (db *DB) readRecommended(ctx context.Context, h *histories, lists []*changeList) error {
	const table = "service_recommendation_history"
	if len(lists) == 0 {
		return nil
	}
	var (
		position    uint32
		revision    int64
		recommended size.Size
	)
	sql := fmt.Sprintf(`%s, min(revision),
			toInt64(if(recommended_cpu_millis < current_cpu_millis, recommended_cpu_millis, 0)) AS cpu,
			toInt64(if(recommended_memory_bytes < current_memory_bytes, recommended_memory_bytes, 0)) AS bytes
		FROM %s WHERE service IN names AND cpu + bytes > 0 GROUP BY service, cpu, bytes`, selectPosition(namesOf(lists)), db.table(table))
	return db.tolerateRead(h, table, db.scan(ctx, sql, func() {
		for r, cause := range []string{size.CPU: reason.NeedsLessCPU, size.Memory: reason.NeedsLessMemory} {
			if request := recommended.Get(size.Resource(r)); request > 0 {
				targets := &lists[position].targets.ByResource[r]
				targets.Recommended = append(targets.Recommended, follow.Target{Time: time.UnixMicro(revision), Cause: cause, Goal: follow.Amount{Request: request}})
			}
		}
	}, &position, &revision, &recommended.CPUMillis, &recommended.MemoryBytes))
}
