package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ClickHouse/ch-go/proto"
	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// This file stores recommendations. The table service_recommendations has the latest one of each service, both in columns and as an encoded
// protobuf message (the record). Materialized views copy each row to service_recommendation_history, which keeps the earlier ones. A
// recommendation is identified by its revision, which is its time in Unix microseconds. It has four sizes:
//
//   - current is what the service has.
//   - need is what it needs.
//   - recommended is what it should have under its policy.
//   - target is what an agent (the program that resizes workloads) is to apply now.
//
// Three optional side tables repeat parts of the record: the limits, the groups (further replicas beside the service, with a size of their
// own), and the cause of each change (adjustmentsTable).
//
// A model.Change is a recommendation to store. If its OnlyReport is set, the revision is stored already, and only the agent's report on it
// is new. Its limits and groups are then not stored again.

// Recommendations calls yield with the latest record of each service, deletions of the last day included.
func (db *DB) Recommendations(ctx context.Context, yield func(model.Record)) error {
	var (
		service, record proto.ColStr
		revision        proto.ColInt64
		state           = new(proto.ColStr).LowCardinality()
	)
	sql := fmt.Sprintf("SELECT service, revision, state, record FROM %s FINAL WHERE state != '%s' OR written_at >= now() - INTERVAL 1 DAY",
		db.table("service_recommendations"), stateDeleted)
	return db.query(ctx, sql, func(i int) {
		yield(model.Record{Service: service.Row(i), Revision: revision[i], Deleted: state.Row(i) == stateDeleted, Encoded: record.RowBytes(i)})
	}, &service, &revision, state, &record)
}

// LoweredSince returns the services that were told to scale down CPU, memory or replicas since the given time, each with the time of the
// first such recommendation. Three frequent kinds of change do not count:
//
//   - A change of a CPU request that follows the load (reason.FollowsLoad).
//   - Taking back temporary CPU, which was added only for a surge of load.
//   - A small change of a memory request that follows the usage (reason.Routine).
func (db *DB) LoweredSince(ctx context.Context, since time.Time) (map[string]time.Time, error) {
	lowered := map[string]time.Time{}
	var (
		service string
		first   int64
	)
	// isTemporary is the SQL condition that a row only takes back temporary CPU.
	read := func(isTemporary string) error {
		sql := fmt.Sprintf(`SELECT service, min(revision) FROM %s
			WHERE written_at >= toDateTime(%d) AND revision >= %d AND state != '%s' AND (target_cpu_millis < current_cpu_millis AND NOT (has(reasons, '%s') OR %s)
				OR target_memory_bytes < current_memory_bytes AND NOT has(reasons, '%s') OR target_replicas < current_replicas)
			GROUP BY service`, db.table("service_recommendation_history"), since.Unix(), since.UnixMicro(), stateDeleted, reason.FollowsLoad, isTemporary, reason.Routine)
		return db.scan(ctx, sql, func() { lowered[service] = time.UnixMicro(first) }, &service, &first)
	}
	// The lasting request is the request without the temporary CPU. For example, a service with 1 core gets 3 during a surge, and then 1
	// again. Its lasting request was 1 core all the time, so that is no real scale-down.
	err := read(fmt.Sprintf(`(service, revision) IN (SELECT service, revision FROM %s
		WHERE resource = 'cpu' AND %s AND is_temporary AND lasting_target_request >= lasting_current_request)`, db.table(adjustmentsTable), writtenSince(since)))
	if errors.Is(err, ErrSetup) { // The side table may be missing or forbidden. Then count those changes too.
		err = read("false")
	}
	// If the query has failed, find out whether more than the optional table of past recommendations is unusable. recommendation_signals
	// serves as the test, because it is required: without it, the database as a whole is not set up, which is an error. If only the
	// optional table is missing or forbidden, tolerate holds back scale-downs and returns nil.
	if err != nil && db.checkTable(ctx, "recommendation_signals") != nil {
		return nil, err
	}
	return lowered, db.tolerate("service_recommendation_history", err)
}

const stateDeleted = "DELETED"

