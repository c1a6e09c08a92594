package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

// This file has the queries behind the list of recent resizes of all services, which shows who has made each change and why.

// ResizedSince returns the services with a stored size that took effect at the given time or later, ordered by name. That size may equal
// the one before it.
func (db *DB) ResizedSince(ctx context.Context, since time.Time) (services []string, err error) {
	var service string
	sql := fmt.Sprintf("SELECT DISTINCT service FROM %s WHERE since >= %s AND %s ORDER BY service",
		db.table("service_allocations"), timeSQL(since), hasValidName)
	err = db.scan(ctx, sql, func() { services = append(services, service) }, &service)
	return services, err
}

// SizeHistories returns a partial history of each service, without its usage. It has only what shows who has made each change: the sizes,
// the past targets (sizes that Tidemark told an agent to apply), and the signals, such as an OOM kill that explains a raise.
func (db *DB) SizeHistories(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error) {
	return db.readInBatches(ctx, services, now, db.readSizesAndSignals)
}

func (db *DB) readSizesAndSignals(ctx context.Context, h *histories, services []string) error {
	if err := db.readSizes(ctx, h, services); err != nil {
		return err
	}
	// Few services have signals, or periods whose signals a person has declared wrong (discards). Find out which do, and read only theirs.
	present, err := db.readPresence(ctx, services, h.now)
	if err != nil {
		return err
	}
	if err := db.readDiscards(ctx, h, present.discards); err != nil {
		return err
	}
	if err := db.readAllSignals(ctx, h, &present); err != nil {
		return err
	}
	// A signal may name a memory limit that no stored size has. The limits of past targets show whether the service can have had it.
	// They also show who has raised the pods of a single release.
	needsLimits := func(h *model.History) bool {
		return needsTargetLimits(h) || slices.ContainsFunc(h.Releases, hasRaisedRelease)
	}
	return db.readTargetLimits(ctx, h, h.selectServices(services, needsLimits))
}

func hasRaisedRelease(running recommender.RunningReleases) bool {
	return slices.ContainsFunc(running.Releases, func(r recommender.Release) bool { return r.RaisedBytes > 0 })
}

// RevisionID names one revision of a recommendation.
type RevisionID struct {
	Service string
	Number  int64 // the time of the recommendation, in Unix microseconds
}

// RecordsOf returns the past recommendations with the given IDs, without their labels. Those whose stored message (record) has expired are
// left out.
func (db *DB) RecordsOf(ctx context.Context, ids []RevisionID) (map[RevisionID]*tidemarkv1.Recommendation, error) {
	const idsPerQuery = 200
	records := map[RevisionID]*tidemarkv1.Recommendation{}
	for part := range slices.Chunk(ids, idsPerQuery) {
		pairs := make([]string, len(part))
		for i, id := range part {
			pairs[i] = fmt.Sprintf("(%s, %d)", quoteText(id.Service), id.Number)
		}
		where := "(service, revision) IN (" + strings.Join(pairs, ", ") + ")"
		// A revision has one record for each report of an agent about it, so the limit on rows allows for several.
		err := db.readRecords(ctx, where, len(part)*maxRecordsPerRevision, func(r *tidemarkv1.Recommendation) {
			records[RevisionID{r.GetService(), r.GetRevision()}] = r
		})
		if err != nil {
			return nil, err
		}
	}
	return records, nil
}
