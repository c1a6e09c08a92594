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

// A recommendation is stored as a record, and its limits and causes also in side tables. Usually those come first. But a watcher needs
// only the record, so for a rescue they come after it has been shown.
//
// Without its cause, a raise would later pass for a person's. So no history of the service is read until the rows are stored, and a
// server that starts adds those that the last one did not get to.

// owedRows holds the rescues whose side rows are not stored yet, by service.
type owedRows struct {
	mu      sync.Mutex
	rescues map[string]model.Change
}

// deferral is the value of deferralKey. It tells the caller of RescuesFirst what is left to do.
type deferral struct {
	db       *DB
	services []string
}

type deferralKey struct{}

// RescuesFirst runs a function that saves recommendations and shows them. It stores the side rows of rescues afterwards.
func RescuesFirst(ctx context.Context, saveAndShow func(context.Context) error) error {
	var left deferral
	if err := saveAndShow(context.WithValue(ctx, deferralKey{}, &left)); err != nil || left.db == nil {
		return err
	}
	return left.db.saveOwedRows(ctx, left.services)
}

// mayDefer reports whether the side rows of a recommendation may be stored after it.
func mayDefer(r *tidemarkv1.Recommendation) bool {
	return model.Adjustment(r, size.Memory).GetUrgent() && len(r.GetGroups()) == 0
}

// deferSideRows reports whether the side rows of some changes are left for later.
func (db *DB) deferSideRows(ctx context.Context, changes []model.Change) bool {
	left, ok := ctx.Value(deferralKey{}).(*deferral)
	if !ok || slices.ContainsFunc(changes, func(c model.Change) bool { return !mayDefer(c.Recommendation) }) {
		return false
	}
	db.owed.mu.Lock()
	defer db.owed.mu.Unlock()
	left.db = db
	for _, change := range changes {
		change.Recommendation = proto.CloneOf(change.Recommendation) // The caller may reuse it after a failure.
		service := change.Recommendation.GetService()
		db.owed.rescues[service], left.services = change, append(left.services, service)
	}
	return true
}

// saveOwedRows stores the side rows that some services still lack. If two callers do that at once, their rows replace each other.
func (db *DB) saveOwedRows(ctx context.Context, services []string) error {
	var changes []model.Change
	db.owed.mu.Lock()
	for _, service := range services {
		if change, ok := db.owed.rescues[service]; ok {
			changes = append(changes, change)
		}
	}
	db.owed.mu.Unlock()
	if len(changes) == 0 {
		return nil
	}
	if err := db.saveSideRows(ctx, changes); err != nil {
		return err
	}
	db.owed.mu.Lock()
	defer db.owed.mu.Unlock()
	for _, change := range changes {
		if service := change.Recommendation.GetService(); db.owed.rescues[service].Recommendation == change.Recommendation {
			delete(db.owed.rescues, service)
		}
	}
	return nil
}

// CompleteRescues takes the recommendations that a server has loaded, and finds the rescues among them that lack a side row. Their
// first evaluation stores it.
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
	db.owed.mu.Lock()
	defer db.owed.mu.Unlock()
	for _, r := range rescues {
		lacksLimits := r.GetTargetLimits() != nil && !limits[r.GetRevision()]
		if lacksLimits || !causes[r.GetRevision()] {
			// The record does not say which earlier targets it has ended, and to end one that was over does no harm.
			db.owed.rescues[r.GetService()] = model.Change{Recommendation: r, EndsTargets: [3]bool{true, true, true}}
		}
	}
	return nil
}

// readSideRevisions returns the revisions that a side table has of the services of some recommendations, from the oldest of those on.
func (db *DB) readSideRevisions(ctx context.Context, table string, of []*tidemarkv1.Recommendation) (map[int64]bool, error) {
	var services []string
	oldest := of[0].GetRevision()
	for _, r := range of {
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
