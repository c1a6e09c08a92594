package clickhouse

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A person who commits an export applies what was recommended, which may never have been a target. That scale-down is not their own
// choice, and must not become the size that the caps count from.

// ownersScaleDowns yields the requests that a person has lowered, unless a stored target explains that.
func ownersScaleDowns(changes []recommender.Change) iter.Seq2[*recommender.Change, size.Resource] {
	return func(yield func(*recommender.Change, size.Resource) bool) {
		for i := 1; i < len(changes); i++ {
			change := &changes[i]
			for r, cause := range []string{size.CPU: change.CPUCause, size.Memory: change.MemoryCause} {
				r := size.Resource(r)
				isLower := change.Size.Get(r) < changes[i-1].Size.Get(r)
				if change.Origin == recommender.OriginOwner && isLower && cause == "" && !yield(change, r) {
					return
				}
			}
		}
	}
}

func (l *changeList) hasOwnersScaleDown() bool {
	for range ownersScaleDowns(l.changes[l.known:]) {
		return true
	}
	return false
}

// readFollowed gives a cause to each scale-down by a person to a request that was recommended before.
func (db *DB) readFollowed(ctx context.Context, h *histories, lists []*changeList) error {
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
		for change, r := range ownersScaleDowns(lists[place].changes[lists[place].known:]) {
			switch {
			case change.Size.Get(r) != recommended.Get(r) || change.Time.Before(time.UnixMicro(revision)):
			case r == size.CPU:
				change.CPUCause = reason.NeedsLessCPU
			default:
				change.MemoryCause = reason.NeedsLessMemory
			}
		}
	}, &place, &revision, &recommended.CPUMillis, &recommended.MemoryBytes))
}
