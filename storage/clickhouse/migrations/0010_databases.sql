CREATE TABLE IF NOT EXISTS {{.Database}}.service_page_cache{{.OnCluster}}
(
    service String,
    hour    DateTime('UTC') CODEC(Delta, ZSTD(1)),
    bytes   SimpleAggregateFunction(max, UInt64) CODEC(NONE) -- as service_throttling_known.slots, and for its reason
)
ENGINE = {{.Replicated}}AggregatingMergeTree PARTITION BY toMonday(hour) ORDER BY (service, hour)
TTL hour + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024
COMMENT 'The largest page cache of any replica in an hour. Of several rows the highest counts.';

CREATE MATERIALIZED VIEW IF NOT EXISTS {{.Database}}.service_page_cache_view{{.OnCluster}}
TO {{.Database}}.service_page_cache DEFINER = CURRENT_USER SQL SECURITY DEFINER AS
SELECT service, toStartOfHour(slot) AS hour, toUInt64(max(value)) AS bytes
FROM {{.Database}}.prometheus_metrics
WHERE metric_name = 'memory_page_cache_bytes' AND value >= 0 AND value < 1125899906842624 AND slot >= now() - INTERVAL 600 DAY
GROUP BY service, hour;

CREATE TABLE IF NOT EXISTS {{.Database}}.service_trouble{{.OnCluster}}
(
    service     String,
    ts          DateTime64(3, 'UTC'),
    replica     String,
    metric_name LowCardinality(String),
    value       Float64,
    arrived_at  DateTime64(3, 'UTC') DEFAULT now64(3)
)
ENGINE = {{.Replicated}}ReplacingMergeTree PARTITION BY toMonday(arrived_at) ORDER BY (service, ts, replica, metric_name)
TTL toDateTime(arrived_at) + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024
COMMENT 'Crashes, evictions and thrashing, with the values of their samples.';

-- Earlier releases take any row of recommendation_signals with bytes for a refusal, so there these only call for an evaluation.
CREATE MATERIALIZED VIEW IF NOT EXISTS {{.Database}}.trouble_signals_view{{.OnCluster}}
TO {{.Database}}.recommendation_signals DEFINER = CURRENT_USER SQL SECURITY DEFINER AS
SELECT service, ts, replica, metric_name, toUInt64(0) AS memory_bytes, arrived_at
FROM {{.Database}}.service_trouble
WHERE metric_name IN ('memory_pressure_bytes', 'replica_crash');

CREATE MATERIALIZED VIEW IF NOT EXISTS {{.Database}}.service_trouble_view{{.OnCluster}}
TO {{.Database}}.service_trouble DEFINER = CURRENT_USER SQL SECURITY DEFINER AS
SELECT service, least(sample.ts, now64(3)) AS ts, replica, metric_name, value, now64(3) AS arrived_at
FROM {{.Database}}.prometheus_metrics AS sample
WHERE metric_name IN ('memory_pressure_bytes', 'disk_reads_per_cpu_second', 'replica_crash', 'memory_eviction')
    AND value > 0 AND value < 1125899906842624;

CREATE TABLE IF NOT EXISTS {{.Database}}.service_settings{{.OnCluster}}
(
    service       String,
    from_engine   Bool,
    since         DateTime64(3, 'UTC'),
    engine_name   String,
    setting_name  String,
    bytes         UInt64,
    floor_bytes   UInt64,
    limit_bytes   UInt64,
    mode          String,
    read_at_start Bool,
    reported_at   DateTime64(3, 'UTC') DEFAULT now64(3)
)
ENGINE = {{.Replicated}}ReplacingMergeTree(reported_at) ORDER BY (service, from_engine, since)
TTL toDateTime(reported_at) + INTERVAL {{.HistoryDays}} DAY SETTINGS index_granularity = 1024
COMMENT 'How much memory the engine of a service is configured to use. The mode is fixed, follows or empty. Read it with FINAL.';

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 10;
