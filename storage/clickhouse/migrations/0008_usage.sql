{{define "cheaper usage of samples" -}}
SELECT
    service,
    slot,
    toUInt16(least(countIf(minutes > 0), 65535)) AS cpu_replicas,
    -- A replica that was there for less than half the time of the others does not count: it was starting or stopping.
    toUInt32(arrayMax((m, c) -> if(2 * m >= arrayMax(groupArray(minutes)), c, 0), groupArray(minutes), groupArray(cpu))) AS cpu_millis,
    toUInt64(sum(cpu)) AS cpu_total_millis,
    toUInt16(least(max(throttled), 65535)) AS cpu_throttled_seconds,
    toUInt16(least(countIf(memory >= 1), 65535)) AS memory_replicas,
    toUInt64(max(memory)) AS memory_bytes,
    toUInt16(least(sum(bad), 65535)) AS bad_samples,
    toUInt32(sum(total)) AS samples
FROM
(
    WITH
        value >= 0 AND value < if(startsWith(metric_name, 'cpu'), 10000, 1125899906842624) AS good, -- NaN is not
        good AND value > 0 AND metric_name = 'cpu_throttled_seconds' AS is_throttled,
        intDiv(least(toUnixTimestamp64Milli(ts), 1000 * toInt64(arrived_at)), 60000) % 10 AS minute,
        -- Of two series of one replica the larger one counts. A minute without samples is 0, so the others have 1 more.
        maxResampleIf(0, 10, 1)(toUInt32(ceil(1000 * if(good, least(value, 10000), 0)) + 1), minute, good AND metric_name = 'cpu_usage_cores') AS by_minute,
        arraySort(arrayFilter(m -> m > 0, by_minute)) AS sorted_millis,
        arrayReduce('maxMap', [groupArrayIf(ts, is_throttled)], [groupArrayIf(value, is_throttled)]).2 AS throttled_by_sample
    SELECT
        service,
        slot,
        replica,
        length(sorted_millis) AS minutes,
        if(minutes = 0, 0, sorted_millis[intDiv(minutes, 2) + 1] - 1) AS cpu, -- the median
        arraySum(throttled_by_sample) AS throttled,
        maxIf(value, good AND metric_name IN ('memory_resident_bytes', 'memory_query_peak_bytes')) AS memory,
        countIf(NOT good) AS bad,
        count() AS total
    FROM {{.Database}}.prometheus_metrics
    WHERE {{template "is usage"}}
{{- end -}}

{{define "is usage"}}metric_name IN ('cpu_usage_cores', 'cpu_throttled_seconds', 'memory_resident_bytes', 'memory_query_peak_bytes'){{end -}}

-- The same usage as before. A map for each replica took twice the time and several times the memory of these arrays.
ALTER TABLE {{.Database}}.service_usage_view{{.OnCluster}} MODIFY QUERY
WITH
(
    -- A server that has just started does not know when it last succeeded. Slow inserts are seen a little late.
    SELECT assumeNotNull(greatest(coalesce(max(last_success_time), (SELECT max(slot) FROM {{.Database}}.service_usage)), toDateTime(120)) - 120)
    FROM system.view_refreshes
    WHERE database = {{.DatabaseText}} AND view = 'service_usage_view'
) AS since,
-- Nearly all services get samples for the newest slots, so it is not worth finding out which do.
toStartOfTenMinutes(greatest(since, now() - INTERVAL 10 MINUTE)) AS newest
{{template "cheaper usage of samples" .}}
        AND (slot >= newest OR (slot, service) IN
        (
            SELECT slot, service
            FROM {{.Database}}.prometheus_metrics
            WHERE slot < newest AND arrived_at >= since AND arrived_at < slot + INTERVAL 1 HOUR
                AND slot >= now() - INTERVAL 600 DAY -- an insert may fill 100 weeks
            GROUP BY slot, service
        ))
    GROUP BY service, slot, replica
)
GROUP BY service, slot
SETTINGS max_bytes_before_external_group_by = 1000000000;

ALTER TABLE {{.Database}}.service_usage_late_view{{.OnCluster}} MODIFY QUERY
{{template "cheaper usage of samples" .}}
        AND (slot, service) IN
        (
            SELECT slot, service
            FROM {{.Database}}.prometheus_metrics
            WHERE arrived_at >= slot + INTERVAL 1 HOUR
                AND slot BETWEEN now() - INTERVAL 600 DAY AND now() - INTERVAL 1 HOUR -- lets the index skip the present
                AND arrived_at >=
                (
                    SELECT greatest(coalesce(max(last_success_time), now() - INTERVAL 1 DAY), toDateTime(120)) - 120
                    FROM system.view_refreshes
                    WHERE database = {{.DatabaseText}} AND view = 'service_usage_late_view'
                )
            GROUP BY slot, service
        )
    GROUP BY service, slot, replica
)
GROUP BY service, slot
SETTINGS max_bytes_before_external_group_by = 1000000000;

-- This view now compares the sums of whole slots first, and looks at services only where those differ.
ALTER TABLE {{.Database}}.missed_usage_view{{.OnCluster}} MODIFY QUERY
{{template "cheaper usage of samples" .}}
        AND slot >= now() - INTERVAL 2 HOUR
        AND (slot, service) IN
        (
            WITH
            (
                SELECT groupArray(slot)
                FROM
                (
                    SELECT slot
                    FROM {{.Database}}.prometheus_metrics
                    WHERE slot BETWEEN now() - INTERVAL 2 HOUR AND now() - INTERVAL 10 MINUTE AND {{template "is usage"}}
                    GROUP BY slot
                    HAVING (slot, count()) NOT IN
                    (
                        SELECT slot, sum(most)
                        FROM (SELECT slot, max(samples) AS most FROM {{.Database}}.service_usage WHERE slot >= now() - INTERVAL 2 HOUR GROUP BY slot, service)
                        GROUP BY slot
                    )
                )
            ) AS differing
            SELECT slot, service
            FROM {{.Database}}.prometheus_metrics
            WHERE slot IN (SELECT arrayJoin(differing)) AND {{template "is usage"}}
            GROUP BY slot, service
            HAVING (slot, service, toUInt32(count())) NOT IN
                (SELECT slot, service, samples FROM {{.Database}}.service_usage WHERE slot IN (SELECT arrayJoin(differing)))
        )
    GROUP BY service, slot, replica
)
GROUP BY service, slot
SETTINGS max_bytes_before_external_group_by = 1000000000;

-- ClickHouse merges a part of under 5 MB again after every few inserts. Compressed, a week of 100,000 services is one.
ALTER TABLE {{.Database}}.service_throttling_known{{.OnCluster}} MODIFY COLUMN slots CODEC(NONE);

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 8;
