package clickhouse_test

import (
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ClickHouse/ch-go/proto"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// BenchmarkHistories reads 8 days of 200 services at a time, with the engine on the same machine.
func BenchmarkHistories(b *testing.B) {
	const fleet, batch = 10_000, 200
	db := newTables(b)
	services := make([]model.Service, fleet)
	names := make([]string, fleet)
	for i := range services {
		names[i] = fmt.Sprintf("tenant-%02d/service-%05d", i*20/fleet, i)
		services[i] = model.Service{Name: names[i], Size: gib(2000, 8, 3), Limits: memoryLimit(16), Time: time.Now().AddDate(0, 0, -9)}
	}
	require.NoError(b, db.SaveSizes(b.Context(), services))
	require.NoError(b, db.sql.Exec(b.Context(), `INSERT INTO service_usage
		SELECT service, toStartOfTenMinutes(now()) - 600 * number, 3, 500 + rand(1) % 1000, 1500 + rand(2) % 3000, 0, 3, 5e9 + rand(3) % 1000000000, 0, 120
		FROM service_allocations AS a CROSS JOIN numbers(1152) AS n`))
	require.NoError(b, db.sql.Exec(b.Context(), `INSERT INTO service_throttling_known
		SELECT DISTINCT service, toStartOfInterval(slot, INTERVAL 8 HOUR), 0xFFFFFFFFFFFF FROM service_usage`))
	for _, workers := range []int{1, 2, 4} {
		b.Run(fmt.Sprint("workers=", workers), func(b *testing.B) {
			var next atomic.Int64
			b.SetParallelism(workers) // for each core
			b.ReportAllocs()
			before := cpuTime(b)
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					from := int(next.Add(batch)-batch) % fleet
					histories, err := db.Histories(b.Context(), names[from:from+batch], time.Now())
					if err != nil || len(histories) != batch {
						b.Error(len(histories), err)
					}
				}
			})
			b.ReportMetric(float64(b.N*batch)/b.Elapsed().Seconds(), "services/s")
			b.ReportMetric(float64((cpuTime(b)-before).Microseconds())/float64(b.N*batch), "cpu-µs/service")
		})
	}
}

// BenchmarkDrivers has both drivers read and write 100,000 rows, against sources and sinks that cost the engine little. Samples,
// usage and the first load use ch-go, because it reads arrays for a tenth of the CPU time, and inserts for half of it.
func BenchmarkDrivers(b *testing.B) {
	const rows = 100_000
	db, ctx := newTables(b), b.Context()
	require.NoError(b, db.sql.Exec(ctx, "CREATE TABLE sink (service String, slot UInt32, value UInt64) ENGINE = Null"))
	const (
		asRows   = "SELECT toString(number), toUInt32(number), number FROM numbers(100000)"
		asArrays = "SELECT toString(number), range(toUInt32(1000000), 1001000), arrayWithConstant(1000, number) FROM numbers(100)"
	)
	var (
		service string
		slot    uint32
		value   uint64
		slots   []uint32
		values  []uint64
	)
	for _, test := range []struct {
		name string
		run  func() error
	}{
		{"rows/clickhouse-go", func() error { return clickhouse.Scan(db.DB, ctx, asRows, func() {}, &service, &slot, &value) }},
		{"rows/ch-go", func() error {
			return clickhouse.Query(db.DB, ctx, asRows, func(int) {}, new(proto.ColStr), new(proto.ColUInt32), new(proto.ColUInt64))
		}},
		{"arrays/clickhouse-go", func() error { return clickhouse.Scan(db.DB, ctx, asArrays, func() {}, &service, &slots, &values) }},
		{"arrays/ch-go", func() error {
			return clickhouse.Query(db.DB, ctx, asArrays, func(int) {}, new(proto.ColStr), new(proto.ColUInt32).Array(), new(proto.ColUInt64).Array())
		}},
		{"insert/clickhouse-go", func() error {
			batch := make([][]any, rows)
			for i := range batch {
				batch[i] = []any{"prod/orders", uint32(i), uint64(i)}
			}
			return clickhouse.InsertRows(db.DB, ctx, "sink", "service, slot, value", batch)
		}},
		{"insert/ch-go", func() error {
			services, slots, values := new(proto.ColStr), new(proto.ColUInt32), new(proto.ColUInt64)
			for i := range rows {
				services.Append("prod/orders")
				slots.Append(uint32(i))
				values.Append(uint64(i))
			}
			return clickhouse.Insert(db.DB, ctx, "sink", proto.Input{{Name: "service", Data: services}, {Name: "slot", Data: slots}, {Name: "value", Data: values}})
		}},
	} {
		b.Run(test.name, func(b *testing.B) {
			before := cpuTime(b)
			for b.Loop() {
				require.NoError(b, test.run())
			}
			b.ReportMetric(float64((cpuTime(b)-before).Nanoseconds())/float64(b.N*rows), "cpu-ns/row")
		})
	}
}

// cpuTime returns what this process, engine included, has used. Unlike services/s it does not depend on what else is running.
func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
