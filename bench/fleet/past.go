package main

import (
	"context"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/recommender"
)

// This file writes the past of a fleet under the profile burstable. Of 100 services, 90 are resized 13 times a day, 8 are hourly
// CronJobs, and 2 run every 15 minutes. Ten are OOM-killed once a week, and one crashes every five minutes. Each has six labels.

// retention is how long the tables keep all but sizes.
const retention = 90 * 24 * time.Hour

// usageDays is how much usage an old fleet has: all the weekly partitions that an evaluation can touch.
const usageDays = 21

// sizesSQL selects the time at, the CPU request cpu, the one before, and the replicas of each size between two times. For a service
// that is resized, step is the time between two sizes; a job sleeps in every other step.
func sizesSQL(services int, from, to time.Time) string {
	const request = "toUInt32(if(is_job, 1000, 500 + cityHash64(n, %s) %% 400 * 5))"
	return fmt.Sprintf(`(SELECT n, service, is_job, toDateTime64(k * step + phase, 3, 'UTC') AS at, %s AS cpu, %s AS cpu_before,
			if(is_job, k %% 2, %d) AS replicas, toUInt64(%d) AS memory
		FROM (SELECT n, service, (37 * n + intDiv(n, 100)) %% 100 AS kind, kind >= 90 AS is_job, multiIf(kind >= 98, 450, is_job, 1800, 6646) AS step, cityHash64(n) %% step AS phase
			FROM %s)
		ARRAY JOIN range(toUInt64(ceil((%d - phase) / step)), toUInt64(ceil((%d - phase) / step))) AS k)`,
		fmt.Sprintf(request, "k"), fmt.Sprintf(request, "toUInt64(k - 1)"), replicas, testbed.MemoryBytes, servicesSQL(services), from.Unix(), to.Unix())
}

// pastStatements returns the inserts for the sizes and signals between two times, and for the recommendations that have led to the sizes.
func pastStatements(s agedSetup, from, to time.Time) []string {
	sizes := sizesSQL(s.services, from, to)
	statements := []string{
		fmt.Sprintf(`INSERT INTO service_allocation_details (service, updated_at, cpu_millis, memory_bytes, limits_known, cpu_limit_millis, memory_limit_bytes,
				cluster, namespace, kind, name, container, uid, source, asleep, arrived_at)
			SELECT service, at, cpu, memory, true, %d, memory, 'production', concat('tenant-', toString(n %% 100)), if(is_job, 'CronJob', 'Deployment'),
				concat('service-', toString(n)), 'main', concat('00000000-0000-4000-8000-', leftPad(toString(n), 12, '0')), 'source kubernetes production',
				replicas = 0, at
			FROM %s`, cpuMillis, sizes),
		`INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas, labels, updated_at, arrived_at)
			SELECT service, cpu, memory, replicas, map('app.kubernetes.io/name', concat('service-', toString(n)), 'app.kubernetes.io/instance', 'production',
				'app.kubernetes.io/managed-by', 'Helm', 'app.kubernetes.io/version', '1.24.3', 'team', concat('team-', toString(n % 100)),
				'kind', if(is_job, 'cronjob', 'deployment')), at, at
			FROM ` + sizes,
	}
	if time.Since(to) > retention {
		return statements
	}
	// The signals do not go through the views, which would date their arrival now.
	every := func(seconds int, who string) string {
		return fmt.Sprintf(`(SELECT n, service, toDateTime64(k * %[1]d + phase, 3, 'UTC') AS at FROM (SELECT *, cityHash64(n) %% %[1]d AS phase FROM %[2]s WHERE %[3]s)
			ARRAY JOIN range(toUInt64(ceil((%[4]d - phase) / %[1]d)), toUInt64(ceil((%[5]d - phase) / %[1]d))) AS k)`, seconds, servicesSQL(s.services), who, from.Unix(), to.Unix())
	}
	statements = append(statements,
		fmt.Sprintf("INSERT INTO recommendation_signals SELECT service, at, 'pod-0', 'memory_kill_bytes', %d, at FROM %s", testbed.MemoryBytes, every(7*86400, "n % 10 = 3")),
		"INSERT INTO service_trouble SELECT service, at, 'pod-0', 'replica_crash', 1, at FROM "+every(300, "n % 100 = 7"),
		`INSERT INTO service_recommendation_history (service, revision, state, policy, current_cpu_millis, current_memory_bytes, current_replicas,
				recommended_cpu_millis, recommended_memory_bytes, recommended_replicas, target_cpu_millis, target_memory_bytes, target_replicas, written_at)
			SELECT service, toUnixTimestamp64Micro(at) - 5000000, 'OK', 'default', cpu_before, memory, replicas, cpu, memory, replicas, cpu, memory, replicas, at
			FROM `+sizes+" WHERE NOT is_job")
	return append(statements, fmt.Sprintf(`INSERT INTO service_recommendation_adjustments
			(service, revision, resource, cause, current_request, target_request, current_limit, target_limit, written_at)
		SELECT service, toUnixTimestamp64Micro(at) - 5000000, 'cpu', if(cpu > cpu_before, 'NEEDS_MORE_CPU', 'NEEDS_LESS_CPU'), cpu_before, cpu, %d, %[1]d, at
		FROM %s WHERE NOT is_job`, cpuMillis, sizes))
}

// writePast writes in the order of time, in ever smaller pieces, so that parts overlap as those of a fleet in operation do.
func writePast(ctx context.Context, b *testbed.Testbed, s agedSetup) error {
	now := time.Now()
	for from := now.AddDate(0, 0, -s.days); from.Before(now); {
		to := from.Add(min(30*24*time.Hour, max(now.Sub(from)/2, min(now.Sub(from), time.Hour))))
		for _, sql := range pastStatements(s, from, to) {
			const settings = " SETTINGS insert_allow_materialized_columns = 1, max_block_size = 64, min_insert_block_size_bytes = 2e9, min_insert_block_size_rows = 2e6"
			if err := b.SQL.Exec(ctx, sql+settings); err != nil {
				return err
			}
		}
		from = to
	}
	if err := writeAllUsage(ctx, b, s.services, time.Duration(min(s.days, usageDays))*24*time.Hour, now.Truncate(recommender.SlotLength)); err != nil {
		return err
	}
	return awaitMerges(ctx, b)
}
