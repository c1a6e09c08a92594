CREATE DATABASE IF NOT EXISTS {{.Database}}{{.OnCluster}};

CREATE TABLE IF NOT EXISTS {{.Database}}.prometheus_metrics{{.OnCluster}}
(
    service     String,
    replica     LowCardinality(String),
    metric_name LowCardinality(String),
    ts          DateTime64(3, 'UTC') CODEC(Delta, ZSTD(1)),
    value       Float64 CODEC(Gorilla, ZSTD(1)),
    arrived_at  DateTime('UTC') MATERIALIZED nowInBlock() CODEC(Delta, ZSTD(1)),
    slot        DateTime('UTC') MATERIALIZED toStartOfTenMinutes(greatest(least(ts, arrived_at), toDateTime(0, 'UTC'))) CODEC(Delta, ZSTD(1)),
    INDEX arrived_at arrived_at TYPE minmax
)
ENGINE = {{.Replicated}}MergeTree PARTITION BY toDate(arrived_at) ORDER BY (slot, service, metric_name, replica, ts)
TTL arrived_at + INTERVAL {{.SampleDays}} DAY SETTINGS ttl_only_drop_parts = 1
COMMENT 'Measurements of replicas: write yours here. A time in the future counts as that of the arrival.';

CREATE TABLE IF NOT EXISTS {{.Database}}.service_usage{{.OnCluster}}
(
    service               String,
    slot                  DateTime('UTC') CODEC(Delta, ZSTD(1)),
    cpu_replicas          UInt16 CODEC(T64, ZSTD(1)),
    cpu_millis            UInt32 CODEC(T64, ZSTD(1)),
    cpu_total_millis      UInt64 CODEC(T64, ZSTD(1)),
    cpu_throttled_seconds UInt16 CODEC(T64, ZSTD(1)),
    memory_replicas       UInt16 CODEC(T64, ZSTD(1)),
    memory_bytes          UInt64 CODEC(T64, ZSTD(1)),
    bad_samples           UInt16 CODEC(T64, ZSTD(1)),
    samples               UInt32 CODEC(T64, ZSTD(1))
)
ENGINE = {{.Replicated}}ReplacingMergeTree(samples) PARTITION BY toMonday(slot) ORDER BY (service, slot)
-- A week that is over becomes one part, which is read twice as fast as ten.
TTL slot + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024,
    min_age_to_force_merge_seconds = 21600, min_age_to_force_merge_on_partition_only = 1
COMMENT 'What a service used in ten minutes: CPU and memory of the busiest replica. Of several rows the one with most samples counts.';

{{range $view, $late := .UsageViews -}}
-- Each minute the engine computes the whole slots of those services that got samples since it last succeeded. Samples that
-- come more than an hour late have a view of their own: however many somebody writes, the present does not wait for them.
CREATE MATERIALIZED VIEW IF NOT EXISTS {{$.Database}}.{{$view}}{{$.OnCluster}}
REFRESH EVERY 1 MINUTE APPEND TO {{$.Database}}.service_usage AS
{{block "usage of samples" $ -}}
SELECT
    service,
    slot,
    toUInt16(least(countIf(minutes > 0), 65535)) AS cpu_replicas,
    -- A replica that was there for less than half the time of the others does not count: it was starting or stopping.
    toUInt32(arrayMax((m, c) -> if(2 * m >= arrayMax(groupArray(minutes)), c, 0), groupArray(minutes), groupArray(cpu))) AS cpu_millis,
    toUInt64(sum(cpu)) AS cpu_total_millis,
    toUInt16(least(max(throttled), 65535)) AS cpu_throttled_seconds,
    toUInt16(least(countIf(memory >= 1), 65535)) AS memory_replicas,
    toUInt64(max(memory)) AS memory_bytes,
    toUInt16(least(sum(bad), 65535)) AS bad_samples,
    toUInt32(sum(total)) AS samples
