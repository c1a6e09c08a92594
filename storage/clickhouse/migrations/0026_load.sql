{{define "usage with load" -}}
WITH
    -- Writers send a sample at least every five minutes. The step is the usual number of minutes between two, or 10 if none has two.
    if(max(minutes) > 1, sum(last_minute - first_minute) / sumIf(minutes - 1, minutes > 0), 10) AS step,
    -- Time in which no replica was measured is left out, as it may be an outage of the writer, or still to come.
    minIf(first_minute, minutes > 0) AS begin_minute,
    max(last_minute) AS end_minute,
    least(end_minute - begin_minute + step, 10) AS slot_minutes,
    -- A counter that has stepped back gives hundreds of cores. The limits are unknown here, so the other minutes have to tell.
    greatest(16000, 10 * cpu_millis) + 1 AS most_millis
SELECT
    service,
    slot,
    toUInt16(least(countIf(minutes > 0), 65535)) AS cpu_replicas,
    -- A replica that was there for less than half the time of the others does not count: it was starting or stopping.
    toUInt32(arrayMax((m, c) -> if(2 * m >= arrayMax(groupArray(minutes)), c, 0), groupArray(minutes), groupArray(cpu))) AS cpu_millis,
    -- The mean of each replica counts for the share of the slot in which it ran. Replicas are measured at different times, so up to one
    -- step without a sample at either end does not show that it was absent.
    toUInt64(round(arraySum(
        (millis, early, late) -> greatest(arrayAvg(arrayFilter(m -> m <= most_millis, millis)) - 1, 0)
            * (1 - (if(early > step, early, 0) + if(late > step, late, 0)) / slot_minutes),
        groupArray(sorted_millis),
        arrayMap(m -> m - begin_minute, groupArray(first_minute)),
        arrayMap(m -> end_minute - m, groupArray(last_minute))))) AS cpu_total_millis,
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
        sorted_millis,
        arrayFirstIndex(m -> m > 0, by_minute) AS first_minute,
        arrayLastIndex(m -> m > 0, by_minute) AS last_minute,
        if(minutes = 0, 0, sorted_millis[intDiv(minutes, 2) + 1] - 1) AS cpu, -- the median
        arraySum(throttled_by_sample) AS throttled,
        maxIf(value, good AND metric_name IN ('memory_resident_bytes', 'memory_query_peak_bytes')) AS memory,
        countIf(NOT good) AS bad,
        count() AS total
    FROM {{.Database}}.prometheus_metrics
    WHERE {{template "is usage"}}
{{- end -}}

-- cpu_total_millis was the sum of the replicas' medians, which missed bursts and counted a pod and its successor in full. It is now the
-- CPU seconds of all replicas, divided by the length of the slot. The three views select the same samples as before.
ALTER TABLE {{.Database}}.service_usage_view{{.OnCluster}} MODIFY QUERY
{{template "usage with load" .}}
        AND slot >= now() - INTERVAL 600 DAY -- an insert may fill 100 weeks
        AND slot >=
        (
            -- A server that has just started does not know when it last succeeded. Slow inserts are seen a little late.
            SELECT toStartOfTenMinutes(assumeNotNull(
                greatest(coalesce(max(last_success_time), least((SELECT max(slot) FROM {{.Database}}.service_usage), now())), toDateTime(120)) - 120))
            FROM system.view_refreshes
            WHERE database = {{.DatabaseText}} AND view = 'service_usage_view'
        )
    GROUP BY service, slot, replica
)
GROUP BY service, slot
SETTINGS max_bytes_before_external_group_by = 1000000000, short_circuit_function_evaluation = 'disable';

ALTER TABLE {{.Database}}.service_usage_late_view{{.OnCluster}} MODIFY QUERY
{{template "usage with load" .}}
        AND (slot, service) IN
        (
            WITH
            (
                SELECT max(last_success_time) FROM system.view_refreshes WHERE database = {{.DatabaseText}} AND view = 'service_usage_late_view'
            ) AS succeeded
            SELECT slot, service
            FROM {{.Database}}.prometheus_metrics
            WHERE arrived_at >= slot + INTERVAL 11 MINUTE
                AND slot BETWEEN now() - INTERVAL 600 DAY AND now() - INTERVAL 11 MINUTE -- lets the index skip the present
                AND arrived_at >= assumeNotNull(coalesce(succeeded, now() - INTERVAL 1 DAY)) - 120
                -- After a start, it does not compute a whole day again for a source that is always a few minutes late.
                AND (arrived_at >= slot + INTERVAL 1 HOUR OR succeeded IS NOT NULL
                    OR arrived_at >= (SELECT max(slot) FROM {{.Database}}.service_usage) - INTERVAL 1 HOUR)
            GROUP BY slot, service
        )
    GROUP BY service, slot, replica
)
GROUP BY service, slot
SETTINGS max_bytes_before_external_group_by = 1000000000;

ALTER TABLE {{.Database}}.missed_usage_view{{.OnCluster}} MODIFY QUERY
{{template "usage with load" .}}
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

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 26;
