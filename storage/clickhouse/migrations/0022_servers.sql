-- The names differ from those in component_identities, which would be ambiguous in a query that joins the two tables.
-- The rows are then inserted again with their identities. Of two rows with the same time, the later one counts.
ALTER TABLE {{.Database}}.component_reports{{.OnCluster}} ADD COLUMN IF NOT EXISTS component_kind String;

ALTER TABLE {{.Database}}.component_reports{{.OnCluster}} ADD COLUMN IF NOT EXISTS component_public_name String;

INSERT INTO {{.Database}}.component_reports (name, problems, warnings, stopped, reported_at, component_kind, component_public_name)
SELECT name, problems, warnings, stopped, reported_at, kind, public_name
FROM (SELECT name, problems, warnings, stopped, reported_at FROM {{.Database}}.component_reports FINAL WHERE component_kind = '') AS reports
JOIN (SELECT name, kind, public_name FROM {{.Database}}.component_identities FINAL) AS identities USING name;

-- Rows are not replaced, so that their number shows each insert.
CREATE TABLE IF NOT EXISTS {{.Database}}.servers{{.OnCluster}}
(
    id         String COMMENT 'Random, and new at each start.',
    name       String COMMENT 'The host and the address.',
    lease      String COMMENT 'Empty without --leader-elect.',
    active     Bool COMMENT 'The server claims to be the one that scales down.',
    revision   UInt64 COMMENT 'One more than the highest that the writer has seen.',
    written_at DateTime64(3, 'UTC') DEFAULT now64(3)
)
ENGINE = {{.Replicated}}MergeTree ORDER BY (id, revision)
TTL toDateTime(written_at) + INTERVAL 1 DAY
COMMENT 'What the servers on these tables tell each other. The row with the highest revision of an id counts.';

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 22;
