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

// A person who commits an export applies what was recommended, which may never have been a target.

// hasOwnersScaleDown reports whether a person has lowered a request in one of the new changes.
func (l *changeList) hasOwnersScaleDown() bool {
	for i := l.known + 1; i < len(l.changes); i++ {
		from, to := l.changes[i-1].Size, l.changes[i].Size
		isLower := to.CPUMillis < from.CPUMillis || to.MemoryBytes < from.MemoryBytes
		if isLower && l.changes[i].Origin == recommender.OriginOwner {
			return true
		}
	}
	return false
}

// readRecommended reads each lower request that has been recommended, with the time at which it first was.
func (db *DB) readRecommended(ctx context.Context, h *histories, lists []*changeList) error {
	const table = "service_recommendation_history"
	if len(lists) == 0 {
		return nil
	}
	var (
		place       uint32
		revision    int64
		recommended size.Size
	)
	sql := fmt.Sprintf(`%s, min(revision),
			toInt64(if(recommended_cpu_millis < current_cpu_millis, recommended_cpu_millis, 0)) AS cpu,
			toInt64(if(recommended_memory_bytes < current_memory_bytes, recommended_memory_bytes, 0)) AS bytes
		FROM %s WHERE service IN names AND cpu + bytes > 0 GROUP BY service, cpu, bytes`, selectPlace(namesOf(lists)), db.table(table))
	return db.tolerateRead(h, table, db.scan(ctx, sql, func() {
		for r, cause := range []string{size.CPU: reason.NeedsLessCPU, size.Memory: reason.NeedsLessMemory} {
			if request := recommended.Get(size.Resource(r)); request > 0 {
				targets := &lists[place].targets.ByResource[r]
				targets.Recommended = append(targets.Recommended, follow.Target{Time: time.UnixMicro(revision), Cause: cause, Goal: follow.Amount{Request: request}})
			}
		}
	}, &place, &revision, &recommended.CPUMillis, &recommended.MemoryBytes))
}
