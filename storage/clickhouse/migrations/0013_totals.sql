CREATE TABLE IF NOT EXISTS {{.Database}}.tenant_totals{{.OnCluster}}
(
    tenant                   String,
    hour                     DateTime('UTC') CODEC(Delta, ZSTD(1)),
    requested_cpu_millis     Float64,
    requested_memory_bytes   Float64,
    used_cpu_millis          Float64,
    used_memory_bytes        Float64,
    recommended_cpu_millis   Float64,
    recommended_memory_bytes Float64,
    written_at               DateTime64(3, 'UTC') DEFAULT now64(3)
)
ENGINE = {{.Replicated}}ReplacingMergeTree(written_at) PARTITION BY toMonday(hour) ORDER BY (tenant, hour)
TTL hour + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024
COMMENT 'The sums of all replicas of each tenant, and of the whole fleet under the tenant /. Read it with FINAL.';

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 13;
