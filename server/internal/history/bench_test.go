//go:build unix

package history_test

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/internal/history"
	"github.com/tidemark-project/tidemark/server/internal/state"
)

// BenchmarkFleet has the sizes of 100,000 services, a million revisions in the last day and 100,000 on each of 8 days before. 5,000
// of them have 16 days of slots and 6 hours of samples.
func BenchmarkFleet(b *testing.B) {
	s := start(b, server.Config{})
	s.Stop() // no sweep
	const name = "concat('tenant-', toString(n % 500), '/db-', toString(n))"
	s.exec(`INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas, updated_at)
		WITH number AS n SELECT ` + name + `, 4000, 4e9, 1, now() - INTERVAL 20 DAY FROM numbers(100000)`)
	s.exec(`INSERT INTO service_usage (service, slot, cpu_replicas, cpu_millis, memory_replicas, memory_bytes) WITH intDiv(number, 2304) AS n
		SELECT ` + name + `, toStartOfTenMinutes(now()) - number % 2304 * 600, 1, rand() % 2000, 1, rand() / 2 FROM numbers(2304 * 5000)`)
	s.exec(`INSERT INTO prometheus_metrics WITH intDiv(number, 2) % 5000 AS n SELECT ` + name + `, 'a',
		['cpu_usage_cores', 'memory_resident_bytes'][number % 2 + 1], now() - intDiv(number, 10000) * 60, rand() % 9000 FROM numbers(3600000)`)
	saveRevisions := func(from time.Time, period time.Duration, count int64) {
		s.exec(`INSERT INTO service_recommendations (service, revision, written_at, current_cpu_millis, recommended_cpu_millis, reasons, record)
			WITH rand() % 100000 AS n SELECT `+name+`, toInt64(? + number * ?) AS revision, intDiv(revision, 1000000), 4000, 1000 + rand(1) % 200,
			['OBSERVE_ONLY'], concat(unhex('0a8005'), repeat(hex(randomString(40)), 8)) /* a protobuf field of 640 bytes */
			FROM numbers(?)`, from.UnixMicro(), period.Microseconds()/count, count)
	}
	saveRevisions(time.Now().Add(-9*day), 8*day, 800_000)
	for i := range 100 { // parts of this size are not merged until the day is over
		saveRevisions(time.Now().Add(time.Duration(i)*day/100-day-time.Minute), day/100, 10_000)
	}

	conn := s.ClickHouse.Open(b)
	require.Eventually(b, func() bool {
		var merges uint64
		return conn.QueryRow(b.Context(), "SELECT count() FROM system.merges").Scan(&merges) == nil && merges == 0
	}, 10*time.Minute, time.Second)
	s.exec("SYSTEM STOP MERGES") // they would count as CPU time of the calls

	service, n := history.New(s.DB, state.New(nil), policy.Default), 0
	run := func(name string, call func(service string) (any, error)) {
		b.Run(name, func(b *testing.B) {
			before := cpuTime(b)
			for b.Loop() {
				n = (n + 37) % 5000
				_, err := call(fmt.Sprintf("tenant-%d/db-%d", n%500, n))
				require.NoError(b, err)
			}
			b.ReportMetric(float64((cpuTime(b)-before).Milliseconds())/float64(b.N), "cpu-ms/op")
		})
	}
	run("ListChanges/first", func(string) (any, error) { return history.New(s.DB, nil, nil).ListChanges(b.Context(), nil) })
	service.Prefetch(b.Context())
	run("ListChanges", func(string) (any, error) { return service.ListChanges(b.Context(), nil) })
	run("Simulate", func(name string) (any, error) {
		return service.Simulate(b.Context(), &tidemarkv1.SimulateRequest{Service: name})
	})
	for _, period := range []time.Duration{time.Hour, 6 * time.Hour, 8 * day} {
		run(fmt.Sprint("GetHistory/", period), func(name string) (any, error) {
			return service.GetHistory(b.Context(), &tidemarkv1.GetHistoryRequest{Service: name, Period: durationpb.New(period)})
		})
	}
}

// cpuTime returns what the process has used, the engine included. It depends little on what else the machine does.
func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
