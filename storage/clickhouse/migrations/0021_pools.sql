CREATE TABLE IF NOT EXISTS {{.Database}}.node_reports{{.OnCluster}}
(
    cluster     String,
    source      String,
    reported_at DateTime64(3, 'UTC'),
    report      String COMMENT 'An encoded WriteNodesRequest.' CODEC(ZSTD(1))
)
ENGINE = {{.Replicated}}ReplacingMergeTree(reported_at) ORDER BY (cluster, source)
TTL toDateTime(reported_at) + INTERVAL 7 DAY SETTINGS index_granularity = 1
COMMENT 'The nodes and pods that each source has last seen in each cluster. Read it with FINAL.';

CREATE TABLE IF NOT EXISTS {{.Database}}.node_pools{{.OnCluster}}
(
    cluster                String,
    source                 String,
    hour                   DateTime('UTC') CODEC(Delta, ZSTD(1)),
    pool                   String,
    nodes                  Int64,
    capacity_cpu_millis    Int64,
    capacity_memory_bytes  Int64,
    requested_cpu_millis   Int64,
    requested_memory_bytes Int64,
    own_monthly_cost       Float64 COMMENT 'As from OpenCost. If it is 0, the prices of the server apply to the capacity.',
    reported_at            DateTime64(3, 'UTC')
)
ENGINE = {{.Replicated}}ReplacingMergeTree(reported_at) PARTITION BY toMonday(hour) ORDER BY (cluster, source, hour, pool)
TTL hour + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024
COMMENT 'Each node pool as a source has last seen it in each hour. Read it with FINAL, and for one source of a cluster.';

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 21;
