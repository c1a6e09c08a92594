CREATE TABLE IF NOT EXISTS {{.Database}}.service_overrides{{.OnCluster}}
(
    id                 String,
    kind               LowCardinality(String) COMMENT 'hold, pin or undo',
    service            String COMMENT 'Empty for the hold of a pattern.',
    pattern            String,
    tenants            Array(String) COMMENT 'The hold of a pattern applies only to these. Empty for all.',
    cpu_millis         UInt32,
    memory_bytes       UInt64,
    replicas           UInt32,
    cpu_limit_millis   UInt32,
    memory_limit_bytes UInt64,
    at_least           Bool,
    forced             Bool,
    start_time         DateTime64(3, 'UTC'),
    end_time           Nullable(DateTime64(3, 'UTC')),
    created_at         DateTime64(3, 'UTC') DEFAULT now64(3),
    author             String,
    token              String,
    reason             String,
    released_at        Nullable(DateTime64(3, 'UTC')),
    release_author     String,
    release_token      String,
    release_reason     String,
    is_released        UInt8 MATERIALIZED released_at IS NOT NULL,
    arrived_at         DateTime64(3, 'UTC') MATERIALIZED now64(3)
)
ENGINE = {{.Replicated}}ReplacingMergeTree(is_released) ORDER BY id
SETTINGS index_granularity = 1024, {{template "sync to disk"}}
COMMENT 'The holds and pins of people. A release repeats the row with released_at.';

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 19;
