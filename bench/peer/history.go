package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

const (
	// sampleWindow is how far back the views read samples.
	sampleWindow = 2 * time.Hour
	// sampleStep is how often the sources write a sample of usage.
	sampleStep = 30 * time.Second
)

// writeHistory makes a directory for a program's embedded ClickHouse, with the sizes of a fleet as a source has reported them,
// 8 days of usage, and the samples of the last two hours.
func writeHistory(ctx context.Context, program, directory string, f *fleet, source string) error {
	log.Print("writing 8 days of history")
	bed, err := testbed.New(ctx, program)
	if err != nil {
		return err
	}
	defer bed.Close()
	if err := bed.Tables.SaveSizes(ctx, sizesOf(f, source)); err != nil {
		return err
	}
	for _, sql := range historyStatements(len(f.workloads), time.Now()) {
		if err := bed.SQL.Exec(ctx, sql); err != nil {
			return err
		}
	}
	err = await(ctx, patience, func() error {
		var merges uint64
		if err := bed.SQL.QueryRow(ctx, "SELECT count() FROM system.merges").Scan(&merges); err != nil || merges == 0 {
			return err
		}
		return errors.New("ClickHouse still merges the history")
	})
	if err != nil {
		return err
	}
	if err := errors.Join(bed.Engine.Signal(syscall.SIGTERM), bed.Engine.Wait()); err != nil {
		return err
	}
	return os.Rename(bed.Path("data"), directory)
}

func sizesOf(f *fleet, source string) []model.Service {
	var sizes []model.Service
	for _, w := range f.workloads {
		sizes = append(sizes, model.ServiceFromAPI(&tidemarkv1.Allocation{
			Service: w.service(), Source: source, ChangeTime: timestamppb.New(fleetStart),
			Size:     &tidemarkv1.Size{CpuMillis: 1000 * cpuCores, MemoryBytes: w.size.Requests.Memory().Value(), Replicas: replicas},
			Limits:   &tidemarkv1.Limits{CpuMillis: 1000 * cpuCores, MemoryBytes: memoryBytes},
			Workload: &tidemarkv1.Workload{Namespace: w.namespace, Kind: w.kind, Name: w.name, Container: containerName, Uid: w.uid},
		}))
	}
	return sizes
}

// historyStatements returns inserts in the order of time and in ever smaller pieces, which leaves parts as in a fleet in operation.
func historyStatements(workloads int, now time.Time) []string {
	// rows selects each service at the start of each step between two times.
	rows := func(from, to time.Time, step time.Duration) string {
		return fmt.Sprintf(`(SELECT n, service, at, cityHash64(n, at) / pow(2, 64) AS noise
			FROM (SELECT number AS n, %s AS service FROM numbers(%d) ORDER BY service)
			ARRAY JOIN timeSlots(toDateTime(%d, 'UTC'), toUInt32(%d), %.0f) AS at)`,
			testbed.NameSQL, workloads, from.Unix(), to.Unix()-from.Unix()-1, step.Seconds())
	}
	const slot = recommender.SlotLength
	end := now.Truncate(slot).Add(slot)
	begin := end.Add(-recommender.Window - slot)
	statements := []string{
		"SYSTEM STOP VIEWS", // They run again after the next start.
		"INSERT INTO service_throttling_known SELECT service, at, bitShiftLeft(toUInt64(1), 48) - 1 FROM " + rows(begin, now, 48*slot),
		fmt.Sprintf("INSERT INTO service_page_cache SELECT service, at, %d FROM %s", activeFileBytes+inactiveFileBytes, rows(begin, now, time.Hour)),
	}
	for from := begin; from.Before(end); {
		to := from.Add(max(slot, (end.Sub(from) * 3 / 4).Truncate(slot)))
		statements = append(statements,
			fmt.Sprintf(`INSERT INTO service_usage (service, slot, cpu_replicas, cpu_millis, cpu_total_millis, memory_replicas, memory_bytes, samples)
				SELECT service, at, %[1]d, toUInt32(1000 * %[2]s) AS cpu, cpu * %[1]d, %[1]d, toUInt64(%[3]s), if(at < now() - 600, %[1]d * 60, 1) FROM %[4]s`,
				replicas, coresSQL, memorySQL, rows(from, to, slot)),
			fmt.Sprintf("INSERT INTO service_cpu_peaks SELECT service, at, toUInt32(1100 * %s), false FROM %s", coresSQL, rows(from, to, slot)))
		from = to
	}
	end = now.Truncate(sampleStep)
	for from := end.Add(-sampleWindow); from.Before(end); from = from.Add(slot) {
		statements = append(statements, fmt.Sprintf(`INSERT INTO prometheus_metrics (service, replica, metric_name, ts, value, arrived_at)
			WITH intDiv(i, %[1]d) + 1 AS metric
			SELECT service, concat('service-', toString(n), '-', toString(i %% %[1]d)), ['%[2]s', '%[3]s', '%[4]s'][metric], at, [0, %[5]s, %[6]s][metric], at
			FROM %[7]s ARRAY JOIN range(3 * %[1]d) AS i SETTINGS insert_allow_materialized_columns = 1`,
			replicas, model.MetricThrottled, model.MetricCPU, model.MetricMemory, coresSQL, memorySQL, rows(from, from.Add(slot), sampleStep)))
	}
	return statements
}
