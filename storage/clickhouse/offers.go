package clickhouse

import (
	"context"
	"fmt"
	"slices"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// needsOffers reports whether a signal of a service would count for less if nothing had been offered.
func needsOffers(h *model.History) bool {
	strict := h.History
	strict.OffersKnown = true
	isCut := func(s recommender.Signal) bool {
		return s.MemoryBytes > unknownLimit && strict.MemoryAt(s) < s.MemoryBytes
	}
	return h.Limits.Known && (slices.ContainsFunc(h.Signals, isCut) || slices.ContainsFunc(h.NearLimit, isCut) ||
		slices.ContainsFunc(h.Trouble, func(t recommender.Trouble) bool {
			return t.Kind == recommender.TroubleThrashing && isCut(recommender.Signal{Time: t.Time, MemoryBytes: t.MemoryBytes})
		}))
}

// readOffers reads the memory limits of past targets. If the table is forbidden, the offers stay unknown.
func (db *DB) readOffers(ctx context.Context, h *histories, services []string) error {
	if len(services) == 0 {
		return nil
	}
	var (
		service string
		offer   recommender.Offer
	)
	// A row that the next server has added is later than its offer. The revision has that time, if a server of ours has chosen it.
	begin := h.now.Add(-signalWindow)
	offered := fmt.Sprintf("if(revision >= %d, least(written_at, toDateTime(intDiv(revision, 1000000), 'UTC')), written_at)", begin.UnixMicro())
	sql := fmt.Sprintf(`SELECT service, min(%s), toInt64(assumeNotNull(target_memory_limit_bytes)) AS bytes FROM %s
		WHERE %s AND written_at >= toDateTime(%d) AND target_memory_limit_bytes > current_memory_limit_bytes GROUP BY service, bytes`,
		offered, db.table("service_recommendation_limits"), oneOf(services), begin.Unix())
	err := db.scan(ctx, sql, func() {
		history := h.history([]byte(service))
		history.Offers = append(history.Offers, offer)
	}, &service, &offer.Time, &offer.MemoryBytes)
	for _, service := range services {
		h.history([]byte(service)).OffersKnown = err == nil
	}
	return db.tolerateRead(h, "service_recommendation_limits", err)
}
