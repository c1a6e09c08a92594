package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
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

// SizeHistories is like Histories, but reads only what shows who has made each change: the sizes, the past targets and the signals.
func (db *DB) SizeHistories(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error) {
	return db.readInBatches(ctx, services, now, db.readSizesAndSignals)
}

func (db *DB) readSizesAndSignals(ctx context.Context, h *histories, services []string) error {
	if err := db.readSizes(ctx, h, services); err != nil {
		return err
	}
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
	return db.readTargetLimits(ctx, h, h.selectServices(services, needsTargetLimits))
}

// RevisionID names one revision of a recommendation.
type RevisionID struct {
	Service string
	Number  int64
}

// RecordsOf returns some revisions without their labels, as far as their records are still kept.
func (db *DB) RecordsOf(ctx context.Context, ids []RevisionID) (map[RevisionID]*tidemarkv1.Recommendation, error) {
	const idsPerQuery = 200
	records := map[RevisionID]*tidemarkv1.Recommendation{}
	for part := range slices.Chunk(ids, idsPerQuery) {
		pairs := make([]string, len(part))
		for i, id := range part {
			pairs[i] = fmt.Sprintf("(%s, %d)", quoteText(id.Service), id.Number)
		}
		where := "(service, revision) IN (" + strings.Join(pairs, ", ") + ")"
		err := db.readRecords(ctx, where, len(part)*maxRecordsPerRevision, func(r *tidemarkv1.Recommendation) {
			records[RevisionID{r.GetService(), r.GetRevision()}] = r
		})
		if err != nil {
			return nil, err
		}
	}
	return records, nil
}
