package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ClickHouse/ch-go/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A source reports that a service's memory went from 1 GiB to 2 GiB, but not why. A raise by Tidemark would then look like a raise by a
// person, and that would lift the caps on further raises. So Tidemark keeps a record of its own requests:
//  1. saveAdjustments stores each target (the size that Tidemark asks to be applied) with its cause, such as "2 GiB because of an OOM
//     kill". An adjustment is such a row, for one resource.
//  2. When the past sizes of a service are read into a changeList, readTargets adds the targets of that time to the list.
//  3. addCauses matches each change of size with a target, and gives the change that target's cause.
//
// A change without a match is known not to be Tidemark's only if no target of that time is missing. Old versions of the tables did not
// store all targets, so targetsCompleteAfter tells from when on they are complete.
//
// A service is one container of a workload, a source is a program that reports its size, and an agent is one that resizes its pods.
// Temporary CPU is added for a surge of load and taken back later. The lasting CPU is the amount without that part.

const adjustmentsTable = "service_recommendation_adjustments"

// saveAdjustments stores a row for each resource that a recommendation changes. It also stores a row without a cause when the target of a
// resource has ended, and for CPU while a part of the CPU is temporary.
func (db *DB) saveAdjustments(ctx context.Context, changes []model.Change) error {
	var rows [][]any
	for _, change := range changes {
		r := change.Recommendation
		for _, resource := range size.Resources {
			t, hasRow := model.TargetOf(change, resource)
			if !hasRow {
				continue
			}
			a := model.Adjustment(r, resource)
			var lasting recommender.LastingCPU
			if resource == size.CPU {
				lasting = model.LastingFromAPI(r.GetLastingCpu())
			}
			rows = append(rows, []any{
				r.GetService(), r.GetRevision(), model.ResourceKey(resource), t.Cause, a.GetUrgent(), a.GetTemporary(),
				uint64(t.Current.Request), uint64(t.Goal.Request), uint64(t.Current.Limit), uint64(t.Goal.Limit),
				uint64(lasting.Current.RequestMillis), uint64(lasting.Recommended.RequestMillis), uint64(t.Lasting.Request), uint64(t.Lasting.Limit),
			})
		}
	}
	const columns = "service, revision, resource, cause, urgent, is_temporary, current_request, target_request, current_limit, target_limit, " +
		"lasting_current_request, lasting_recommended_request, lasting_target_request, lasting_target_limit"
	return db.insertOptional(ctx, adjustmentsTable, columns, rows)
}

// checkCPUCauses tests whether the table of adjustments can be read, and records a failure in h, the histories that are being read. The
// recommender then adds no temporary CPU, because that would later look like a person's raise.
//
// The services are those that are short of CPU. One whose size has never changed needs no targets, so readTargets would not notice that the
// table cannot be used.
func (db *DB) checkCPUCauses(ctx context.Context, h *histories, services []string) error {
	if len(services) == 0 {
		return nil
	}
	return db.tolerateRead(h, adjustmentsTable, db.scan(ctx, "SELECT lasting_target_limit FROM "+db.table(adjustmentsTable)+" LIMIT 0", func() {}))
}

// hasNewChanges reports whether the list has changes that still need their causes. The first size and the cached changes need none. A
// changeList has the past sizes of one service, oldest first, and lastCached is the index of the last one that came from a cache.
func (l *changeList) hasNewChanges() bool { return len(l.changes) > l.lastCached+1 }

