CREATE TABLE IF NOT EXISTS {{.Database}}.signal_discards{{.OnCluster}}
(
    service    String,
    start_time DateTime64(3, 'UTC'),
    end_time   DateTime64(3, 'UTC'),
    arrived_at DateTime64(3, 'UTC') MATERIALIZED now64(3)
)
ENGINE = {{.Replicated}}ReplacingMergeTree ORDER BY (service, end_time, start_time)
SETTINGS index_granularity = 1024, {{template "sync to disk"}}
COMMENT 'Periods whose signals do not count for a service. The signals stay, so that a source cannot report them anew.';

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 12;
