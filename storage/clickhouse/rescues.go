package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A rescue is an urgent raise of memory, such as after an OOM kill. This file gets a rescue to the agents, which apply it, sooner.
//
// A recommendation is stored as one row with the encoded message (its record). Its limits and causes are also stored in side tables, and
// usually these side rows are written first. Agents need only the record, so for a rescue the order is reversed:
//
//  1. RescuesFirst puts an empty deferral into the context, and calls the function that saves and publishes.
//  2. That function reaches SaveRecommendations, which calls deferSideRows. It keeps the rescue in db.deferred, and notes the service in
//     the deferral. Only the record is written.
//  3. When the function has returned, RescuesFirst calls saveDeferredRows. It writes the side rows, and removes the rescue from
//     db.deferred.
//
// The side rows must not get lost. Without its stored cause, the raise would later look like a person's, which lifts the cap on further
// raises. If step 3 fails, the rescue stays in db.deferred, and the next read of the service's history calls saveDeferredRows first. If the
// server stops before step 3, the next server fills db.deferred again with CompleteRescues.

// deferredRows holds the rescues whose side rows are not stored yet, by service.
type deferredRows struct {
	mu      sync.Mutex
	rescues map[string]model.Change
}

// deferral is the value of deferralKey in a context. deferSideRows records in it the services whose side rows RescuesFirst has to store.
type deferral struct {
	db       *DB // nil if nothing was deferred
	services []string
}

type deferralKey struct{}

// RescuesFirst calls a function that saves recommendations and publishes them. It stores the side rows of rescues after the function has
// returned.
func RescuesFirst(ctx context.Context, saveAndPublish func(context.Context) error) error {
	var pending deferral
	if err := saveAndPublish(context.WithValue(ctx, deferralKey{}, &pending)); err != nil || pending.db == nil {
		return err
	}
	return pending.db.saveDeferredRows(ctx, pending.services)
}

// mayDefer reports whether the side rows of a recommendation may be stored after it. It has to be a rescue without groups, which are
// further replicas beside the service and have a side table of their own.
func mayDefer(r *tidemarkv1.Recommendation) bool {
	return model.Adjustment(r, size.Memory).GetUrgent() && len(r.GetGroups()) == 0
}

// deferSideRows puts off the side rows of the changes, and reports whether it has. It does so only within RescuesFirst, and only if all of
// the changes are rescues.
func (db *DB) deferSideRows(ctx context.Context, changes []model.Change) bool {
	pending, ok := ctx.Value(deferralKey{}).(*deferral)
	if !ok || slices.ContainsFunc(changes, func(c model.Change) bool { return !mayDefer(c.Recommendation) }) {
		return false
	}
	db.deferred.mu.Lock()
	defer db.deferred.mu.Unlock()
	pending.db = db
	for _, change := range changes {
		change.Recommendation = proto.CloneOf(change.Recommendation) // The caller may reuse it after a failure.
		service := change.Recommendation.GetService()
		db.deferred.rescues[service], pending.services = change, append(pending.services, service)
	}
	return true
}

// saveDeferredRows stores the side rows that some services still lack. Two callers may do that at once, because the tables keep only one of
// several rows with the same key.
func (db *DB) saveDeferredRows(ctx context.Context, services []string) error {
	var changes []model.Change
	db.deferred.mu.Lock()
	for _, service := range services {
		if change, ok := db.deferred.rescues[service]; ok {
			changes = append(changes, change)
		}
	}
	db.deferred.mu.Unlock()
	if len(changes) == 0 {
		return nil
	}
	if err := db.saveSideRows(ctx, changes); err != nil {
		return err
	}
	db.deferred.mu.Lock()
	defer db.deferred.mu.Unlock()
	for _, change := range changes {
		// A newer rescue of the service may have been deferred during the insert. Keep that one.
		if service := change.Recommendation.GetService(); db.deferred.rescues[service].Recommendation == change.Recommendation {
			delete(db.deferred.rescues, service)
		}
	}
	return nil
}

// CompleteRescues takes the recommendations that a starting server has loaded, and finds the rescues among them that lack a side row. The
// missing rows are stored before the next read of each service's history.
func (db *DB) CompleteRescues(ctx context.Context, loaded []*tidemarkv1.Recommendation) error {
	rescues := slices.DeleteFunc(slices.Clone(loaded), func(r *tidemarkv1.Recommendation) bool { return !mayDefer(r) })
	if len(rescues) == 0 {
		return nil
	}
	causes, err := db.readSideRevisions(ctx, adjustmentsTable, rescues)
	if err != nil {
		return err
	}
	limits, err := db.readSideRevisions(ctx, "service_recommendation_limits", rescues)
	if err != nil {
		return err
	}
	db.deferred.mu.Lock()
	defer db.deferred.mu.Unlock()
	for _, r := range rescues {
		lacksLimits := r.GetTargetLimits() != nil && !limits[r.GetRevision()]
		if lacksLimits || !causes[r.GetRevision()] {
			// A side row also records that an earlier target (a size that an agent was told to apply) no longer applies. The record does
			// not say for which resources that was so. EndsTargets is therefore set for all three: CPU, memory and replicas. Ending a
			// target that was already over does no harm.
			db.deferred.rescues[r.GetService()] = model.Change{Recommendation: r, EndsTargets: [3]bool{true, true, true}}
		}
	}
	return nil
}

// readSideRevisions returns the revisions that a side table has for the services of the recommendations. A revision identifies a
// recommendation, and is its time in Unix microseconds. Revisions before the oldest of these recommendations are not read.
func (db *DB) readSideRevisions(ctx context.Context, table string, recommendations []*tidemarkv1.Recommendation) (map[int64]bool, error) {
	var services []string
	oldest := recommendations[0].GetRevision()
	for _, r := range recommendations {
		services, oldest = append(services, r.GetService()), min(oldest, r.GetRevision())
	}
	found := map[int64]bool{}
	var revision int64
	sql := fmt.Sprintf("SELECT revision FROM %s WHERE %s AND revision >= %d AND %s",
		db.table(table), oneOf(services), oldest, writtenSince(time.UnixMicro(oldest)))
	err := db.scan(ctx, sql, func() { found[revision] = true }, &revision)
	if errors.Is(err, ErrSetup) { // The table is optional.
		return found, nil
	}
	return found, err
}
