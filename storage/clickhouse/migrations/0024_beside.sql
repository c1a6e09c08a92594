-- Both tables have the same columns in the same order, since they are read with SELECT * in a UNION.
ALTER TABLE {{.Database}}.service_setting_reports{{.OnCluster}}
ADD COLUMN IF NOT EXISTS beside_bytes UInt64, ADD COLUMN IF NOT EXISTS heap Bool, ADD COLUMN IF NOT EXISTS base_bytes UInt64;

ALTER TABLE {{.Database}}.service_settings{{.OnCluster}}
ADD COLUMN IF NOT EXISTS beside_bytes UInt64 COMMENT 'The most memory that a replica has used outside the setting.',
ADD COLUMN IF NOT EXISTS heap Bool COMMENT 'The setting bounds a heap with garbage collection, and no cache.',
ADD COLUMN IF NOT EXISTS base_bytes UInt64 COMMENT 'The part of floor_bytes that would stay the same with a smaller setting.';

-- A view keeps the columns that its query had when it was stored.
ALTER TABLE {{.Database}}.service_setting_reports_view{{.OnCluster}} MODIFY QUERY
SELECT * FROM {{.Database}}.service_settings;

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 24;
