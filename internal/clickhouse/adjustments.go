package clickhouse

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/ClickHouse/ch-go/proto"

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

// saveAdjustments stores a row for each adjustment. CPU also has one, without a cause, while a part of it is temporary and when its
// target has ended.
func (db *DB) saveAdjustments(ctx context.Context, changes []model.Change) error {
	var rows [][]any
	for _, change := range changes {
		r := change.Recommendation
		for _, resource := range size.Resources {
			a := model.Adjustment(r, resource)
			var lasting recommender.LastingCPU
			hasRow := a != nil
			if resource == size.CPU {
				lasting, hasRow = model.LastingFromAPI(r.GetLastingCpu()), hasRow || r.GetLastingCpu() != nil || change.EndsCPUTarget
			}
			if !hasRow || change.Deleted || change.OnlyReport {
				continue
			}
			rows = append(rows, []any{
				r.GetService(), r.GetRevision(), model.ResourceKey(resource), a.GetCause(), a.GetUrgent(), a.GetTemporary(),
				uint64(model.SizeFromAPI(r.GetCurrent()).Get(resource)), uint64(model.SizeFromAPI(r.GetTarget()).Get(resource)),
				uint64(model.LimitsFromAPI(r.GetCurrentLimits()).Get(resource)), uint64(model.LimitsFromAPI(r.GetTargetLimits()).Get(resource)),
				uint64(lasting.Current.RequestMillis), uint64(lasting.Recommended.RequestMillis), uint64(lasting.Target.RequestMillis), uint64(lasting.Target.LimitMillis),
			})
		}
	}
	const columns = "service, revision, resource, cause, urgent, is_temporary, current_request, target_request, current_limit, target_limit, " +
		"lasting_current_request, lasting_recommended_request, lasting_target_request, lasting_target_limit"
	return db.insertOptional(ctx, adjustmentsTable, columns, rows)
}

// raisesMemory reports whether the i-th change has raised the memory limit, or else the request.
func raisesMemory(changes []recommender.Change, i int) bool {
	capacity := func(c *recommender.Change) int64 { return cmp.Or(c.Limits.MemoryBytes, c.Size.MemoryBytes) }
	return i > 0 && capacity(&changes[i]) > capacity(&changes[i-1])
}

func (l *changeList) raisesMemory() bool {
	for i := l.known + 1; i < len(l.changes); i++ {
		if raisesMemory(l.changes, i) {
			return true
		}
	}
	return false
}

// readCauses gives each raise of memory the cause of the latest target that it has followed: one of the last 8 days with the same
// request or limit. Without the table, the recommender guesses the causes.
func (db *DB) readCauses(ctx context.Context, h *histories, lists []*changeList, from time.Time) error {
	if len(lists) == 0 {
		return nil
	}
	var (
		place                    uint32
		cause                    string
		revision, request, limit int64
	)
	sql := fmt.Sprintf(`%s, revision, cause, toInt64(target_request), toInt64(target_limit) FROM %s
		WHERE resource = 'memory' AND service IN names AND written_at >= toDateTime(%d)
			AND if(target_limit > 0, target_limit > current_limit, target_request > current_request)
		ORDER BY service, revision`, selectPlace(namesOf(lists)), db.table(adjustmentsTable), max(0, from.Unix()))
	return db.tolerateRead(h, adjustmentsTable, db.scan(ctx, sql, func() {
		changes, offered := lists[place].changes, time.UnixMicro(revision)
		first := sort.Search(len(changes), func(i int) bool { return offered.Sub(changes[i].Time) < clockTolerance })
		for i := first; i < len(changes) && changes[i].Time.Sub(offered) < recommender.Window; i++ {
			if raisesMemory(changes, i) && (changes[i].Size.MemoryBytes == request || limit > 0 && changes[i].Limits.MemoryBytes == limit) {
				changes[i].MemoryCause = cause
				return
			}
		}
	}, &place, &revision, &cause, &request, &limit))
}

func (l *changeList) changesCPU() bool {
	first := model.CPUOf(l.changes[l.known].Size, l.changes[l.known].Limits)
	return slices.ContainsFunc(l.changes[l.known:], func(c recommender.Change) bool { return model.CPUOf(c.Size, c.Limits) != first })
}

// checkCPUCauses finds out whether the causes of CPU could be read, for services whose CPU is about to change for the first time.
func (db *DB) checkCPUCauses(ctx context.Context, h *histories, services []string) error {
	if len(services) == 0 {
		return nil
	}
	return db.tolerateRead(h, adjustmentsTable, db.scan(ctx, "SELECT lasting_target_limit FROM "+db.table(adjustmentsTable)+" LIMIT 0", func() {}))
}

// readCPUCauses gives each change of CPU the cause and the lasting part of the target that it has followed.
func (db *DB) readCPUCauses(ctx context.Context, h *histories, lists []*changeList, from time.Time) error {
	if len(lists) == 0 {
		return nil
	}
	var (
		place            proto.ColUInt32
		revision         proto.ColInt64
		cause            = new(proto.ColStr).LowCardinality()
		requests, limits [3]proto.ColUInt64
	)
	targets := make([][]model.CPUTarget, len(lists))
	sql := fmt.Sprintf(`%s, revision, cause, current_request, current_limit, target_request, target_limit, lasting_target_request, lasting_target_limit
		FROM %s WHERE resource = 'cpu' AND service IN names AND written_at >= toDateTime(%d) AND (cause != '' OR lasting_target_request = 0)`,
		selectPlace(namesOf(lists)), db.table(adjustmentsTable), max(0, from.Unix()))
	err := db.query(ctx, sql, func(row int) {
		cpu := func(i int) recommender.CPU {
			return recommender.CPU{RequestMillis: int64(requests[i][row]), LimitMillis: int64(limits[i][row])}
		}
		target := model.CPUTarget{Time: time.UnixMicro(revision[row]), Cause: cause.Row(row), Current: cpu(0), Target: cpu(1), Lasting: cpu(2)}
		if targets[place[row]] == nil {
			targets[place[row]] = make([]model.CPUTarget, 0, len(lists[place[row]].changes))
		}
		targets[place[row]] = append(targets[place[row]], target)
	}, &place, &revision, cause, &requests[0], &limits[0], &requests[1], &limits[1], &requests[2], &limits[2])
	for i, list := range lists {
		slices.SortFunc(targets[i], func(a, b model.CPUTarget) int { return a.Time.Compare(b.Time) })
		last := max(list.known, list.settledCount()-1)
		list.cpuCauses.Add(list.changes[list.known:last+1], targets[i])
		later := list.cpuCauses
		later.Add(list.changes[last:], targets[i])
	}
	return db.tolerateRead(h, adjustmentsTable, err)
}
