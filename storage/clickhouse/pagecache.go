package clickhouse

import (
	"context"
	"fmt"
	"time"

	"github.com/ClickHouse/ch-go/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// This file stores and reads how much page cache the replicas of a service use. The table service_page_cache has the peak of each hour, and
// not of each ten-minute slot like other usage. The page cache changes slowly, only its peak counts, and more rows would slow down every
// evaluation.

const hourSeconds = 3600

// savePageCache stores the largest page cache of each hour in the usage, which is keyed by service.
func (db *DB) savePageCache(ctx context.Context, usage map[string][]recommender.Slot) error {
	var rows [][]any
	for service, slots := range usage {
		hours := map[int64]int64{}
		for _, slot := range slots {
			if hour := slot.Start - slot.Start%hourSeconds; slot.CacheKnown {
				hours[hour] = max(hours[hour], slot.CacheBytes)
			}
		}
		for hour, bytes := range hours {
			rows = append(rows, []any{service, time.Unix(hour, 0), uint64(bytes)})
		}
	}
	return db.insertOptional(ctx, "service_page_cache", "service, hour, bytes", rows)
}

// readPageCache sets CacheBytes and CacheKnown in the slots of usage that have already been read into h. All slots of an hour get that
// hour's peak. A person can declare the input of a period wrong (discard it), and such hours are skipped. If the table is missing or
// forbidden, tolerateRead notes that in h instead of failing.
func (db *DB) readPageCache(ctx context.Context, h *histories, services []string) error {
	var (
		service proto.ColStr
		hour    proto.ColUInt32
		bytes   proto.ColUInt64
	)
	// recommender.Window is how far back usage is read. Begin an hour earlier, to include the hour in which the window starts.
	sql := fmt.Sprintf("SELECT service, toUnixTimestamp(hour), CAST(bytes, 'UInt64') FROM %s WHERE service IN (%s) AND hour > toDateTime(%d)",
		db.table("service_page_cache"), nameList(services), h.now.Add(-recommender.Window).Unix()-hourSeconds)
	return db.tolerateRead(h, "service_page_cache", db.query(ctx, sql, func(i int) {
		h.mu.Lock()
		defer h.mu.Unlock()
		history := h.found[string(service.RowBytes(i))]
		// AllButUsage is the smallest kind of discard that covers the page cache. The length is checked first, as service.Row allocates.
		if history == nil || (len(h.discards) > 0 && h.discards.overlap(service.Row(i), AllButUsage, int64(hour[i]), hourSeconds)) {
			return
		}
		slots, cache := slotsWithin(history.Usage, int64(hour[i]), hourSeconds), model.ValidSize(0, bytes[i], 0).MemoryBytes
		for at := range slots {
			slots[at].CacheKnown, slots[at].CacheBytes = true, max(slots[at].CacheBytes, cache)
		}
	}, &service, &hour, &bytes))
}
