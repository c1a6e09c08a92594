package clickhouse

import (
	"context"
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