FROM
(
    WITH
        value >= 0 AND value < if(startsWith(metric_name, 'cpu'), 10000, 1125899906842624) AS good, -- NaN is not
        -- Of two series of one replica the larger one counts.
        maxMapIf([toMinute(least(ts, arrived_at))], [if(good, value, 0)], good AND metric_name = 'cpu_usage_cores').2 AS cores_by_minute,
        maxMapIf([ts], [if(good, value, 0)], good AND metric_name = 'cpu_throttled_seconds').2 AS throttled_by_sample
    SELECT
        service,
        slot,
        replica,
        length(cores_by_minute) AS minutes,
        if(minutes = 0, 0, ceil(1000 * arrayReduce('quantileExact', cores_by_minute))) AS cpu, -- the median
        arraySum(throttled_by_sample) AS throttled,
        maxIf(value, good AND metric_name IN ('memory_resident_bytes', 'memory_query_peak_bytes')) AS memory,
        countIf(NOT good) AS bad,
        count() AS total
    FROM {{$.Database}}.prometheus_metrics
    WHERE metric_name IN ('cpu_usage_cores', 'cpu_throttled_seconds', 'memory_resident_bytes', 'memory_query_peak_bytes')
{{- end}}
        AND (slot, service) IN
        (
            SELECT slot, service
            FROM {{$.Database}}.prometheus_metrics
            WHERE arrived_at {{if $late}}>={{else}}<{{end}} slot + INTERVAL 1 HOUR
                AND slot >= now() - INTERVAL 600 DAY -- an insert may fill 100 weeks
                AND arrived_at >=
                (
                    -- A server that has just started does not know when it last succeeded. Slow inserts are seen a little late.
                    SELECT greatest(coalesce(max(last_success_time), {{if $late}}now() - INTERVAL 1 DAY{{else}}(SELECT max(slot) FROM {{$.Database}}.service_usage){{end}}), toDateTime(120)) - 120
                    FROM system.view_refreshes
                    WHERE database = {{$.DatabaseText}} AND view = '{{$view}}'
                )
            GROUP BY slot, service
        )
    GROUP BY service, slot, replica
)
GROUP BY service, slot
SETTINGS max_bytes_before_external_group_by = 1000000000;

{{end -}}
CREATE TABLE IF NOT EXISTS {{.Database}}.recommendation_signals{{.OnCluster}}
(
    service      String,
    ts           DateTime64(3, 'UTC'),
    replica      LowCardinality(String),
    metric_name  LowCardinality(String),
    memory_bytes UInt64,
    arrived_at   DateTime64(3, 'UTC') DEFAULT now64(3)
)
ENGINE = {{.Replicated}}ReplacingMergeTree PARTITION BY toMonday(arrived_at) ORDER BY (service, ts, replica, metric_name)
TTL toDateTime(arrived_at) + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024
COMMENT 'Samples that call for an evaluation at once: kills and refusals for lack of memory, with what the replica had.';

-- Of thousands of requests that a replica refuses in a minute, each insert gives one signal.
CREATE MATERIALIZED VIEW IF NOT EXISTS {{.Database}}.recommendation_signals_view{{.OnCluster}}
TO {{.Database}}.recommendation_signals AS
SELECT
    service,
    max(least(sample.ts, now64(3))) AS ts,
    replica,
    metric_name,
    max(toUInt64(if(metric_name IN ('memory_kill_bytes', 'memory_refusal_bytes'), value, 0))) AS memory_bytes,
    now64(3) AS arrived_at
FROM {{.Database}}.prometheus_metrics AS sample
WHERE metric_name IN ({{.SignalKinds}}) AND value > 0 AND value < 1125899906842624
GROUP BY service, replica, metric_name, toStartOfMinute(sample.ts);

CREATE TABLE IF NOT EXISTS {{.Database}}.service_allocations{{.OnCluster}}
(
    service      String,
    cpu_millis   UInt32,
    memory_bytes UInt64,
    replicas     UInt32,
    labels       Map(String, String),
    updated_at   DateTime64(3, 'UTC') DEFAULT now64(3),
    since        DateTime64(3, 'UTC') MATERIALIZED if(updated_at BETWEEN '2000-01-01' AND now64(3), updated_at, now64(3)), -- clocks are wrong
    arrived_at   DateTime64(3, 'UTC') MATERIALIZED now64(3)
)
ENGINE = {{.Replicated}}MergeTree PARTITION BY toYear(arrived_at) ORDER BY (service, since, arrived_at) SETTINGS index_granularity = 1024
COMMENT 'The sizes of services: write a row when a service gets one. CPU and memory are those of each replica. No replicas: the service is gone.';

