-- These tables keep their rows for ever. The projections tell how many a service has and which is the newest, without reading them.
-- By default, a table with a projection refuses DELETE.
{{range $table := .SizeTables -}}
ALTER TABLE {{$.Database}}.{{$table}}{{$.OnCluster}} MODIFY SETTING lightweight_mutation_projection_mode = 'rebuild';

{{end -}}

ALTER TABLE {{.Database}}.service_allocations{{.OnCluster}} ADD PROJECTION IF NOT EXISTS weeks
(
    SELECT service, toMonday(since), count(), min(since), max(since),
        sum(toUInt64(toUnixTimestamp64Milli(arrived_at)) + cpu_millis + memory_bytes + replicas),
        max(cpu_millis), max(replicas), max(memory_bytes), minIf(memory_bytes, memory_bytes > 0)
    GROUP BY service, toMonday(since)
);

ALTER TABLE {{.Database}}.service_allocation_details{{.OnCluster}} ADD PROJECTION IF NOT EXISTS weeks
(
    SELECT service, toMonday(updated_at), min(updated_at), max(updated_at), maxIf(updated_at, origin = 'owner')
    GROUP BY service, toMonday(updated_at)
);

-- A server starts from these, which have one row for each service in each part.
ALTER TABLE {{.Database}}.service_allocations{{.OnCluster}} ADD PROJECTION IF NOT EXISTS newest
(
    SELECT service, max((since, arrived_at, updated_at, cpu_millis, memory_bytes, replicas, labels)) GROUP BY service
);

ALTER TABLE {{.Database}}.service_allocation_details{{.OnCluster}} ADD PROJECTION IF NOT EXISTS newest
(
    SELECT service, max((updated_at, arrived_at, cpu_millis, memory_bytes, limits_known, cpu_limit_millis, memory_limit_bytes, asleep, origin,
        cluster, namespace, kind, name, container, uid, source, conflict))
    GROUP BY service
);

-- This goes on in the background. Meanwhile, queries read the rows.
{{range $table := .SizeTables -}}
ALTER TABLE {{$.Database}}.{{$table}}{{$.OnCluster}} MATERIALIZE PROJECTION weeks, MATERIALIZE PROJECTION newest SETTINGS mutations_sync = 0;

{{end -}}

-- ClickHouse cannot refresh a view with a UNION after RESTORE or ATTACH. So this view computes only the newest slots, and the next
-- one all that are older.
ALTER TABLE {{.Database}}.service_usage_view{{.OnCluster}} MODIFY QUERY
{{template "cheaper usage of samples" .}}
        AND slot >= now() - INTERVAL 600 DAY -- an insert may fill 100 weeks
        AND slot >=
        (
            -- A server that has just started does not know when it last succeeded. Slow inserts are seen a little late.
            SELECT toStartOfTenMinutes(assumeNotNull(
                greatest(coalesce(max(last_success_time), least((SELECT max(slot) FROM {{.Database}}.service_usage), now())), toDateTime(120)) - 120))
            FROM system.view_refreshes
            WHERE database = {{.DatabaseText}} AND view = 'service_usage_view'
        )
    GROUP BY service, slot, replica
)
GROUP BY service, slot
SETTINGS max_bytes_before_external_group_by = 1000000000, short_circuit_function_evaluation = 'disable';

ALTER TABLE {{.Database}}.service_usage_late_view{{.OnCluster}} MODIFY QUERY
{{template "cheaper usage of samples" .}}
        AND (slot, service) IN
        (
            WITH
            (
                SELECT max(last_success_time) FROM system.view_refreshes WHERE database = {{.DatabaseText}} AND view = 'service_usage_late_view'
            ) AS succeeded
            SELECT slot, service
            FROM {{.Database}}.prometheus_metrics
            WHERE arrived_at >= slot + INTERVAL 11 MINUTE
                AND slot BETWEEN now() - INTERVAL 600 DAY AND now() - INTERVAL 11 MINUTE -- lets the index skip the present
                AND arrived_at >= assumeNotNull(coalesce(succeeded, now() - INTERVAL 1 DAY)) - 120
                -- After a start, it does not compute a whole day again for a source that is always a few minutes late.
                AND (arrived_at >= slot + INTERVAL 1 HOUR OR succeeded IS NOT NULL
                    OR arrived_at >= (SELECT max(slot) FROM {{.Database}}.service_usage) - INTERVAL 1 HOUR)
            GROUP BY slot, service
        )
    GROUP BY service, slot, replica
)
GROUP BY service, slot
SETTINGS max_bytes_before_external_group_by = 1000000000;

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 20;
