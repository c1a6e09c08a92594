package clickhouse

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ClickHouse/ch-go/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// Usage is stored in slots of ten minutes, and a recommendation is computed from the last 8 days of them (the window, recommender.Window).
// A slot's CPU usage is a median. That hides short bursts, such as when a replica starts. So the table service_cpu_peaks has the highest
// CPU sample of each slot, and whether a replica was starting, which means that it was in its first half hour.
//
// There are three reads of that table, and each fills another part of a service's history (the input of its recommendation):
//
//   - readCPUPeaks, for every service: the peak of each slot in the window, into History.Usage.
//   - readOlderStart, if needsOlderStart: the peaks of the last start before the window, into History.OlderStart. A service whose pods
//     started three weeks ago has no start in the window, but its CPU limit still has to allow for the next one.
//   - readStarts, if needsStarts: only the times of starts, for the last 90 days, into History.Starts.
//
// MemoryPeaks is separate from these. It reads each day's highest memory usage from service_usage, for the time before the window.

func (db *DB) saveCPUPeaks(ctx context.Context, usage map[string][]recommender.Slot) error {
	var rows [][]any
	for service, slots := range usage {
		for _, slot := range slots {
			if slot.CPUPeakMillis > 0 || slot.Starting {
				rows = append(rows, []any{service, time.Unix(slot.Start, 0), uint32(slot.CPUPeakMillis), slot.Starting})
			}
		}
	}
	return db.insertOptional(ctx, "service_cpu_peaks", "service, slot, cpu_millis, starting", rows)
}

// readCPUPeaks sets CPUPeakMillis and Starting in the slots of usage that have already been read into h.
func (db *DB) readCPUPeaks(ctx context.Context, h *histories, services []string) error {
	usage := make([][]recommender.Slot, len(services))
	h.mu.Lock()
	for i, service := range services {
		if history := h.found[service]; history != nil {
			usage[i] = history.Usage
		}
	}
	h.mu.Unlock()
	var (
		position, start, peak proto.ColUInt32
		starting              proto.ColUInt8
	)
	sql := fmt.Sprintf("%s, toUnixTimestamp(slot), CAST(cpu_millis, 'UInt32'), CAST(starting, 'UInt8') FROM %s WHERE service IN names AND slot >= toDateTime(%d)",
		selectPosition(services), db.table("service_cpu_peaks"), h.now.Add(-recommender.Window).Unix())
	return db.tolerateRead(h, "service_cpu_peaks", db.query(ctx, sql, func(i int) { // needs no lock, as no other query touches these fields
		if matching := slotsWithin(usage[position[i]], int64(start[i]), 1); len(matching) > 0 {
			slot := &matching[0]
			slot.CPUPeakMillis = max(slot.CPUPeakMillis, model.ValidSize(peak[i], 0, 0).CPUMillis)
			slot.Starting = slot.Starting || starting[i] > 0
		}
	}, &position, &start, &peak, &starting))
}

// needsOlderStart reports whether the service's last start matters even if it was before the window of usage. It does under a CPU limit,
// which could throttle the next start, and in the case of hasMemoryOverride.
func needsOlderStart(h *model.History) bool { return hasCPULimit(h) || hasMemoryOverride(h) }

// hasMemoryOverride reports whether the last known cause of a change of memory is an override: a size or a minimum that a person has set
// for a time. How that change is reverted depends on whether a replica has started since.
func hasMemoryOverride(h *model.History) bool {
	for _, change := range slices.Backward(h.Changes) {
		if change.MemoryCause != "" {
			return reason.IsOverride(change.MemoryCause)
		}
	}
	return false
}

// needsStarts reports whether the recommender needs to know when replicas have started. It does in two cases:
//
//   - An override has set the service's memory.
//   - The service's memory has been scaled down, and the service has also shown a sign of too little memory. Such signs are an OOM kill or
//     another signal, a crash, and thrashing of the page cache.
func needsStarts(h *model.History) bool {
	if hasMemoryOverride(h) {
		return true
	}
	hasIncident := len(h.Signals) > 0 || slices.ContainsFunc(h.Incidents, func(t recommender.Incident) bool {
		return t.Kind == recommender.IncidentCrash || t.Kind == recommender.IncidentThrashing
	})
	// The changes are oldest first. If they are not also sorted by memory (the limit, or else the request), memory has been scaled down.
	return hasIncident && !slices.IsSortedFunc(h.Changes, func(a, b recommender.Change) int {
		return cmp.Compare(cmp.Or(a.Limits.MemoryBytes, a.Size.MemoryBytes), cmp.Or(b.Limits.MemoryBytes, b.Size.MemoryBytes))
	})
}

