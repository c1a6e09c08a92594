-- The label has a column of its own, so that its past can be read without all other labels.
ALTER TABLE {{.Database}}.service_allocations{{.OnCluster}} ADD COLUMN IF NOT EXISTS
releases String MATERIALIZED labels['tidemark.dev/releases'] COMMENT 'The releases that have replicas, from the label tidemark.dev/releases.';

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 23;
