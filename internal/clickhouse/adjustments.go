package clickhouse

import (
	"cmp"
	"context"
	"fmt"
	"sort"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The cause of each change is stored with its target. Sources report only the size that a service got, and a raise of ours that
// passed for a person's would lift the caps.

const (
	adjustmentsTable = "service_recommendation_adjustments"
	// clockTolerance is how much earlier than its target a size may be dated, as the two come from different clocks.
	clockTolerance = 2 * time.Minute
)

func (db *DB) saveAdjustments(ctx context.Context, changes []model.Change) error {
	var rows [][]any
	for _, change := range changes {
		r := change.Recommendation
		for _, resource := range size.Resources {
			a := model.Adjustment(r, resource)
			if a == nil || change.Deleted || change.OnlyReport {
				continue
			}
			rows = append(rows, []any{
				r.GetService(), r.GetRevision(), a.GetResource(), a.GetCause(), a.GetUrgent(), a.GetTemporary(),
				uint64(model.SizeFromAPI(r.GetCurrent()).Get(resource)), uint64(model.SizeFromAPI(r.GetTarget()).Get(resource)),
				uint64(model.LimitsFromAPI(r.GetCurrentLimits()).Get(resource)), uint64(model.LimitsFromAPI(r.GetTargetLimits()).Get(resource)),
			})
		}
	}
	const columns = "service, revision, resource, cause, urgent, is_temporary, current_request, target_request, current_limit, target_limit"
	return db.insertOptional(ctx, adjustmentsTable, columns, rows)
}

// raisesMemory reports whether the i-th change has raised the memory limit, or else the request.
func raisesMemory(changes []recommender.Change, i int) bool {
	capacity := func(c *recommender.Change) int64 { return cmp.Or(c.Limits.MemoryBytes, c.Size.MemoryBytes) }
	return i > 0 && capacity(&changes[i]) > capacity(&changes[i-1])
}

func hasMemoryRaise(h *model.History) bool {
	for i := range h.Changes {
		if raisesMemory(h.Changes, i) {
			return true
		}
	}
	return false
}

// readCauses gives each raise of memory the cause of the latest target that it has followed: one of the last 8 days with the same
// request or limit. Without the table, the recommender guesses the causes.
func (db *DB) readCauses(ctx context.Context, h *histories, services []string) error {
	if len(services) == 0 {
		return nil
	}
	var (
		service, cause           string
		revision, request, limit int64
	)
	sql := fmt.Sprintf(`SELECT service, revision, cause, toInt64(target_request), toInt64(target_limit) FROM %s
		WHERE resource = 'memory' AND %s AND written_at >= toDateTime(%d)
			AND if(target_limit > 0, target_limit > current_limit, target_request > current_request)
		ORDER BY service, revision`, db.table(adjustmentsTable), oneOf(services), h.now.Add(-signalWindow).Unix())
	return db.tolerateRead(h, adjustmentsTable, db.scan(ctx, sql, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		changes, offered := h.history([]byte(service)).Changes, time.UnixMicro(revision)
		first := sort.Search(len(changes), func(i int) bool { return offered.Sub(changes[i].Time) < clockTolerance })
		for i := first; i < len(changes) && changes[i].Time.Sub(offered) < recommender.Window; i++ {
			if raisesMemory(changes, i) && (changes[i].Size.MemoryBytes == request || limit > 0 && changes[i].Limits.MemoryBytes == limit) {
				changes[i].MemoryCause = cause
				return
			}
		}
	}, &service, &revision, &cause, &request, &limit))
}