// readTargets reads the targets that agents were given from a time on, and adds them to the lists. If the table cannot be read, the
// recommender guesses the causes of changes.
func (db *DB) readTargets(ctx context.Context, h *histories, lists []*changeList, from time.Time) error {
	if len(lists) == 0 {
		return nil
	}
	var (
		position         proto.ColUInt32
		revision         proto.ColInt64
		resource         proto.ColUInt8
		cause            = new(proto.ColStr).LowCardinality()
		requests, limits [3]proto.ColUInt64 // current, target, and the lasting part of the target
	)
	// The query returns each service as its position in lists, and each resource as its place in size.Resources, counted from 1. A revision
	// is the time of the recommendation in microseconds. A row with a lasting amount but no cause only keeps temporary CPU, and is skipped.
	sql := fmt.Sprintf(`%s, revision, CAST(indexOf(['cpu', 'memory', 'replicas'], resource), 'UInt8') AS place_of_resource, cause,
			current_request, current_limit, target_request, target_limit, lasting_target_request, lasting_target_limit
		FROM %s WHERE service IN names AND written_at >= toDateTime(%d) AND place_of_resource > 0 AND (cause != '' OR lasting_target_request = 0)`,
		selectPosition(namesOf(lists)), db.table(adjustmentsTable), max(0, from.Unix()))
	err := db.query(ctx, sql, func(row int) {
		amount := func(i int) follow.Amount {
			return follow.Amount{Request: int64(requests[i][row]), Limit: int64(limits[i][row])}
		}
		lists[position[row]].targets.Add(size.Resources[resource[row]-1], follow.Target{
			Time: time.UnixMicro(revision[row]), Cause: cause.Row(row), Current: amount(0), Goal: amount(1), Lasting: amount(2),
		})
	}, &position, &revision, &resource, cause, &requests[0], &limits[0], &requests[1], &limits[1], &requests[2], &limits[2])
	if err != nil {
		return db.tolerateRead(h, adjustmentsTable, err)
	}
	if _, isFailing := db.failingTables.Load(adjustmentsTable); isFailing {
		return nil // The latest targets may not have been stored.
	}
	complete := db.targetsCompleteAfter(ctx)
	// The targets from before from have not been read, so the lists are complete only after that time.
	if !complete.IsZero() && complete.Before(from) {
		complete = from
	}
	for _, list := range lists {
		list.targets.CompleteAfter = complete
	}
	return nil
}

// targetsMigration is the first version of the tables that stores the targets of all resources.
const targetsMigration = 17

// targetsCompleteAfter returns the time after which no target is missing from the table. That is when targetsMigration ran, if there are
// recommendations from before it, and otherwise the start of Unix time.
//
// If the queries fail, it returns the zero time instead of an error, so that an urgent raise never depends on them. The recommender then
// guesses the causes.
func (db *DB) targetsCompleteAfter(ctx context.Context) time.Time {
	if known := db.targetsComplete.Load(); known != nil {
		return *known
	}
	complete, err := db.readTargetsComplete(ctx)
	if err != nil {
		if ctx.Err() == nil {
			db.targetsCompleteFailure.Store(&err)
		}
		return time.Time{}
	}
	db.targetsComplete.Store(&complete)
	return complete
}

// targetsWarning returns one warning while targetsCompleteAfter fails, and otherwise nil.
func (db *DB) targetsWarning() []string {
	err := db.targetsCompleteFailure.Load()
	if err == nil || db.targetsComplete.Load() != nil {
		return nil
	}
	return []string{fmt.Sprintf("the server guesses who has made each change, because it cannot read since when targets are stored: %v", *err)}
}

func (db *DB) readTargetsComplete(ctx context.Context) (time.Time, error) {
	// These are two queries because on sharded tables a subquery would see only the rows of each shard.
	var upgrade uint32
	sql := fmt.Sprintf("SELECT toUInt32(min(applied_at)) FROM %s WHERE version = %d", db.table("schema_migrations"), targetsMigration)
	if err := db.scanOne(ctx, sql, &upgrade); err != nil {
		return time.Time{}, err
	}
	var hasOlderHistory bool
	sql = fmt.Sprintf("SELECT toBool(count()) FROM (SELECT service FROM %s WHERE written_at < toDateTime(%d) LIMIT 1)",
		db.table("service_recommendation_history"), upgrade)
	if err := db.scanOne(ctx, sql, &hasOlderHistory); err != nil {
		return time.Time{}, err
	}
	if hasOlderHistory {
		return time.Unix(int64(upgrade), 0), nil
	}
	return time.Unix(1, 0), nil
}

// addCauses matches the new changes with the targets that have been read, and sets their causes.
//
// The matching goes from the oldest change to the newest, and l.causes is its state. That state is cached together with the changes that
// are older than about nine days, and later reads continue from there. So l.causes must stop at the last old change, and a copy of it
// handles the recent ones. The first change of each call of Add only supplies the size to start from, which is why the slices overlap.
func (l *changeList) addCauses() {
	byTime := func(a, b follow.Target) int { return a.Time.Compare(b.Time) }
	for _, targets := range l.targets.ByResource {
		slices.SortFunc(targets.ForAgents, byTime)
		slices.SortFunc(targets.Recommended, byTime)
	}
	lastOld := max(l.lastCached, l.countOld()-1)
	l.causes.Add(l.changes[l.lastCached:lastOld+1], &l.targets)
	recentCauses := l.causes
	recentCauses.Add(l.changes[lastOld:], &l.targets)
	l.targets = model.Targets{}
}
