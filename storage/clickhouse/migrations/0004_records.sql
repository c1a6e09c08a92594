CREATE TABLE IF NOT EXISTS {{.Database}}.service_recommendation_records{{.OnCluster}}
(
    service    String,
    revision   Int64 CODEC(Delta, ZSTD(1)),
    written_at DateTime('UTC') CODEC(Delta, ZSTD(1)),
    record     String CODEC(ZSTD(1))
)
ENGINE = {{.Replicated}}MergeTree PARTITION BY toDate(written_at) ORDER BY (service, revision)
TTL written_at + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 256,
    max_bytes_to_merge_at_max_space_in_pool = 8000000, min_age_to_force_merge_seconds = 21600, min_age_to_force_merge_on_partition_only = 1
COMMENT 'The first 8 KiB of each encoded recommendation, for the messages of its reasons. Each report of an agent adds a row. Read it with GetHistory.';

CREATE MATERIALIZED VIEW IF NOT EXISTS {{.Database}}.service_recommendation_records_view{{.OnCluster}}
TO {{.Database}}.service_recommendation_records AS
SELECT service, revision, written_at, substring(record, 1, 8192) AS record
FROM {{.Database}}.service_recommendations
WHERE state != 'DELETED';

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 4;
