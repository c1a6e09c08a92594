package clickhouse

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/ClickHouse/ch-go/proto"

	"github.com/tidemark-project/tidemark/recommender"
)

// SaveUsage stores usage without samples, such as a backfill.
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
			samples.Append(1)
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

// usageColumns hold the slots of a batch of services.
type usageColumns struct {
	start, cpu                                proto.ColUInt32
	cpuTotal, memory                          proto.ColUInt64
	cpuReplicas, cpuThrottled, memoryReplicas proto.ColUInt16
}

// spareUsageColumns lets reads share buffers, which hold up to 17 MB for a full batch.
var spareUsageColumns = sync.Pool{New: func() any { return new(usageColumns) }}

// readUsage reads the slots of each service as arrays, which costs a quarter less than rows.
func (db *DB) readUsage(ctx context.Context, h *histories, names string) error {
	c := spareUsageColumns.Get().(*usageColumns)
	defer spareUsageColumns.Put(c)
	var (
		service proto.ColStr
		order   []int
	)
	slots := proto.NewArray(&c.start)
	sql := fmt.Sprintf(`SELECT service, groupArray(toUnixTimestamp(slot)), groupArray(cpu_replicas), groupArray(cpu_millis),
			groupArray(cpu_total_millis), groupArray(cpu_throttled_seconds), groupArray(memory_replicas), groupArray(memory_bytes)
		FROM %s FINAL WHERE service IN (%s) AND slot >= toDateTime(%d) GROUP BY service`,
		db.table("service_usage"), names, h.now.Add(-recommender.Window).Unix())
	return db.query(ctx, sql, func(i int) {
		begin, end := arrayBounds(slots.Offsets, i)
		order = orderOf(order[:0], c.start[begin:end])
		usage := newSlots(len(order))
		for place, offset := range order {
			slot, at := &usage[place], begin+offset
			*slot = recommender.Slot{}
			slot.Start, slot.ThrottledSeconds = int64(c.start[at]), int32(c.cpuThrottled[at])
			slot.CPUMillis, slot.CPUTotalMillis, slot.CPUReplicas = int64(c.cpu[at]), int64(c.cpuTotal[at]), int32(c.cpuReplicas[at])
			slot.MemoryBytes, slot.MemoryReplicas = int64(c.memory[at]), int32(c.memoryReplicas[at])
		}
		inferThrottlingKnown(usage)
		h.mu.Lock()
		h.history(service.RowBytes(i)).Usage = usage
		h.mu.Unlock()
	}, &service, slots, proto.NewArray(&c.cpuReplicas), proto.NewArray(&c.cpu), proto.NewArray(&c.cpuTotal),
		proto.NewArray(&c.cpuThrottled), proto.NewArray(&c.memoryReplicas), proto.NewArray(&c.memory))
}

// RefreshUsage has the views make usage of all samples now instead of within a minute, and waits for that.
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
