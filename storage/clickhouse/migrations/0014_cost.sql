{{define "small blocks"}}min_compress_block_size = 8192{{end -}}

-- To read one service, ClickHouse decompresses a block of each column in each part. With its default of 64 KiB, that is up to 32
-- times the rows that the index has selected. Existing parts keep their blocks until they are merged.
ALTER TABLE {{.Database}}.service_usage{{.OnCluster}} MODIFY SETTING {{template "small blocks"}};

ALTER TABLE {{.Database}}.service_cpu_peaks{{.OnCluster}} MODIFY SETTING {{template "small blocks"}};

ALTER TABLE {{.Database}}.service_throttling_known{{.OnCluster}} MODIFY SETTING {{template "small blocks"}};

ALTER TABLE {{.Database}}.service_page_cache{{.OnCluster}} MODIFY SETTING {{template "small blocks"}};

ALTER TABLE {{.Database}}.service_allocations{{.OnCluster}} MODIFY SETTING {{template "small blocks"}};

ALTER TABLE {{.Database}}.service_allocation_details{{.OnCluster}} MODIFY SETTING {{template "small blocks"}};

-- Each sample is read about ten times, by merges and views. Gorilla is slow to decode, and saves no space on series this short.
ALTER TABLE {{.Database}}.prometheus_metrics{{.OnCluster}} MODIFY COLUMN value CODEC(ZSTD(1));

-- The same usage as before. With one condition for the newest and the older slots, every sample was looked up in the set.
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
SELECT * FROM
(
{{template "cheaper usage of samples" .}}
        AND slot >= newest
    GROUP BY service, slot, replica
)
GROUP BY service, slot
UNION ALL
{{template "cheaper usage of samples" .}}
        AND slot < newest
        AND (slot, service) IN
        (
            SELECT slot, service
            FROM {{.Database}}.prometheus_metrics
            WHERE slot < newest AND arrived_at >= since AND arrived_at < slot + INTERVAL 1 HOUR
                AND slot >= now() - INTERVAL 600 DAY -- an insert may fill 100 weeks
            GROUP BY slot, service
        )
    GROUP BY service, slot, replica
)
GROUP BY service, slot
)
SETTINGS max_bytes_before_external_group_by = 1000000000, short_circuit_function_evaluation = 'disable';

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 14;
