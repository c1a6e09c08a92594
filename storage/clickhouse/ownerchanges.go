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

// This file helps to find out why a service's owner has lowered a request. A person can export Tidemark's recommendations and commit them
// to Git. For example, Tidemark recommends 1 GiB instead of 2 GiB on Monday, and the owner commits 1 GiB on Wednesday. No agent (the
// program that applies recommendations) was told to apply that size, so it would look like the owner's own choice.
//
// hasOwnersScaleDown selects the services for which that may be so. readRecommended reads the scale-downs that were recommended to them.
// changeList.addCauses later compares those with the changes, and recognizes Wednesday's as following Monday's recommendation.

// hasOwnersScaleDown reports whether the service's owner has lowered a request. l.changes are the sizes that the service has had, oldest
// first. Those up to l.lastCached come from a cache and already have their causes, so only the later ones are examined.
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

// readRecommended adds the recommended scale-downs to the list of each service: every CPU or memory request that was recommended while the
// service had a higher one, with the time at which it was first recommended. If the table is missing or forbidden, that is noted in h.
func (db *DB) readRecommended(ctx context.Context, h *histories, lists []*changeList) error {
	const table = "service_recommendation_history"
	if len(lists) == 0 {
		return nil
	}
	var (
		position    uint32    // the index of the row's service in lists
		revision    int64     // the time of the recommendation, in Unix microseconds
		recommended size.Size // 0 for a resource that was not to be lowered
	)
	sql := fmt.Sprintf(`%s, min(revision),
			toInt64(if(recommended_cpu_millis < current_cpu_millis, recommended_cpu_millis, 0)) AS cpu,
			toInt64(if(recommended_memory_bytes < current_memory_bytes, recommended_memory_bytes, 0)) AS bytes
		FROM %s WHERE service IN names AND cpu + bytes > 0 GROUP BY service, cpu, bytes`, selectPosition(namesOf(lists)), db.table(table))
	return db.tolerateRead(h, table, db.scan(ctx, sql, func() {
		// A row can lower CPU, memory or both. Add one entry for each, with the cause that a change gets if it follows the entry.
		for resource, cause := range []string{size.CPU: reason.NeedsLessCPU, size.Memory: reason.NeedsLessMemory} {
			if request := recommended.Get(size.Resource(resource)); request > 0 {
				targets := &lists[position].targets.ByResource[resource]
				targets.Recommended = append(targets.Recommended, follow.Target{Time: time.UnixMicro(revision), Cause: cause, Goal: follow.Amount{Request: request}})
			}
		}
	}, &position, &revision, &recommended.CPUMillis, &recommended.MemoryBytes))
}