CREATE TABLE IF NOT EXISTS {{.Database}}.service_recommendations{{.OnCluster}}
(
    service                  String,
    revision                 Int64,
    state                    LowCardinality(String),
    reasons                  Array(LowCardinality(String)),
    policy                   LowCardinality(String),
    current_cpu_millis       UInt32,
    current_memory_bytes     UInt64,
    current_replicas         UInt32,
    need_cpu_millis          UInt32,
    need_memory_bytes        UInt64,
    need_replicas            UInt32,
    recommended_cpu_millis   UInt32,
    recommended_memory_bytes UInt64,
    recommended_replicas     UInt32,
    target_cpu_millis        UInt32,
    target_memory_bytes      UInt64,
    target_replicas          UInt32,
    written_at               DateTime('UTC') DEFAULT now(),
    record                   String
)
ENGINE = {{.Replicated}}ReplacingMergeTree(revision) ORDER BY service SETTINGS index_granularity = 1024
COMMENT 'The latest recommendation of each service. The server reads it when it starts. Read it with FINAL.';

CREATE TABLE IF NOT EXISTS {{.Database}}.service_recommendation_history{{.OnCluster}}
(
    service                  String,
    revision                 Int64 CODEC(Delta, ZSTD(1)),
    state                    LowCardinality(String),
    reasons                  Array(LowCardinality(String)),
    policy                   LowCardinality(String),
    current_cpu_millis       UInt32,
    current_memory_bytes     UInt64,
    current_replicas         UInt32,
    need_cpu_millis          UInt32,
    need_memory_bytes        UInt64,
    need_replicas            UInt32,
    recommended_cpu_millis   UInt32,
    recommended_memory_bytes UInt64,
    recommended_replicas     UInt32,
    target_cpu_millis        UInt32,
    target_memory_bytes      UInt64,
    target_replicas          UInt32,
    written_at               DateTime('UTC') CODEC(Delta, ZSTD(1))
)
ENGINE = {{.Replicated}}ReplacingMergeTree PARTITION BY toDate(written_at) ORDER BY (service, revision)
-- Each insert would else have the whole day merged again. A day that is over becomes one part.
TTL written_at + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024,
    max_bytes_to_merge_at_max_space_in_pool = 300000, min_age_to_force_merge_seconds = 21600, min_age_to_force_merge_on_partition_only = 1
COMMENT 'Every recommendation that there was.';

CREATE MATERIALIZED VIEW IF NOT EXISTS {{.Database}}.service_recommendation_history_view{{.OnCluster}}
TO {{.Database}}.service_recommendation_history AS
SELECT * EXCEPT record FROM {{.Database}}.service_recommendations;

CREATE TABLE IF NOT EXISTS {{.Database}}.service_advice{{.OnCluster}}
(
    service      String,
    cpu_millis   UInt32,
    memory_bytes UInt64,
    replicas     UInt32,
    message      String,
    arrived_at   DateTime64(3, 'UTC') MATERIALIZED now64(3)
)
ENGINE = {{.Replicated}}MergeTree PARTITION BY toMonday(arrived_at) ORDER BY (service, arrived_at)
TTL toDateTime(arrived_at) + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024
COMMENT 'What outside recommenders say. Amounts of 0 say nothing.';

CREATE TABLE IF NOT EXISTS {{.Database}}.service_runs{{.OnCluster}}
(
    schedule    String,
    slot        DateTime64(3, 'UTC'),
    state       String,
    message     String,
    timing      String,
    source      String,
    slots       UInt32,
    last_slot   DateTime64(3, 'UTC'),
    next_slot   DateTime64(3, 'UTC'),
    started_at  DateTime64(3, 'UTC'),
    deadline    DateTime64(3, 'UTC'),
    completions UInt32,
    succeeded   UInt32,
    failed      UInt32,
    reported_at DateTime64(3, 'UTC'),
    revision    UInt32
)
ENGINE = {{.Replicated}}ReplacingMergeTree(revision) PARTITION BY toYear(slot) ORDER BY (schedule, slot)
TTL toDateTime(slot) + INTERVAL 365 DAY SETTINGS index_granularity = 1024
COMMENT 'What became of each time at which a schedule was due. Several that were skipped or missed in a row are one row. A run is lost if it is RUNNING, but was not reported for a minute. Read it with FINAL.';
