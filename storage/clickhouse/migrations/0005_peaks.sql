ALTER TABLE {{.Database}}.service_allocation_details{{.OnCluster}} ADD COLUMN IF NOT EXISTS
asleep Bool COMMENT 'The service has 0 replicas but still exists.';

CREATE TABLE IF NOT EXISTS {{.Database}}.service_cpu_peaks{{.OnCluster}}
(
    service    String,
    slot       DateTime('UTC') CODEC(Delta, ZSTD(1)),
    cpu_millis SimpleAggregateFunction(max, UInt32) CODEC(ZSTD(1)),
    starting   SimpleAggregateFunction(max, Bool)
)
ENGINE = {{.Replicated}}AggregatingMergeTree PARTITION BY toMonday(slot) ORDER BY (service, slot)
TTL slot + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024,
    min_age_to_force_merge_seconds = 21600, min_age_to_force_merge_on_partition_only = 1
COMMENT 'The highest CPU sample of any replica in ten minutes, and whether one was starting. Of several rows the highest counts.';

CREATE MATERIALIZED VIEW IF NOT EXISTS {{.Database}}.service_cpu_peaks_view{{.OnCluster}}
TO {{.Database}}.service_cpu_peaks AS
{{block "peak columns" . -}}
SELECT
    service,
    slot,
    toUInt32(ceil(1000 * maxIf(value, metric_name = 'cpu_usage_cores'))) AS cpu_millis,
    toBool(max(metric_name = 'replica_starting')) AS starting
{{- end}}
FROM {{.Database}}.prometheus_metrics
{{block "peak samples" . -}}
WHERE metric_name IN ('cpu_usage_cores', 'replica_starting') AND value > 0 AND value < 10000 AND slot >= now() - INTERVAL 600 DAY
GROUP BY service, slot
{{- end}};

INSERT INTO {{.Database}}.service_cpu_peaks
{{template "peak columns"}}
-- These samples predate the view. The limit keeps the migration of a large fleet from timing out.
FROM (SELECT service, slot, metric_name, value FROM {{.Database}}.prometheus_metrics LIMIT 200000000)
{{template "peak samples"}};

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 5;
