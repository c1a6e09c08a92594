CREATE TABLE IF NOT EXISTS {{.Database}}.schema_migrations{{.OnCluster}}
(
    version    UInt32,
    applied_at DateTime('UTC') DEFAULT now()
)
ENGINE = {{.Replicated}}ReplacingMergeTree ORDER BY version
COMMENT 'The migrations that have completed. Without a row, the tables have version 1.';

CREATE TABLE IF NOT EXISTS {{.Database}}.service_allocation_details{{.OnCluster}}
(
    service            String,
    updated_at         DateTime64(3, 'UTC'),
    cpu_millis         UInt32,
    memory_bytes       UInt64,
    limits_known       Bool,
    cpu_limit_millis   UInt32,
    memory_limit_bytes UInt64,
    cluster            String,
    namespace          String,
    kind               String,
    name               String,
    container          String,
    uid                String,
    origin             String,
    source             String,
    conflict           String,
    arrived_at         DateTime64(3, 'UTC') MATERIALIZED now64(3)
)
ENGINE = {{.Replicated}}MergeTree PARTITION BY toYear(arrived_at) ORDER BY (service, updated_at, arrived_at)
SETTINGS index_granularity = 1024{{if .Replicated}}, {{template "keep repeated inserts"}}{{end}}
COMMENT 'Limits and workload for the row of service_allocations with the same service, updated_at and requests. Write this row first. A limit of 0 means none.';

CREATE TABLE IF NOT EXISTS {{.Database}}.service_recommendation_limits{{.OnCluster}}
(
    service                    String,
    revision                   Int64 CODEC(Delta, ZSTD(1)),
    current_cpu_limit_millis   Nullable(UInt32),
    current_memory_limit_bytes Nullable(UInt64),
    target_cpu_limit_millis    Nullable(UInt32),
    target_memory_limit_bytes  Nullable(UInt64),
    written_at                 DateTime('UTC') DEFAULT now() CODEC(Delta, ZSTD(1))
)
ENGINE = {{.Replicated}}ReplacingMergeTree PARTITION BY toDate(written_at) ORDER BY (service, revision)
TTL written_at + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024,
    max_bytes_to_merge_at_max_space_in_pool = 300000, min_age_to_force_merge_seconds = 21600, min_age_to_force_merge_on_partition_only = 1
COMMENT 'The limits of the recommendation with the same service and revision. 0 means no limit. NULL or no row means unknown.';

CREATE TABLE IF NOT EXISTS {{.Database}}.component_reports{{.OnCluster}}
(
    name        String,
    problems    Array(String),
    warnings    Array(String),
    stopped     Bool,
    reported_at DateTime64(6, 'UTC')
)
ENGINE = {{.Replicated}}ReplacingMergeTree(reported_at) ORDER BY name
TTL toDateTime(reported_at) + INTERVAL 1 DAY
COMMENT 'The latest report of each source and agent. Read it with FINAL.';

{{define "keep repeated inserts"}}replicated_deduplication_window = 0, replicated_deduplication_window_for_async_inserts = 0{{end -}}
{{if .Replicated -}}
-- Replicated tables drop an insert that equals a recent one, which would lose the last step of 4, 2, 4 GiB.
ALTER TABLE {{.Database}}.service_allocations{{.OnCluster}} MODIFY SETTING {{template "keep repeated inserts"}};

ALTER TABLE {{.Database}}.service_advice{{.OnCluster}} MODIFY SETTING {{template "keep repeated inserts"}};

{{end -}}
{{block "signals view" . -}}
-- Every OOM kill is a signal of its own. Other samples of one insert give one signal per replica and minute.
ALTER TABLE {{.Database}}.recommendation_signals_view{{.OnCluster}} MODIFY QUERY
SELECT
    service,
    max(least(sample.ts, now64(3))) AS ts,
    replica,
    metric_name,
    max(toUInt64(if(metric_name IN ('memory_kill_bytes', 'memory_refusal_bytes', 'memory_near_limit_bytes'), value, 0))) AS memory_bytes,
    now64(3) AS arrived_at
FROM {{.Database}}.prometheus_metrics AS sample
-- The first condition keeps the form of version 1, in which every release looks for the custom signals.
WHERE (metric_name IN ({{.SignalKinds}}) AND value > 0 AND value < 1125899906842624)
    OR (metric_name IN ('memory_near_limit_bytes', 'memory_eviction') AND value > 0 AND value < 1125899906842624)
GROUP BY service, replica, metric_name, toStartOfMinute(sample.ts),
    if(metric_name = 'memory_kill_bytes', toUnixTimestamp64Milli(sample.ts), 0),
    if(metric_name = 'memory_near_limit_bytes', value, 0)
{{- end}};

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 2;
