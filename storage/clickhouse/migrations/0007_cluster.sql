-- A table that deduplicates drops an insert that equals a recent one, which would lose the last step of 4, 2, 4 GiB. Replicated
-- tables and those of ClickHouse Cloud do so by default, and others if the server is configured to.
{{range $table := .RepeatedTables -}}
ALTER TABLE {{$.Database}}.{{$table}}{{$.OnCluster}} MODIFY SETTING non_replicated_deduplication_window = 0, {{template "keep repeated inserts"}};

{{end -}}
-- Without a definer, whoever inserts also needs the rights of each view behind the table.
{{range $view := .InsertViews -}}
ALTER TABLE {{$.Database}}.{{$view}}{{$.OnCluster}} MODIFY SQL SECURITY DEFINER DEFINER = CURRENT_USER;

{{end -}}
-- The other views miss samples that become visible minutes after they arrived, such as a part that a replica fetches late. Each
-- hour, this one computes the slots of the last two again that have more samples than their usage was made of.
CREATE MATERIALIZED VIEW IF NOT EXISTS {{.Database}}.missed_usage_view{{.OnCluster}}
REFRESH EVERY 1 HOUR OFFSET 5 MINUTE APPEND TO {{.Database}}.service_usage AS
{{template "usage of samples" .}}
        AND slot >= now() - INTERVAL 2 HOUR
        AND (slot, service) IN
        (
            SELECT slot, service
            FROM {{.Database}}.prometheus_metrics
            WHERE slot BETWEEN now() - INTERVAL 2 HOUR AND now() - INTERVAL 10 MINUTE
                AND metric_name IN ('cpu_usage_cores', 'cpu_throttled_seconds', 'memory_resident_bytes', 'memory_query_peak_bytes')
            GROUP BY slot, service
            HAVING (slot, service, toUInt32(count())) NOT IN (SELECT slot, service, samples FROM {{.Database}}.service_usage WHERE slot >= now() - INTERVAL 2 HOUR)
        )
    GROUP BY service, slot, replica
)
GROUP BY service, slot
SETTINGS max_bytes_before_external_group_by = 1000000000;

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 7;
