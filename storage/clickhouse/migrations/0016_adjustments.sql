CREATE TABLE IF NOT EXISTS {{.Database}}.service_recommendation_adjustments{{.OnCluster}}
(
    service         String,
    revision        Int64 CODEC(Delta, ZSTD(1)),
    resource        LowCardinality(String),
    cause           LowCardinality(String),
    urgent          Bool,
    is_temporary    Bool,
    current_request UInt64,
    target_request  UInt64,
    current_limit   UInt64,
    target_limit    UInt64,
    written_at      DateTime('UTC') DEFAULT now() CODEC(Delta, ZSTD(1))
)
ENGINE = {{.Replicated}}ReplacingMergeTree PARTITION BY toMonday(written_at) ORDER BY (resource, service, revision)
TTL written_at + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024, {{template "sync to disk"}}
COMMENT 'Why the recommendation with the same service and revision changes a resource. Amounts are in millicores, bytes or replicas. A limit of 0 is none or unknown.';

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 16;
