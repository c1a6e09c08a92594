CREATE TABLE IF NOT EXISTS {{.Database}}.service_throttling_known{{.OnCluster}}
(
    service String,
    period  DateTime('UTC') CODEC(Delta, ZSTD(1)),
    slots   SimpleAggregateFunction(groupBitOr, UInt64)
)
ENGINE = {{.Replicated}}AggregatingMergeTree PARTITION BY toMonday(period) ORDER BY (service, period)
TTL period + INTERVAL {{.HistoryDays}} DAY SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024
COMMENT 'The rows of service_usage whose throttling was measured, so that 0 means none. A period is eight hours, and bit n of slots stands for the slot at period + 600 * n.';

CREATE MATERIALIZED VIEW IF NOT EXISTS {{.Database}}.service_throttling_known_view{{.OnCluster}}
TO {{.Database}}.service_throttling_known AS
{{block "throttling columns" . -}}
SELECT
    service,
    toStartOfInterval(slot, INTERVAL 8 HOUR) AS period,
    groupBitOr(bitShiftLeft(toUInt64(1), intDiv(toUnixTimestamp(slot), 600) % 48)) AS slots
{{- end}}
FROM {{.Database}}.prometheus_metrics
{{block "throttling samples" . -}}
WHERE metric_name = 'cpu_throttled_seconds' AND value >= 0 AND value < 10000 AND slot >= now() - INTERVAL 600 DAY
GROUP BY service, period
{{- end}};

INSERT INTO {{.Database}}.service_throttling_known
{{template "throttling columns"}}
-- These samples predate the view. The limit keeps the migration of a large fleet from timing out.
FROM (SELECT service, slot, metric_name, value FROM {{.Database}}.prometheus_metrics LIMIT 200000000)
{{template "throttling samples"}};

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 3;