// SaveRecommendations stores changes, all or none.
func (db *DB) SaveRecommendations(ctx context.Context, changes []model.Change) error {
	// The side rows are written first, so that a stored recommendation has them. Only an urgent raise of memory does not wait for them:
	// deferSideRows then arranges to write them afterwards.
	if !db.deferSideRows(ctx, changes) {
		if err := db.saveSideRows(ctx, changes); err != nil {
			return err
		}
	}
	rows := make([][]any, len(changes))
	for i, change := range changes {
		r := change.Recommendation
		state := strings.TrimPrefix(r.GetState().String(), "RECOMMENDATION_STATE_")
		if change.Deleted {
			state = stateDeleted
		}
		codes := make([]string, len(r.GetReasons()))
		for i, reason := range r.GetReasons() {
			codes[i] = reason.GetCode()
		}
		// The table of past records keeps only the start of each, so labelsLast moves the least important field to the end.
		rows[i] = []any{r.GetService(), r.GetRevision(), string(labelsLast(change.Encoded)), state, r.GetPolicy(), codes}
		for _, s := range []*tidemarkv1.Size{r.GetCurrent(), r.GetNeed(), r.GetRecommended(), r.GetTarget()} {
			rows[i] = append(rows[i], uint32(s.GetCpuMillis()), uint64(s.GetMemoryBytes()), uint32(s.GetReplicas()))
		}
	}
	columns := "service, revision, record, state, policy, reasons"
	for _, name := range []string{"current", "need", "recommended", "target"} {
		columns += fmt.Sprintf(", %s_cpu_millis, %[1]s_memory_bytes, %[1]s_replicas", name)
	}
	return db.insertThroughViews(ctx, func(ctx context.Context) error { return db.insertRows(ctx, "service_recommendations", columns, rows) })
}

// saveSideRows stores the limits, groups and causes of recommendations in their side tables.
func (db *DB) saveSideRows(ctx context.Context, changes []model.Change) error {
	var inserts errgroup.Group // The inserts run concurrently, because each waits for the disk.
	inserts.Go(func() error { return db.saveLimits(ctx, changes) })
	inserts.Go(func() error { return db.saveGroups(ctx, changes) })
	inserts.Go(func() error { return db.saveAdjustments(ctx, changes) })
	return inserts.Wait()
}

// saveLimits stores the known limits of recommendations for queries in SQL. The server reads them from the encoded record.
func (db *DB) saveLimits(ctx context.Context, changes []model.Change) error {
	var rows [][]any
	for _, change := range changes {
		r := change.Recommendation
		if change.Deleted || change.OnlyReport || (r.GetCurrentLimits() == nil && r.GetTargetLimits() == nil) {
			continue
		}
		row := []any{r.GetService(), r.GetRevision()}
		for _, limits := range []*tidemarkv1.Limits{r.GetCurrentLimits(), r.GetTargetLimits()} {
			if limits == nil {
				row = append(row, nil, nil)
			} else {
				row = append(row, uint32(limits.GetCpuMillis()), uint64(limits.GetMemoryBytes()))
			}
		}
		rows = append(rows, row)
	}
	const columns = "service, revision, current_cpu_limit_millis, current_memory_limit_bytes, target_cpu_limit_millis, target_memory_limit_bytes"
	return db.insertOptional(ctx, "service_recommendation_limits", columns, rows)
}

// saveGroups stores the groups of recommendations, also only for queries in SQL.
func (db *DB) saveGroups(ctx context.Context, changes []model.Change) error {
	var rows [][]any
	for _, change := range changes {
		if change.Deleted || change.OnlyReport {
			continue
		}
		r := change.Recommendation
		for _, g := range r.GetGroups() {
			rows = append(rows, []any{
				r.GetService(), r.GetRevision(), g.GetName(),
				uint32(g.GetCurrent().GetReplicas()), uint32(g.GetRecommended().GetReplicas()), uint32(g.GetTarget().GetReplicas()),
				uint32(g.GetTarget().GetCpuMillis()), uint64(g.GetTarget().GetMemoryBytes()), uint64(g.GetStorageBytes()),
			})
		}
	}
	const columns = "service, revision, name, current_replicas, recommended_replicas, target_replicas, target_cpu_millis, target_memory_bytes, storage_bytes"
	return db.insertOptional(ctx, "service_recommendation_groups", columns, rows)
}
