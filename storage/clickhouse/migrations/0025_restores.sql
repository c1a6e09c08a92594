CREATE TABLE IF NOT EXISTS {{.Database}}.restores{{.OnCluster}}
(
    table_uuid  String COMMENT 'The UUID of service_allocations, which RESTORE changes and ALTER keeps.',
    restored_at DateTime('UTC') COMMENT 'When the table with that UUID was created or restored, or 0 if that was before all its rows.'
)
ENGINE = {{.Replicated}}MergeTree ORDER BY table_uuid
COMMENT 'When the tables were created or restored. The earliest time of a UUID counts.';

INSERT INTO {{.Database}}.restores (table_uuid, restored_at)
WITH (SELECT min(applied_at) FROM {{.Database}}.schema_migrations) AS first_migrated_at,
    (SELECT count() > 0 AND max(written_at) <= first_migrated_at FROM {{.Database}}.service_recommendations) AS is_from_format_1
-- Earlier formats have no record of a restore, so their oldest definition dates it. That does not hold for tables whose recommendations
-- are all from format 1, because the migrations since then have rewritten every definition.
SELECT toString(anyIf(uuid, name = 'service_allocations')), if(is_from_format_1, toDateTime(0), min(metadata_modification_time))
FROM system.tables WHERE database = {{.DatabaseText}};

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 25;
