package clickhouse

import (
	"context"
	"fmt"
	"time"

	"github.com/ClickHouse/ch-go/proto"

	"github.com/tidemark-project/tidemark/recommender"
)

// The table service_usage has one row for each service and slot, which is ten minutes of CPU and memory usage. Normally materialized views
// compute these rows from samples. This file reads them into histories, from which recommendations are computed. It also stores slots that
// the sender has computed itself.

// SaveUsage stores finished slots by service, such as a backfill from Prometheus. Three of a slot's values have tables of their own. Those
// are written first, so that a reader who sees a slot also sees them.
func (db *DB) SaveUsage(ctx context.Context, usage map[string][]recommender.Slot) error {
	if err := db.saveThrottlingKnown(ctx, usage); err != nil {
		return err
	}
	if err := db.saveCPUPeaks(ctx, usage); err != nil {
		return err
	}
	if err := db.savePageCache(ctx, usage); err != nil {
		return err
	}
	var (
		service                                   proto.ColStr
		slot                                      proto.ColDateTime
		cpu, samples                              proto.ColUInt32
		cpuReplicas, cpuThrottled, memoryReplicas proto.ColUInt16
		cpuTotal, memory                          proto.ColUInt64
	)
	for name, slots := range usage {
		for _, s := range slots {
			service.Append(name)
			slot.Append(time.Unix(s.Start, 0))
			cpuReplicas.Append(uint16(s.CPUReplicas))
			cpu.Append(uint32(s.CPUMillis))
			cpuTotal.Append(uint64(s.CPUTotalMillis))
			cpuThrottled.Append(uint16(s.ThrottledSeconds))
			memoryReplicas.Append(uint16(s.MemoryReplicas))
			memory.Append(uint64(s.MemoryBytes))
			samples.Append(1) // The row with most samples counts, so a slot that was computed from real samples wins over this one.
		}
	}
	return db.insert(ctx, "service_usage", proto.Input{
		{Name: "service", Data: service},
		{Name: "slot", Data: slot},
		{Name: "cpu_replicas", Data: cpuReplicas},
		{Name: "cpu_millis", Data: cpu},
		{Name: "cpu_total_millis", Data: cpuTotal},
		{Name: "cpu_throttled_seconds", Data: cpuThrottled},
		{Name: "memory_replicas", Data: memoryReplicas},
		{Name: "memory_bytes", Data: memory},
		{Name: "samples", Data: samples},
	})
}

// readUsage reads the slots of the services for the last 8 days (recommender.Window). A slot can have several rows until ClickHouse merges
// them. readUsage picks the right one itself, because FINAL and GROUP BY would cost ClickHouse a third more.
func (db *DB) readUsage(ctx context.Context, h *histories, services []string) error {
	var (
		position, start, cpu, samples             proto.ColUInt32
		cpuTotal, memory, block                   proto.ColUInt64
		cpuReplicas, cpuThrottled, memoryReplicas proto.ColUInt16
	)
	since, builders := h.now.Add(-recommender.Window).Unix(), make([]*usageBuilder, len(services))
	// selectPosition begins the query. It defines the list names, and selects the index of the row's service as the first column.
	sql := fmt.Sprintf(`%s, toUnixTimestamp(slot), cpu_replicas, cpu_millis, cpu_total_millis, cpu_throttled_seconds, memory_replicas, memory_bytes,
			samples, _block_number
		FROM %s WHERE service IN names AND slot >= toDateTime(%d)`, selectPosition(services), db.table("service_usage"), since)
	err := db.query(ctx, sql, func(i int) {
		if builders[position[i]] == nil {
			builders[position[i]] = newUsageBuilder(since)
		}
		// As when ClickHouse merges rows, the row with most samples counts, and of those the one that was inserted last, which has the
		// highest _block_number. The builder compares one number, so the samples go into its high bits. It returns nil if it has a better
		// row.
		if slot := builders[position[i]].add(int64(start[i]), uint64(samples[i])<<32|uint64(uint32(block[i]))); slot != nil {
			slot.CPUMillis, slot.CPUTotalMillis, slot.CPUReplicas = int64(cpu[i]), int64(cpuTotal[i]), int32(cpuReplicas[i])
			slot.MemoryBytes, slot.MemoryReplicas, slot.ThrottledSeconds = int64(memory[i]), int32(memoryReplicas[i]), int32(cpuThrottled[i])
		}
	}, &position, &start, &cpuReplicas, &cpu, &cpuTotal, &cpuThrottled, &memoryReplicas, &memory, &samples, &block)
	if err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for i, builder := range builders {
		if builder != nil {
			usage := builder.finish()
			inferThrottlingKnown(usage) // If any slot was throttled, throttling counts as measured in all.
			h.history([]byte(services[i])).Usage = usage
		}
	}
	return nil
}

// RefreshUsage makes the views compute usage from all samples now instead of within a minute, and waits until they have finished.
func (db *DB) RefreshUsage(ctx context.Context) error {
	for view := range usageViews {
		for _, command := range []string{"SYSTEM REFRESH VIEW ", "SYSTEM WAIT VIEW "} {
			if err := db.exec(ctx, command+db.table(view)); err != nil {
				return err
			}
		}
	}
	return nil
}
