ALTER TABLE {{.Database}}.service_recommendation_adjustments{{.OnCluster}} ADD COLUMN IF NOT EXISTS lasting_current_request UInt64;

ALTER TABLE {{.Database}}.service_recommendation_adjustments{{.OnCluster}} ADD COLUMN IF NOT EXISTS lasting_recommended_request UInt64;

ALTER TABLE {{.Database}}.service_recommendation_adjustments{{.OnCluster}} ADD COLUMN IF NOT EXISTS lasting_target_request UInt64;

ALTER TABLE {{.Database}}.service_recommendation_adjustments{{.OnCluster}} ADD COLUMN IF NOT EXISTS lasting_target_limit UInt64;

{{/* The lists come from model.Metrics, so the migration for a further kind of trouble only repeats this block. */ -}}
{{block "trouble views" . -}}
-- Readers take any signal with bytes for a refusal, so these have none. Evictions come through recommendation_signals_view.
ALTER TABLE {{.Database}}.trouble_signals_view{{.OnCluster}} MODIFY QUERY
SELECT service, ts, replica, metric_name, toUInt64(0) AS memory_bytes, arrived_at
FROM {{.Database}}.service_trouble
WHERE metric_name IN ({{.TroubleSignals}}) AND metric_name != 'memory_eviction';

ALTER TABLE {{.Database}}.service_trouble_view{{.OnCluster}} MODIFY QUERY
SELECT service, least(sample.ts, now64(3)) AS ts, replica, metric_name, value, now64(3) AS arrived_at
FROM {{.Database}}.prometheus_metrics AS sample
WHERE metric_name IN ({{.TroubleKinds}}, 'disk_reads_per_cpu_second')
    AND value > 0 AND value < if(startsWith(metric_name, 'cpu'), 10000, 1125899906842624)
{{- end}};

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 17;