// slotInPeriod is the SQL that tests whether a row's slot overlaps a discarded period, which is one whose input a person has declared
// wrong. discards.condition applies the test to each such period of the row's service. It defines d.1 and d.2 as the period's start and end
// in Unix milliseconds.
var slotInPeriod = fmt.Sprintf("1000 * toInt64(slot) BETWEEN d.1 - %d AND d.2", recommender.SlotLength.Milliseconds()-1)

// readOlderStart reads the CPU peaks of the last slots before the window of usage in which a replica was starting. Few rows are of starts,
// so PREWHERE reads the column starting first.
func (db *DB) readOlderStart(ctx context.Context, h *histories, services []string) error {
	if len(services) == 0 {
		return nil
	}
	var (
		service     string
		start, peak uint32
	)
	sql := fmt.Sprintf(`SELECT service, toUnixTimestamp(slot), CAST(max(cpu_millis), 'UInt32') FROM %s PREWHERE starting
		WHERE service IN (%s) AND slot < toDateTime(%d) AND NOT %s GROUP BY service, slot ORDER BY slot DESC LIMIT %d BY service`,
		db.table("service_cpu_peaks"), nameList(services), h.now.Add(-recommender.Window).Unix(),
		h.discards.condition(AllInput, slotInPeriod), recommender.StartSlots)
	return db.tolerateRead(h, "service_cpu_peaks", db.scan(ctx, sql, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		history := h.history([]byte(service))
		slot := recommender.Slot{Start: int64(start), CPUPeakMillis: model.ValidSize(peak, 0, 0).CPUMillis, Starting: true}
		history.OlderStart = slices.Insert(history.OlderStart, 0, slot)
	}, &service, &start, &peak))
}

// readStarts reads when replicas were starting, as far back as signals are read (signalWindow). It keeps the last such slot of each hour.
func (db *DB) readStarts(ctx context.Context, h *histories, services []string) error {
	if len(services) == 0 {
		return nil
	}
	var (
		service string
		start   uint32
	)
	sql := fmt.Sprintf(`SELECT service, toUnixTimestamp(max(slot)) AS last FROM %s
		WHERE service IN (%s) AND slot >= toDateTime(%d) AND starting AND NOT %s GROUP BY service, toStartOfHour(slot) ORDER BY last`,
		db.table("service_cpu_peaks"), nameList(services), h.now.Add(-signalWindow).Unix(), h.discards.condition(AllInput, slotInPeriod))
	return db.tolerateRead(h, "service_cpu_peaks", db.scan(ctx, sql, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		history := h.history([]byte(service))
		history.Starts = append(history.Starts, time.Unix(int64(start), 0))
	}, &service, &start))
}

// MemoryPeaks returns the two slots with the highest memory usage of each day, oldest first, for recommender.History.OlderUsage. It
// considers the slots that begin at start or later, and before end. It returns two because one alone may be a wrong sample.
func (db *DB) MemoryPeaks(ctx context.Context, services []string, start, end time.Time) (map[string][]recommender.Slot, error) {
	peaks := map[string][]recommender.Slot{}
	services = validNames(services)
	if len(services) == 0 {
		return peaks, nil
	}
	var (
		service  string
		slot     uint32
		memory   uint64
		replicas uint16
	)
	// kept is the SQL condition that a slot is not discarded. In the query, peak is a tuple of the memory, the slot and the replicas.
	err := db.readKeptSlots(services, start, func(kept, _ string) error {
		sql := fmt.Sprintf(`SELECT service, peak.2, peak.1, peak.3 FROM (
			SELECT service, arrayPartialReverseSort(2, groupArray((memory_bytes, toUnixTimestamp(slot), memory_replicas))) AS slots
			FROM %s FINAL WHERE %s AND slot >= toDateTime(%d) AND slot < toDateTime(%d) AND memory_replicas > 0 AND %s GROUP BY service, toDate(slot))
		ARRAY JOIN arraySlice(slots, 1, 2) AS peak ORDER BY service, peak.2`,
			db.table("service_usage"), oneOf(services), start.Unix(), end.Unix(), kept)
		return db.scan(ctx, sql, func() {
			peaks[service] = append(peaks[service], recommender.Slot{Start: int64(slot), MemoryBytes: model.ValidSize(0, memory, 0).MemoryBytes, MemoryReplicas: int32(replicas)})
		}, &service, &slot, &memory, &replicas)
	})
	return keepOnly(services, peaks), err
}
