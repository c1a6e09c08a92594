CREATE TABLE IF NOT EXISTS {{.Database}}.signal_discard_details{{.OnCluster}}
(
    service      String,
    start_time   DateTime64(3, 'UTC'),
    end_time     DateTime64(3, 'UTC'),
    with_usage   Bool,
    discarded_at DateTime64(3, 'UTC') DEFAULT now64(3)
)
ENGINE = {{.Replicated}}ReplacingMergeTree(discarded_at) ORDER BY (service, end_time, start_time, with_usage)
SETTINGS index_granularity = 1024, {{template "sync to disk"}}
COMMENT 'Extends the row of signal_discards with the same service and period to settings, page cache and advice, and optionally to usage. Write this row first.';

CREATE TABLE IF NOT EXISTS {{.Database}}.service_setting_reports{{.OnCluster}}
(
    service       String,
    from_engine   Bool,
    since         DateTime64(3, 'UTC'),
    engine_name   String,
    setting_name  String,
    bytes         UInt64,
    floor_bytes   UInt64,
    limit_bytes   UInt64,
    mode          String,
    read_at_start Bool,
    reported_at   DateTime64(3, 'UTC')
)
ENGINE = {{.Replicated}}ReplacingMergeTree ORDER BY (service, from_engine, since, reported_at)
TTL toDateTime(reported_at) + INTERVAL {{.HistoryDays}} DAY SETTINGS index_granularity = 1024, {{template "sync to disk"}}
COMMENT 'Every row of service_settings, also after a later report has replaced it there. It counts again if that report is discarded.';

CREATE MATERIALIZED VIEW IF NOT EXISTS {{.Database}}.service_setting_reports_view{{.OnCluster}}
TO {{.Database}}.service_setting_reports DEFINER = CURRENT_USER SQL SECURITY DEFINER AS
SELECT * FROM {{.Database}}.service_settings;

INSERT INTO {{.Database}}.service_setting_reports
SELECT * FROM {{.Database}}.service_settings;

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 15;
