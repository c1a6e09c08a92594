CREATE TABLE IF NOT EXISTS {{.Database}}.service_recommendation_groups{{.OnCluster}}
(
    service              String,
    revision             Int64 CODEC(Delta, ZSTD(1)),
    name                 LowCardinality(String),
    current_replicas     UInt32,
    recommended_replicas UInt32,
    target_replicas      UInt32,
    target_cpu_millis    UInt32,
    target_memory_bytes  UInt64,
    storage_bytes        UInt64,
    written_at           DateTime('UTC') DEFAULT now() CODEC(Delta, ZSTD(1))
)
ENGINE = {{.Replicated}}ReplacingMergeTree PARTITION BY toMonday(written_at) ORDER BY (service, revision, name)
TTL written_at + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024
COMMENT 'The groups of the recommendation with the same service and revision. A target of 0 replicas means that the group is removed.';

CREATE TABLE IF NOT EXISTS {{.Database}}.service_group_advice{{.OnCluster}}
(
    service    String,
    replicas   UInt32,
    message    String,
    arrived_at DateTime64(3, 'UTC') MATERIALIZED now64(3)
)
ENGINE = {{.Replicated}}MergeTree PARTITION BY toMonday(arrived_at) ORDER BY (service, arrived_at)
TTL toDateTime(arrived_at) + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024{{if .Replicated}}, {{template "keep repeated inserts"}}{{end}}
COMMENT 'How many replicas outside recommenders advise beside a service. 0 means none. The newest row of this table and service_advice counts.';

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 6;
