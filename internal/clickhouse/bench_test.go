package clickhouse_test

import (
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
)

// BenchmarkHistories reads 8 days of 200 services at a time, with the engine on the same machine.
func BenchmarkHistories(b *testing.B) {
	const fleet, batch = 10_000, 200
	db := newTables(b)
	services := make([]clickhouse.Service, fleet)
	names := make([]string, fleet)
	for i := range services {
		names[i] = fmt.Sprintf("tenant-%02d/service-%05d", i*20/fleet, i)
		services[i] = clickhouse.Service{Name: names[i], Size: gib(2000, 8, 3), Limits: memoryLimit(16), Time: time.Now().AddDate(0, 0, -9)}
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

// cpuTime returns what this process, engine included, has used. Unlike services/s it does not depend on what else is running.
func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
