package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ClickHouse/ch-go/proto"

	"github.com/tidemark-project/tidemark/recommender"
)

// service_usage has 0 seconds of CPU throttling both for a slot (ten minutes of usage) without throttling and for a slot in which nobody
// measured it. The table service_throttling_known tells the two apart. Each of its rows covers a period of 48 slots, with one bit for each
// slot that was measured.
//
// The bits are written before the usage and read after it, so a reader who sees a slot also sees its bit.
const (
	slotSeconds   = int64(recommender.SlotLength / time.Second)
	periodSeconds = 48 * slotSeconds // eight hours
)

// slotBit takes the start of a slot, and returns the start of its period and the slot's bit in that period. Times are Unix seconds.
func slotBit(start int64) (period int64, bit uint64) {
	offset := uint64(start) % uint64(periodSeconds)
	return start - int64(offset), 1 << (offset / uint64(slotSeconds))
}

// saveThrottlingKnown stores the bits for the usage, which is keyed by service. ClickHouse combines several rows of a period with a bitwise
// OR. If the table is missing or forbidden, the rows are left out.
func (db *DB) saveThrottlingKnown(ctx context.Context, usage map[string][]recommender.Slot) error {
	var rows [][]any
	for service, slots := range usage {
		periods := map[int64]uint64{}
		for _, slot := range slots {
			if slot.ThrottlingKnown {
				period, bit := slotBit(slot.Start)
				periods[period] |= bit
			}
		}
		for period, bits := range periods {
			rows = append(rows, []any{service, time.Unix(period, 0), bits})
		}
	}
	return db.insertOptional(ctx, "service_throttling_known", "service, period, slots", rows)
}

// readThrottlingKnown sets ThrottlingKnown in the slots that have already been read into h. If the table is missing or forbidden,
// tolerateRead notes that in h instead of failing.
func (db *DB) readThrottlingKnown(ctx context.Context, h *histories, services []string) error {
	var (
		service proto.ColStr
		period  proto.ColUInt32
		bits    proto.ColUInt64
	)
	// recommender.Window is how far back usage is read. Begin one period earlier, to include the period in which the window starts.
	sql := fmt.Sprintf("SELECT service, toUnixTimestamp(period), CAST(slots, 'UInt64') FROM %s WHERE service IN (%s) AND period > toDateTime(%d)",
		db.table("service_throttling_known"), nameList(services), h.now.Add(-recommender.Window).Unix()-periodSeconds)
	return db.tolerateRead(h, "service_throttling_known", db.query(ctx, sql, func(i int) {
		h.mu.Lock()
		defer h.mu.Unlock()
		if history := h.found[string(service.RowBytes(i))]; history != nil {
			markThrottlingKnown(history.Usage, int64(period[i]), bits[i])
		}
	}, &service, &period, &bits))
}

func markThrottlingKnown(usage []recommender.Slot, period int64, bits uint64) {
	slots := slotsWithin(usage, period, periodSeconds)
	for i := range slots {
		if _, bit := slotBit(slots[i].Start); bits&bit != 0 {
			slots[i].ThrottlingKnown = true
		}
	}
}

// inferThrottlingKnown marks throttling as measured in all slots if any slot was throttled. The bits alone are not enough: some writers
// omit samples of zero, and those that insert into service_usage directly set no bits.
func inferThrottlingKnown(usage []recommender.Slot) {
	if slices.ContainsFunc(usage, func(slot recommender.Slot) bool { return slot.ThrottledSeconds > 0 }) {
		for i := range usage {
			usage[i].ThrottlingKnown = true
		}
	}
}
