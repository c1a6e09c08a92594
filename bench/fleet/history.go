package main

import (
	"context"
	"fmt"
	"log"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// sampleWindow is how far back the views read samples.
const sampleWindow = 2 * time.Hour

// writeHistory gives the fleet sizes, 8 days of usage, and the samples of the last two hours. It returns until when those go.
//
// It writes in the order of time, so that parts overlap as those of a fleet in operation do. The engine merges what it chooses to.
func writeHistory(ctx context.Context, b *testbed.Testbed, f *fleet) (end time.Time, err error) {
	now := time.Now().Truncate(recommender.SlotLength)
	end = now.Add(-sampleWindow)
	if err := writeSizes(ctx, b, f); err != nil {
		return end, err
	}
	if err := b.SQL.Exec(ctx, "SYSTEM STOP VIEWS"); err != nil { // until the engine is restarted
		return end, err
	}
	if err := writeAllUsage(ctx, b, len(f.names), recommender.Window, now); err != nil {
		return end, err
	}
	log.Print("writing samples")
	if end, err = writeSamples(ctx, b, len(f.names), end); err != nil {
		return end, err
	}
	if err := awaitMerges(ctx, b); err != nil {
		return end, err
	}
	return writeSamples(ctx, b, len(f.names), end)
}

// writeAllUsage writes the usage of some time before now, in ever smaller pieces.
func writeAllUsage(ctx context.Context, b *testbed.Testbed, services int, length time.Duration, now time.Time) error {
	for from := now.Add(-length); from.Before(now); {
		to := from.Add(max(recommender.SlotLength, min(24*time.Hour, now.Sub(from)/2).Truncate(recommender.SlotLength)))
		if err := writeUsage(ctx, b, services, from, to); err != nil {
			return err
		}
		from = to
	}
	return nil
}

// projectDisk scales the size of samples and usage from the time that they cover to the longest for which they are kept. ClickHouse
// drops samples by the day and usage by the week.
func projectDisk(ctx context.Context, b *testbed.Testbed) (bytes int64, err error) {
	const sql = `WITH (SELECT max(arrived_at) - min(arrived_at) FROM prometheus_metrics) / 86400 AS sample_days,
			(SELECT max(slot) - min(slot) FROM service_usage) / 86400 AS usage_days
		SELECT toInt64(assumeNotNull(sum(bytes_on_disk * multiIf(table = 'prometheus_metrics', (3 + 1) / sample_days,
			table IN ('service_usage', 'service_cpu_peaks', 'service_throttling_known', 'service_page_cache'), (90 + 7) / usage_days, 1))))
		FROM system.parts WHERE active AND database = 'tidemark'`
	err = b.SQL.QueryRow(ctx, sql).Scan(&bytes)
	return bytes, err
}

func awaitMerges(ctx context.Context, b *testbed.Testbed) error {
	log.Print("waiting for merges")
	for idle := 0; idle < 5; time.Sleep(time.Second) {
		var merges uint64
		if err := b.SQL.QueryRow(ctx, "SELECT count() FROM system.merges").Scan(&merges); err != nil {
			return err
		}
		if idle++; merges > 0 {
			idle = 0
		}
	}
	return nil
}

func writeSizes(ctx context.Context, b *testbed.Testbed, f *fleet) error {
	for names := range slices.Chunk(f.names, 10_000) {
		var rows []model.Service
		for _, size := range f.sizesOf(names...) {
			size = proto.CloneOf(size)
			size.ChangeTime = timestamppb.New(time.Now().AddDate(0, 0, -30))
			rows = append(rows, model.ServiceFromAPI(size))
		}
		if err := b.Tables.SaveSizes(ctx, rows); err != nil {
			return err
		}
	}
	var settings []model.Setting
	for n := range f.names {
		if isDatabase(n) {
			settings = append(settings, model.SettingFromAPI(f.setting(n), time.Now()))
		}
	}
	return b.Tables.SaveSettings(ctx, settings)
}

// servicesSQL selects the number n and the name of each service, in the order of the tables.
func servicesSQL(services int) string {
	return fmt.Sprintf("(SELECT number AS n, %s AS service FROM numbers(%d) ORDER BY service)", testbed.NameSQL, services)
}

// writeUsage writes what the views would have made of the samples between two times.
func writeUsage(ctx context.Context, b *testbed.Testbed, services int, from, to time.Time) error {
	slots := fmt.Sprintf("%s ARRAY JOIN timeSlots(toDateTime(%d, 'UTC'), toUInt32(%d), 600) AS at", servicesSQL(services), from.Unix(), int(to.Sub(from).Seconds())-1)
	const noise = "WITH cityHash64(n, at) / pow(2, 64) AS noise"
	statements := []string{
		fmt.Sprintf(`INSERT INTO service_usage (service, slot, cpu_replicas, cpu_millis, cpu_total_millis, cpu_throttled_seconds, memory_replicas, memory_bytes, samples)
			%[6]s SELECT service, at, %[1]d, toUInt32(1000 * %[2]s) AS cpu, cpu * %[1]d, toUInt16(20 * %[3]s), %[1]d, toUInt64(%[4]s), %[1]d * 60 FROM %[5]s`,
			replicas, cpuSQL, throttledSQL, memorySQL, slots, noise),
		fmt.Sprintf("INSERT INTO service_cpu_peaks %s SELECT service, at, toUInt32(1100 * %s), false FROM %s", noise, cpuSQL, slots),
		fmt.Sprintf(`INSERT INTO service_throttling_known
			SELECT service, at, bitShiftLeft(toUInt64(1), 48) - 1 FROM %s ARRAY JOIN timeSlots(toDateTime(%d, 'UTC'), toUInt32(%d), 28800) AS at`,
			servicesSQL(services), from.Unix(), int(to.Sub(from).Seconds())-1),
		fmt.Sprintf(
			"INSERT INTO service_page_cache SELECT service, at, %d FROM %s ARRAY JOIN timeSlots(toDateTime(%d, 'UTC'), toUInt32(%d), 3600) AS at WHERE %s",
			cacheBytes, servicesSQL(services), from.Unix(), int(to.Sub(from).Seconds())-1, databaseSQL),
	}
	for _, sql := range statements {
		if err := b.SQL.Exec(ctx, sql+" SETTINGS max_block_size = 4096"); err != nil {
			return err
		}
	}
	return nil
}

// writeSamples writes the scrapes from a time on, as if each had arrived at once, and returns when the next is due.
func writeSamples(ctx context.Context, b *testbed.Testbed, services int, from time.Time) (time.Time, error) {
	for time.Since(from) >= scrapeInterval {
		span := min(recommender.SlotLength, time.Since(from)).Truncate(scrapeInterval)
		err := b.SQL.Exec(ctx, fmt.Sprintf(`INSERT INTO prometheus_metrics (service, replica, metric_name, ts, value, arrived_at)
			WITH intDiv(i, %[1]d * %[2]d) + 1 AS metric, toDateTime(%[3]d + i %% %[2]d * 30, 'UTC') AS at, cityHash64(n, at, i) / pow(2, 64) AS noise
			SELECT service, concat('service-', toString(n), '-', toString(intDiv(i, %[2]d) %% %[1]d)), ['%[4]s', '%[5]s', '%[6]s'][metric], at,
				multiIf(metric = 1, %[7]s, metric = 2, %[8]s, %[9]s), at
			FROM %[10]s ARRAY JOIN range(3 * %[1]d * %[2]d) AS i SETTINGS insert_allow_materialized_columns = 1, max_block_size = 1024`,
			replicas, int(span/scrapeInterval), from.Unix(), model.MetricThrottled, model.MetricCPU, model.MetricMemory,
			throttledSQL, cpuSQL, memorySQL, servicesSQL(services)))
		if err != nil {
			return from, err
		}
		from = from.Add(span)
	}
	return from, nil
}
