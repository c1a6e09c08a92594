CREATE TABLE IF NOT EXISTS {{.Database}}.component_identities{{.OnCluster}}
(
    name        String,
    kind        String,
    public_name String,
    reported_at DateTime64(6, 'UTC')
)
ENGINE = {{.Replicated}}ReplacingMergeTree(reported_at) ORDER BY name
TTL toDateTime(reported_at) + INTERVAL 1 DAY
COMMENT 'The kind and the public name of the component in component_reports with the same name. Read it with FINAL.';

CREATE TABLE IF NOT EXISTS {{.Database}}.service_conflicts{{.OnCluster}}
(
    service     String,
    conflict    String,
    reporter    String,
    reported_at DateTime64(3, 'UTC')
)
ENGINE = {{.Replicated}}ReplacingMergeTree(reported_at) ORDER BY (service, conflict)
COMMENT 'Who has found the conflict in service_allocation_details with the same service and text, if it is between two sources. Read it with FINAL.';

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 9;
