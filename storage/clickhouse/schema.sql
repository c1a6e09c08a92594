-- The tables and views that all migrations lead to on one server, with the default retention.
-- "make docs" generates this file. To change a table, add a migration.

CREATE TABLE tidemark.component_reports
(
    `name` String,
    `problems` Array(String),
    `warnings` Array(String),
    `stopped` Bool,
    `reported_at` DateTime64(6, 'UTC'),
    `component_kind` String,
    `component_public_name` String
)
ENGINE = ReplacingMergeTree(reported_at)
ORDER BY name
TTL toDateTime(reported_at) + toIntervalDay(1)
SETTINGS index_granularity = 8192, min_parts_to_merge_at_once = 10, merge_selector_base = 10, max_bytes_to_merge_at_max_space_in_pool = 161061273600
COMMENT 'The latest report of each source and agent. Read it with FINAL.';

CREATE TABLE tidemark.node_pools
(
    `cluster` String,
    `source` String,
    `hour` DateTime('UTC') CODEC(Delta(4), ZSTD(1)),
    `pool` String,
    `nodes` Int64,
    `capacity_cpu_millis` Int64,
    `capacity_memory_bytes` Int64,
    `requested_cpu_millis` Int64,
    `requested_memory_bytes` Int64,
    `own_monthly_cost` Float64 COMMENT 'As from OpenCost. If it is 0, the prices of the server apply to the capacity.',
    `reported_at` DateTime64(3, 'UTC')
)
ENGINE = ReplacingMergeTree(reported_at)
PARTITION BY toMonday(hour)
ORDER BY (cluster, source, hour, pool)
TTL hour + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024
COMMENT 'Each node pool as a source has last seen it in each hour. Read it with FINAL, and for one source of a cluster.';

CREATE TABLE tidemark.node_reports
(
    `cluster` String,
    `source` String,
    `reported_at` DateTime64(3, 'UTC'),
    `report` String COMMENT 'An encoded WriteNodesRequest.' CODEC(ZSTD(1))
)
ENGINE = ReplacingMergeTree(reported_at)
ORDER BY (cluster, source)
TTL toDateTime(reported_at) + toIntervalDay(7)
SETTINGS index_granularity = 1
COMMENT 'The nodes and pods that each source has last seen in each cluster. Read it with FINAL.';

CREATE TABLE tidemark.prometheus_metrics
(
    `service` String,
    `replica` LowCardinality(String),
    `metric_name` LowCardinality(String),
    `ts` DateTime64(3, 'UTC') CODEC(Delta(8), ZSTD(1)),
    `value` Float64 CODEC(ZSTD(1)),
    `arrived_at` DateTime('UTC') MATERIALIZED nowInBlock() CODEC(Delta(4), ZSTD(1)),
    `slot` DateTime('UTC') MATERIALIZED toStartOfTenMinutes(greatest(least(ts, arrived_at), toDateTime(0, 'UTC'))) CODEC(Delta(4), ZSTD(1)),
    INDEX arrived_at arrived_at TYPE minmax GRANULARITY 1
)
ENGINE = MergeTree
PARTITION BY toDate(arrived_at)
ORDER BY (slot, service, metric_name, replica, ts)
TTL arrived_at + toIntervalDay(3)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 8192, min_parts_to_merge_at_once = 10, merge_selector_base = 10, max_bytes_to_merge_at_max_space_in_pool = 161061273600
COMMENT 'Measurements of replicas: write yours here. A time in the future counts as that of the arrival.';

CREATE TABLE tidemark.recommendation_signals
(
    `service` String,
    `ts` DateTime64(3, 'UTC'),
    `replica` LowCardinality(String),
    `metric_name` LowCardinality(String),
    `memory_bytes` UInt64,
    `arrived_at` DateTime64(3, 'UTC') DEFAULT now64(3)
)
ENGINE = ReplacingMergeTree
PARTITION BY toMonday(arrived_at)
ORDER BY (service, ts, replica, metric_name)
TTL toDateTime(arrived_at) + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1
COMMENT 'Samples that call for an evaluation at once: kills and refusals for lack of memory, with what the replica had.';

CREATE TABLE tidemark.restores
(
    `table_uuid` String COMMENT 'The UUID of service_allocations, which RESTORE changes and ALTER keeps.',
    `restored_at` DateTime('UTC') COMMENT 'When the table with that UUID was created or restored, or 0 if that was before all its rows.'
)
ENGINE = MergeTree
ORDER BY table_uuid
SETTINGS index_granularity = 8192
COMMENT 'When the tables were created or restored. The earliest time of a UUID counts.';

CREATE TABLE tidemark.schema_migrations
(
    `version` UInt32,
    `applied_at` DateTime('UTC') DEFAULT now()
)
ENGINE = ReplacingMergeTree
ORDER BY version
SETTINGS index_granularity = 8192, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1
COMMENT 'The migrations that have completed. Without a row, the tables have version 1.';

CREATE TABLE tidemark.servers
(
    `id` String COMMENT 'Random, and new at each start.',
    `name` String COMMENT 'The host and the address.',
    `lease` String COMMENT 'Empty without --leader-elect.',
    `active` Bool COMMENT 'The server claims to be the one that scales down.',
    `revision` UInt64 COMMENT 'One more than the highest that the writer has seen.',
    `written_at` DateTime64(3, 'UTC') DEFAULT now64(3)
)
ENGINE = MergeTree
ORDER BY (id, revision)
TTL toDateTime(written_at) + toIntervalDay(1)
SETTINGS index_granularity = 8192
COMMENT 'What the servers on these tables tell each other. The row with the highest revision of an id counts.';

CREATE TABLE tidemark.service_advice
(
    `service` String,
    `cpu_millis` UInt32,
    `memory_bytes` UInt64,
    `replicas` UInt32,
    `message` String,
    `arrived_at` DateTime64(3, 'UTC') MATERIALIZED now64(3)
)
ENGINE = MergeTree
PARTITION BY toMonday(arrived_at)
ORDER BY (service, arrived_at)
TTL toDateTime(arrived_at) + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024, non_replicated_deduplication_window = 0, replicated_deduplication_window = 0, replicated_deduplication_window_for_async_inserts = 0, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1
COMMENT 'What outside recommenders say. Amounts of 0 say nothing.';

CREATE TABLE tidemark.service_allocation_details
(
    `service` String,
    `updated_at` DateTime64(3, 'UTC'),
    `cpu_millis` UInt32,
    `memory_bytes` UInt64,
    `limits_known` Bool,
    `cpu_limit_millis` UInt32,
    `memory_limit_bytes` UInt64,
    `cluster` String,
    `namespace` String,
    `kind` String,
    `name` String,
    `container` String,
    `uid` String,
    `origin` String,
    `source` String,
    `conflict` String,
    `arrived_at` DateTime64(3, 'UTC') MATERIALIZED now64(3),
    `asleep` Bool COMMENT 'The service has 0 replicas but still exists.',
    PROJECTION weeks
    (
        SELECT
            service,
            toMonday(updated_at),
            min(updated_at),
            max(updated_at),
            maxIf(updated_at, origin = 'owner')
        GROUP BY
            service,
            toMonday(updated_at)
    ),
    PROJECTION newest
    (
        SELECT
            service,
            max((updated_at, arrived_at, cpu_millis, memory_bytes, limits_known, cpu_limit_millis, memory_limit_bytes, asleep, origin, cluster, namespace, kind, name, container, uid, source, conflict))
        GROUP BY service
    )
)
ENGINE = MergeTree
PARTITION BY toYear(arrived_at)
ORDER BY (service, updated_at, arrived_at)
SETTINGS index_granularity = 1024, non_replicated_deduplication_window = 0, replicated_deduplication_window = 0, replicated_deduplication_window_for_async_inserts = 0, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1, min_compress_block_size = 8192, lightweight_mutation_projection_mode = 'rebuild', min_parts_to_merge_at_once = 10, merge_selector_base = 10, max_bytes_to_merge_at_max_space_in_pool = 161061273600
COMMENT 'Limits and workload for the row of service_allocations with the same service, updated_at and requests. Write this row first. A limit of 0 means none.';

CREATE TABLE tidemark.service_allocations
(
    `service` String,
    `cpu_millis` UInt32,
    `memory_bytes` UInt64,
    `replicas` UInt32,
    `labels` Map(String, String),
    `updated_at` DateTime64(3, 'UTC') DEFAULT now64(3),
    `since` DateTime64(3, 'UTC') MATERIALIZED if((updated_at >= '2000-01-01') AND (updated_at <= now64(3)), updated_at, now64(3)),
    `arrived_at` DateTime64(3, 'UTC') MATERIALIZED now64(3),
    `releases` String MATERIALIZED labels['tidemark.dev/releases'] COMMENT 'The releases that have replicas, from the label tidemark.dev/releases.',
    PROJECTION weeks
    (
        SELECT
            service,
            toMonday(since),
            count(),
            min(since),
            max(since),
            sum(((toUInt64(toUnixTimestamp64Milli(arrived_at)) + cpu_millis) + memory_bytes) + replicas),
            max(cpu_millis),
            max(replicas),
            max(memory_bytes),
            minIf(memory_bytes, memory_bytes > 0)
        GROUP BY
            service,
            toMonday(since)
    ),
    PROJECTION newest
    (
        SELECT
            service,
            max((since, arrived_at, updated_at, cpu_millis, memory_bytes, replicas, labels))
        GROUP BY service
    )
)
ENGINE = MergeTree
PARTITION BY toYear(arrived_at)
ORDER BY (service, since, arrived_at)
SETTINGS index_granularity = 1024, non_replicated_deduplication_window = 0, replicated_deduplication_window = 0, replicated_deduplication_window_for_async_inserts = 0, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1, min_compress_block_size = 8192, lightweight_mutation_projection_mode = 'rebuild', min_parts_to_merge_at_once = 10, merge_selector_base = 10, max_bytes_to_merge_at_max_space_in_pool = 161061273600
COMMENT 'The sizes of services: write a row when a service gets one. CPU and memory are those of each replica. No replicas: the service is gone.';

CREATE TABLE tidemark.service_conflicts
(
    `service` String,
    `conflict` String,
    `reporter` String,
    `reported_at` DateTime64(3, 'UTC')
)
ENGINE = ReplacingMergeTree(reported_at)
ORDER BY (service, conflict)
SETTINGS index_granularity = 8192, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1
COMMENT 'Who has found the conflict in service_allocation_details with the same service and text, if it is between two sources. Read it with FINAL.';

CREATE TABLE tidemark.service_cpu_peaks
(
    `service` String,
    `slot` DateTime('UTC') CODEC(Delta(4), ZSTD(1)),
    `cpu_millis` SimpleAggregateFunction(max, UInt32) CODEC(ZSTD(1)),
    `starting` SimpleAggregateFunction(max, Bool)
)
ENGINE = AggregatingMergeTree
PARTITION BY toMonday(slot)
ORDER BY (service, slot)
TTL slot + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024, min_age_to_force_merge_seconds = 21600, min_age_to_force_merge_on_partition_only = 1, min_compress_block_size = 8192, min_parts_to_merge_at_once = 10, merge_selector_base = 10, max_bytes_to_merge_at_max_space_in_pool = 161061273600
COMMENT 'The highest CPU sample of any replica in ten minutes, and whether one was starting. Of several rows the highest counts.';

CREATE TABLE tidemark.service_group_advice
(
    `service` String,
    `replicas` UInt32,
    `message` String,
    `arrived_at` DateTime64(3, 'UTC') MATERIALIZED now64(3)
)
ENGINE = MergeTree
PARTITION BY toMonday(arrived_at)
ORDER BY (service, arrived_at)
TTL toDateTime(arrived_at) + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024, non_replicated_deduplication_window = 0, replicated_deduplication_window = 0, replicated_deduplication_window_for_async_inserts = 0, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1
COMMENT 'How many replicas outside recommenders advise beside a service. 0 means none. The newest row of this table and service_advice counts.';

CREATE TABLE tidemark.service_overrides
(
    `id` String,
    `kind` LowCardinality(String) COMMENT 'hold, pin or undo',
    `service` String COMMENT 'Empty for the hold of a pattern.',
    `pattern` String,
    `tenants` Array(String) COMMENT 'The hold of a pattern applies only to these. Empty for all.',
    `cpu_millis` UInt32,
    `memory_bytes` UInt64,
    `replicas` UInt32,
    `cpu_limit_millis` UInt32,
    `memory_limit_bytes` UInt64,
    `at_least` Bool,
    `forced` Bool,
    `start_time` DateTime64(3, 'UTC'),
    `end_time` Nullable(DateTime64(3, 'UTC')),
    `created_at` DateTime64(3, 'UTC') DEFAULT now64(3),
    `author` String,
    `token` String,
    `reason` String,
    `released_at` Nullable(DateTime64(3, 'UTC')),
    `release_author` String,
    `release_token` String,
    `release_reason` String,
    `is_released` UInt8 MATERIALIZED released_at IS NOT NULL,
    `arrived_at` DateTime64(3, 'UTC') MATERIALIZED now64(3)
)
ENGINE = ReplacingMergeTree(is_released)
ORDER BY id
SETTINGS index_granularity = 1024, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1
COMMENT 'The holds and pins of people. A release repeats the row with released_at.';

CREATE TABLE tidemark.service_page_cache
(
    `service` String,
    `hour` DateTime('UTC') CODEC(Delta(4), ZSTD(1)),
    `bytes` SimpleAggregateFunction(max, UInt64) CODEC(NONE)
)
ENGINE = AggregatingMergeTree
PARTITION BY toMonday(hour)
ORDER BY (service, hour)
TTL hour + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024, min_compress_block_size = 8192
COMMENT 'The largest page cache of any replica in an hour. Of several rows the highest counts.';

CREATE TABLE tidemark.service_recommendation_adjustments
(
    `service` String,
    `revision` Int64 CODEC(Delta(8), ZSTD(1)),
    `resource` LowCardinality(String),
    `cause` LowCardinality(String),
    `urgent` Bool,
    `is_temporary` Bool,
    `current_request` UInt64,
    `target_request` UInt64,
    `current_limit` UInt64,
    `target_limit` UInt64,
    `written_at` DateTime('UTC') DEFAULT now() CODEC(Delta(4), ZSTD(1)),
    `lasting_current_request` UInt64,
    `lasting_recommended_request` UInt64,
    `lasting_target_request` UInt64,
    `lasting_target_limit` UInt64
)
ENGINE = ReplacingMergeTree
PARTITION BY toMonday(written_at)
ORDER BY (resource, service, revision)
TTL written_at + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1, min_parts_to_merge_at_once = 10, merge_selector_base = 10, max_bytes_to_merge_at_max_space_in_pool = 161061273600
COMMENT 'Why the recommendation with the same service and revision changes a resource. Amounts are in millicores, bytes or replicas. A limit of 0 is none or unknown.';

CREATE TABLE tidemark.service_recommendation_groups
(
    `service` String,
    `revision` Int64 CODEC(Delta(8), ZSTD(1)),
    `name` LowCardinality(String),
    `current_replicas` UInt32,
    `recommended_replicas` UInt32,
    `target_replicas` UInt32,
    `target_cpu_millis` UInt32,
    `target_memory_bytes` UInt64,
    `storage_bytes` UInt64,
    `written_at` DateTime('UTC') DEFAULT now() CODEC(Delta(4), ZSTD(1))
)
ENGINE = ReplacingMergeTree
PARTITION BY toMonday(written_at)
ORDER BY (service, revision, name)
TTL written_at + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1
COMMENT 'The groups of the recommendation with the same service and revision. A target of 0 replicas means that the group is removed.';

CREATE TABLE tidemark.service_recommendation_history
(
    `service` String,
    `revision` Int64 CODEC(Delta(8), ZSTD(1)),
    `state` LowCardinality(String),
    `reasons` Array(LowCardinality(String)),
    `policy` LowCardinality(String),
    `current_cpu_millis` UInt32,
    `current_memory_bytes` UInt64,
    `current_replicas` UInt32,
    `need_cpu_millis` UInt32,
    `need_memory_bytes` UInt64,
    `need_replicas` UInt32,
    `recommended_cpu_millis` UInt32,
    `recommended_memory_bytes` UInt64,
    `recommended_replicas` UInt32,
    `target_cpu_millis` UInt32,
    `target_memory_bytes` UInt64,
    `target_replicas` UInt32,
    `written_at` DateTime('UTC') CODEC(Delta(4), ZSTD(1))
)
ENGINE = ReplacingMergeTree
PARTITION BY toDate(written_at)
ORDER BY (service, revision)
TTL written_at + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024, max_bytes_to_merge_at_max_space_in_pool = 161061273600, min_age_to_force_merge_seconds = 21600, min_age_to_force_merge_on_partition_only = 1, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1, min_parts_to_merge_at_once = 10, merge_selector_base = 10
COMMENT 'Every recommendation that there was.';

CREATE TABLE tidemark.service_recommendation_limits
(
    `service` String,
    `revision` Int64 CODEC(Delta(8), ZSTD(1)),
    `current_cpu_limit_millis` Nullable(UInt32),
    `current_memory_limit_bytes` Nullable(UInt64),
    `target_cpu_limit_millis` Nullable(UInt32),
    `target_memory_limit_bytes` Nullable(UInt64),
    `written_at` DateTime('UTC') DEFAULT now() CODEC(Delta(4), ZSTD(1))
)
ENGINE = ReplacingMergeTree
PARTITION BY toDate(written_at)
ORDER BY (service, revision)
TTL written_at + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024, max_bytes_to_merge_at_max_space_in_pool = 161061273600, min_age_to_force_merge_seconds = 21600, min_age_to_force_merge_on_partition_only = 1, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1, min_parts_to_merge_at_once = 10, merge_selector_base = 10
COMMENT 'The limits of the recommendation with the same service and revision. 0 means no limit. NULL or no row means unknown.';

CREATE TABLE tidemark.service_recommendation_records
(
    `service` String,
    `revision` Int64 CODEC(Delta(8), ZSTD(1)),
    `written_at` DateTime('UTC') CODEC(Delta(4), ZSTD(1)),
    `record` String CODEC(ZSTD(1))
)
ENGINE = MergeTree
PARTITION BY toDate(written_at)
ORDER BY (service, revision)
TTL written_at + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 256, max_bytes_to_merge_at_max_space_in_pool = 161061273600, min_age_to_force_merge_seconds = 21600, min_age_to_force_merge_on_partition_only = 1, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1, min_parts_to_merge_at_once = 10, merge_selector_base = 10
COMMENT 'The first 8 KiB of each encoded recommendation, for the messages of its reasons. Each report of an agent adds a row. Read it with GetHistory.';

CREATE TABLE tidemark.service_recommendations
(
    `service` String,
    `revision` Int64,
    `state` LowCardinality(String),
    `reasons` Array(LowCardinality(String)),
    `policy` LowCardinality(String),
    `current_cpu_millis` UInt32,
    `current_memory_bytes` UInt64,
    `current_replicas` UInt32,
    `need_cpu_millis` UInt32,
    `need_memory_bytes` UInt64,
    `need_replicas` UInt32,
    `recommended_cpu_millis` UInt32,
    `recommended_memory_bytes` UInt64,
    `recommended_replicas` UInt32,
    `target_cpu_millis` UInt32,
    `target_memory_bytes` UInt64,
    `target_replicas` UInt32,
    `written_at` DateTime('UTC') DEFAULT now(),
    `record` String
)
ENGINE = ReplacingMergeTree(revision)
ORDER BY service
SETTINGS index_granularity = 1024, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1, min_parts_to_merge_at_once = 10, merge_selector_base = 10, max_bytes_to_merge_at_max_space_in_pool = 161061273600
COMMENT 'The latest recommendation of each service. The server reads it when it starts. Read it with FINAL.';

CREATE TABLE tidemark.service_runs
(
    `schedule` String,
    `slot` DateTime64(3, 'UTC'),
    `state` String,
    `message` String,
    `timing` String,
    `source` String,
    `slots` UInt32,
    `last_slot` DateTime64(3, 'UTC'),
    `next_slot` DateTime64(3, 'UTC'),
    `started_at` DateTime64(3, 'UTC'),
    `deadline` DateTime64(3, 'UTC'),
    `completions` UInt32,
    `succeeded` UInt32,
    `failed` UInt32,
    `reported_at` DateTime64(3, 'UTC'),
    `revision` UInt32
)
ENGINE = ReplacingMergeTree(revision)
PARTITION BY toYear(slot)
ORDER BY (schedule, slot)
TTL toDateTime(slot) + toIntervalDay(365)
SETTINGS index_granularity = 1024, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1
COMMENT 'What became of each time at which a schedule was due. Several that were skipped or missed in a row are one row. A run is lost if it is RUNNING, but was not reported for a minute. Read it with FINAL.';

CREATE TABLE tidemark.service_setting_reports
(
    `service` String,
    `from_engine` Bool,
    `since` DateTime64(3, 'UTC'),
    `engine_name` String,
    `setting_name` String,
    `bytes` UInt64,
    `floor_bytes` UInt64,
    `limit_bytes` UInt64,
    `mode` String,
    `read_at_start` Bool,
    `reported_at` DateTime64(3, 'UTC'),
    `beside_bytes` UInt64,
    `heap` Bool,
    `base_bytes` UInt64
)
ENGINE = ReplacingMergeTree
ORDER BY (service, from_engine, since, reported_at)
TTL toDateTime(reported_at) + toIntervalDay(90)
SETTINGS index_granularity = 1024, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1, min_parts_to_merge_at_once = 10, merge_selector_base = 10, max_bytes_to_merge_at_max_space_in_pool = 161061273600
COMMENT 'Every row of service_settings, also after a later report has replaced it there. It counts again if that report is discarded.';

CREATE TABLE tidemark.service_settings
(
    `service` String,
    `from_engine` Bool,
    `since` DateTime64(3, 'UTC'),
    `engine_name` String,
    `setting_name` String,
    `bytes` UInt64,
    `floor_bytes` UInt64,
    `limit_bytes` UInt64,
    `mode` String,
    `read_at_start` Bool,
    `reported_at` DateTime64(3, 'UTC') DEFAULT now64(3),
    `beside_bytes` UInt64 COMMENT 'The most memory that a replica has used outside the setting.',
    `heap` Bool COMMENT 'The setting bounds a heap with garbage collection, and no cache.',
    `base_bytes` UInt64 COMMENT 'The part of floor_bytes that would stay the same with a smaller setting.'
)
ENGINE = ReplacingMergeTree(reported_at)
ORDER BY (service, from_engine, since)
TTL toDateTime(reported_at) + toIntervalDay(90)
SETTINGS index_granularity = 1024, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1, min_parts_to_merge_at_once = 10, merge_selector_base = 10, max_bytes_to_merge_at_max_space_in_pool = 161061273600
COMMENT 'How much memory the engine of a service is configured to use. The mode is fixed, follows or empty. Read it with FINAL.';

CREATE TABLE tidemark.service_throttling_known
(
    `service` String,
    `period` DateTime('UTC') CODEC(Delta(4), ZSTD(1)),
    `slots` SimpleAggregateFunction(groupBitOr, UInt64) CODEC(NONE)
)
ENGINE = AggregatingMergeTree
PARTITION BY toMonday(period)
ORDER BY (service, period)
TTL period + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024, min_compress_block_size = 8192, min_parts_to_merge_at_once = 10, merge_selector_base = 10, max_bytes_to_merge_at_max_space_in_pool = 161061273600
COMMENT 'The rows of service_usage whose throttling was measured, so that 0 means none. A period is eight hours, and bit n of slots stands for the slot at period + 600 * n.';

CREATE TABLE tidemark.service_trouble
(
    `service` String,
    `ts` DateTime64(3, 'UTC'),
    `replica` String,
    `metric_name` LowCardinality(String),
    `value` Float64,
    `arrived_at` DateTime64(3, 'UTC') DEFAULT now64(3)
)
ENGINE = ReplacingMergeTree
PARTITION BY toMonday(arrived_at)
ORDER BY (service, ts, replica, metric_name)
TTL toDateTime(arrived_at) + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1
COMMENT 'Crashes, evictions and thrashing, with the values of their samples.';

CREATE TABLE tidemark.service_usage
(
    `service` String,
    `slot` DateTime('UTC') CODEC(Delta(4), ZSTD(1)),
    `cpu_replicas` UInt16 CODEC(T64, ZSTD(1)),
    `cpu_millis` UInt32 CODEC(T64, ZSTD(1)),
    `cpu_total_millis` UInt64 CODEC(T64, ZSTD(1)),
    `cpu_throttled_seconds` UInt16 CODEC(T64, ZSTD(1)),
    `memory_replicas` UInt16 CODEC(T64, ZSTD(1)),
    `memory_bytes` UInt64 CODEC(T64, ZSTD(1)),
    `bad_samples` UInt16 CODEC(T64, ZSTD(1)),
    `samples` UInt32 CODEC(T64, ZSTD(1))
)
ENGINE = ReplacingMergeTree(samples)
PARTITION BY toMonday(slot)
ORDER BY (service, slot)
TTL slot + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024, min_age_to_force_merge_seconds = 21600, min_age_to_force_merge_on_partition_only = 1, non_replicated_deduplication_window = 0, replicated_deduplication_window = 0, replicated_deduplication_window_for_async_inserts = 0, min_compress_block_size = 8192
COMMENT 'What a service used in ten minutes: CPU and memory of the busiest replica. Of several rows the one with most samples counts.';

CREATE TABLE tidemark.signal_discard_details
(
    `service` String,
    `start_time` DateTime64(3, 'UTC'),
    `end_time` DateTime64(3, 'UTC'),
    `with_usage` Bool,
    `discarded_at` DateTime64(3, 'UTC') DEFAULT now64(3)
)
ENGINE = ReplacingMergeTree(discarded_at)
ORDER BY (service, end_time, start_time, with_usage)
SETTINGS index_granularity = 1024, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1
COMMENT 'Extends the row of signal_discards with the same service and period to settings, page cache and advice, and optionally to usage. Write this row first.';

CREATE TABLE tidemark.signal_discards
(
    `service` String,
    `start_time` DateTime64(3, 'UTC'),
    `end_time` DateTime64(3, 'UTC'),
    `arrived_at` DateTime64(3, 'UTC') MATERIALIZED now64(3)
)
ENGINE = ReplacingMergeTree
ORDER BY (service, end_time, start_time)
SETTINGS index_granularity = 1024, fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1
COMMENT 'Periods whose signals do not count for a service. The signals stay, so that a source cannot report them anew.';

CREATE TABLE tidemark.tenant_totals
(
    `tenant` String,
    `hour` DateTime('UTC') CODEC(Delta(4), ZSTD(1)),
    `requested_cpu_millis` Float64,
    `requested_memory_bytes` Float64,
    `used_cpu_millis` Float64,
    `used_memory_bytes` Float64,
    `recommended_cpu_millis` Float64,
    `recommended_memory_bytes` Float64,
    `written_at` DateTime64(3, 'UTC') DEFAULT now64(3)
)
ENGINE = ReplacingMergeTree(written_at)
PARTITION BY toMonday(hour)
ORDER BY (tenant, hour)
TTL hour + toIntervalDay(90)
SETTINGS ttl_only_drop_parts = 1, index_granularity = 1024
COMMENT 'The sums of all replicas of each tenant, and of the whole fleet under the tenant /. Read it with FINAL.';

CREATE MATERIALIZED VIEW tidemark.missed_usage_view
REFRESH EVERY 1 HOUR OFFSET 5 MINUTE APPEND TO tidemark.service_usage
(
    `service` String,
    `slot` DateTime('UTC'),
    `cpu_replicas` UInt16,
    `cpu_millis` UInt32,
    `cpu_total_millis` UInt64,
    `cpu_throttled_seconds` UInt16,
    `memory_replicas` UInt16,
    `memory_bytes` UInt64,
    `bad_samples` UInt16,
    `samples` UInt32
)
DEFINER = default SQL SECURITY DEFINER
AS WITH
    if(max(minutes) > 1, sum(last_minute - first_minute) / sumIf(minutes - 1, minutes > 0), 10) AS step,
    minIf(first_minute, minutes > 0) AS begin_minute,
    max(last_minute) AS end_minute,
    least((end_minute - begin_minute) + step, 10) AS slot_minutes,
    greatest(16000, 10 * cpu_millis) + 1 AS most_millis
SELECT
    service,
    slot,
    toUInt16(least(countIf(minutes > 0), 65535)) AS cpu_replicas,
    toUInt32(arrayMax((m, c) -> if((2 * m) >= arrayMax(groupArray(minutes)), c, 0), groupArray(minutes), groupArray(cpu))) AS cpu_millis,
    toUInt64(round(arraySum((millis, early, late) -> (greatest(arrayAvg(arrayFilter(m -> (m <= most_millis), millis)) - 1, 0) * (1 - ((if(early > step, early, 0) + if(late > step, late, 0)) / slot_minutes))), groupArray(sorted_millis), arrayMap(m -> (m - begin_minute), groupArray(first_minute)), arrayMap(m -> (end_minute - m), groupArray(last_minute))))) AS cpu_total_millis,
    toUInt16(least(max(throttled), 65535)) AS cpu_throttled_seconds,
    toUInt16(least(countIf(memory >= 1), 65535)) AS memory_replicas,
    toUInt64(max(memory)) AS memory_bytes,
    toUInt16(least(sum(bad), 65535)) AS bad_samples,
    toUInt32(sum(total)) AS samples
FROM
(
    WITH
        (value >= 0) AND (value < if(startsWith(metric_name, 'cpu'), 10000, 1125899906842624)) AS good,
        good AND (value > 0) AND (metric_name = 'cpu_throttled_seconds') AS is_throttled,
        intDiv(least(toUnixTimestamp64Milli(ts), 1000 * toInt64(arrived_at)), 60000) % 10 AS minute,
        maxResampleIf(0, 10, 1)(toUInt32(ceil(1000 * if(good, least(value, 10000), 0)) + 1), minute, good AND (metric_name = 'cpu_usage_cores')) AS by_minute,
        arraySort(arrayFilter(m -> (m > 0), by_minute)) AS sorted_millis,
        (arrayReduce('maxMap', [groupArrayIf(ts, is_throttled)], [groupArrayIf(value, is_throttled)])).2 AS throttled_by_sample
    SELECT
        service,
        slot,
        replica,
        length(sorted_millis) AS minutes,
        sorted_millis,
        arrayFirstIndex(m -> (m > 0), by_minute) AS first_minute,
        arrayLastIndex(m -> (m > 0), by_minute) AS last_minute,
        if(minutes = 0, 0, (sorted_millis[intDiv(minutes, 2) + 1]) - 1) AS cpu,
        arraySum(throttled_by_sample) AS throttled,
        maxIf(value, good AND (metric_name IN ('memory_resident_bytes', 'memory_query_peak_bytes'))) AS memory,
        countIf(NOT good) AS bad,
        count() AS total
    FROM tidemark.prometheus_metrics
    WHERE (metric_name IN ('cpu_usage_cores', 'cpu_throttled_seconds', 'memory_resident_bytes', 'memory_query_peak_bytes')) AND (slot >= (now() - toIntervalHour(2))) AND ((slot, service) IN (
        WITH (
                SELECT groupArray(slot)
                FROM
                (
                    SELECT slot
                    FROM tidemark.prometheus_metrics
                    WHERE ((slot >= (now() - toIntervalHour(2))) AND (slot <= (now() - toIntervalMinute(10)))) AND (metric_name IN ('cpu_usage_cores', 'cpu_throttled_seconds', 'memory_resident_bytes', 'memory_query_peak_bytes'))
                    GROUP BY slot
                    HAVING (slot, count()) NOT IN (
                        SELECT
                            slot,
                            sum(most)
                        FROM
                        (
                            SELECT
                                slot,
                                max(samples) AS most
                            FROM tidemark.service_usage
                            WHERE slot >= (now() - toIntervalHour(2))
                            GROUP BY
                                slot,
                                service
                        )
                        GROUP BY slot
                    )
                )
            ) AS differing
        SELECT
            slot,
            service
        FROM tidemark.prometheus_metrics
        WHERE (slot IN (
            SELECT arrayJoin(differing)
        )) AND (metric_name IN ('cpu_usage_cores', 'cpu_throttled_seconds', 'memory_resident_bytes', 'memory_query_peak_bytes'))
        GROUP BY
            slot,
            service
        HAVING (slot, service, toUInt32(count())) NOT IN (
            SELECT
                slot,
                service,
                samples
            FROM tidemark.service_usage
            WHERE slot IN (
                SELECT arrayJoin(differing)
            )
        )
    ))
    GROUP BY
        service,
        slot,
        replica
)
GROUP BY
    service,
    slot
SETTINGS max_bytes_before_external_group_by = 1000000000;

CREATE MATERIALIZED VIEW tidemark.recommendation_signals_view TO tidemark.recommendation_signals
(
    `service` String,
    `ts` DateTime64(3, 'UTC'),
    `replica` LowCardinality(String),
    `metric_name` LowCardinality(String),
    `memory_bytes` UInt64,
    `arrived_at` DateTime64(3)
)
DEFINER = default SQL SECURITY DEFINER
AS SELECT
    service,
    max(least(sample.ts, now64(3))) AS ts,
    replica,
    metric_name,
    max(toUInt64(if((metric_name IN ('memory_kill_bytes', 'memory_refusal_bytes', 'memory_near_limit_bytes')), value, 0))) AS memory_bytes,
    now64(3) AS arrived_at
FROM tidemark.prometheus_metrics AS sample
WHERE ((metric_name IN ('memory_kill_bytes', 'memory_refusal_bytes')) AND (value > 0) AND (value < 1125899906842624)) OR ((metric_name IN ('memory_near_limit_bytes', 'memory_eviction')) AND (value > 0) AND (value < 1125899906842624))
GROUP BY
    service,
    replica,
    metric_name,
    toStartOfMinute(sample.ts),
    if(metric_name = 'memory_kill_bytes', toUnixTimestamp64Milli(sample.ts), 0),
    if(metric_name = 'memory_near_limit_bytes', value, 0);

CREATE MATERIALIZED VIEW tidemark.service_cpu_peaks_view TO tidemark.service_cpu_peaks
(
    `service` String,
    `slot` DateTime('UTC'),
    `cpu_millis` UInt32,
    `starting` Bool
)
DEFINER = default SQL SECURITY DEFINER
AS SELECT
    service,
    slot,
    toUInt32(ceil(1000 * maxIf(value, metric_name = 'cpu_usage_cores'))) AS cpu_millis,
    toBool(max(metric_name = 'replica_starting')) AS starting
FROM tidemark.prometheus_metrics
WHERE (metric_name IN ('cpu_usage_cores', 'replica_starting')) AND (value > 0) AND (value < 10000) AND (slot >= (now() - toIntervalDay(600)))
GROUP BY
    service,
    slot;

CREATE MATERIALIZED VIEW tidemark.service_page_cache_view TO tidemark.service_page_cache
(
    `service` String,
    `hour` DateTime('UTC'),
    `bytes` UInt64
)
DEFINER = default SQL SECURITY DEFINER
AS SELECT
    service,
    toStartOfHour(slot) AS hour,
    toUInt64(max(value)) AS bytes
FROM tidemark.prometheus_metrics
WHERE (metric_name = 'memory_page_cache_bytes') AND (value >= 0) AND (value < 1125899906842624) AND (slot >= (now() - toIntervalDay(600)))
GROUP BY
    service,
    hour;

CREATE MATERIALIZED VIEW tidemark.service_recommendation_history_view TO tidemark.service_recommendation_history
(
    `service` String,
    `revision` Int64,
    `state` LowCardinality(String),
    `reasons` Array(LowCardinality(String)),
    `policy` LowCardinality(String),
    `current_cpu_millis` UInt32,
    `current_memory_bytes` UInt64,
    `current_replicas` UInt32,
    `need_cpu_millis` UInt32,
    `need_memory_bytes` UInt64,
    `need_replicas` UInt32,
    `recommended_cpu_millis` UInt32,
    `recommended_memory_bytes` UInt64,
    `recommended_replicas` UInt32,
    `target_cpu_millis` UInt32,
    `target_memory_bytes` UInt64,
    `target_replicas` UInt32,
    `written_at` DateTime('UTC')
)
DEFINER = default SQL SECURITY DEFINER
AS SELECT * EXCEPT record
FROM tidemark.service_recommendations;

CREATE MATERIALIZED VIEW tidemark.service_recommendation_records_view TO tidemark.service_recommendation_records
(
    `service` String,
    `revision` Int64,
    `written_at` DateTime('UTC'),
    `record` String
)
DEFINER = default SQL SECURITY DEFINER
AS SELECT
    service,
    revision,
    written_at,
    substring(record, 1, 8192) AS record
FROM tidemark.service_recommendations
WHERE state != 'DELETED';

CREATE MATERIALIZED VIEW tidemark.service_setting_reports_view TO tidemark.service_setting_reports
(
    `service` String,
    `from_engine` Bool,
    `since` DateTime64(3, 'UTC'),
    `engine_name` String,
    `setting_name` String,
    `bytes` UInt64,
    `floor_bytes` UInt64,
    `limit_bytes` UInt64,
    `mode` String,
    `read_at_start` Bool,
    `reported_at` DateTime64(3, 'UTC'),
    `beside_bytes` UInt64,
    `heap` Bool,
    `base_bytes` UInt64
)
DEFINER = default SQL SECURITY DEFINER
AS SELECT *
FROM tidemark.service_settings;

CREATE MATERIALIZED VIEW tidemark.service_throttling_known_view TO tidemark.service_throttling_known
(
    `service` String,
    `period` DateTime('UTC'),
    `slots` UInt64
)
DEFINER = default SQL SECURITY DEFINER
AS SELECT
    service,
    toStartOfInterval(slot, toIntervalHour(8)) AS period,
    groupBitOr(bitShiftLeft(toUInt64(1), intDiv(toUnixTimestamp(slot), 600) % 48)) AS slots
FROM tidemark.prometheus_metrics
WHERE (metric_name = 'cpu_throttled_seconds') AND (value >= 0) AND (value < 10000) AND (slot >= (now() - toIntervalDay(600)))
GROUP BY
    service,
    period;

CREATE MATERIALIZED VIEW tidemark.service_trouble_view TO tidemark.service_trouble
(
    `service` String,
    `ts` DateTime64(3, 'UTC'),
    `replica` LowCardinality(String),
    `metric_name` LowCardinality(String),
    `value` Float64,
    `arrived_at` DateTime64(3)
)
DEFINER = default SQL SECURITY DEFINER
AS SELECT
    service,
    least(sample.ts, now64(3)) AS ts,
    replica,
    metric_name,
    value,
    now64(3) AS arrived_at
FROM tidemark.prometheus_metrics AS sample
WHERE (metric_name IN ('shared_memory_unknown', 'cpu_throttling_unknown', 'direct_reads_percent', 'memory_eviction', 'memory_pressure_bytes', 'replica_crash', 'cpu_near_limit_cores', 'cpu_throttled_cores', 'cpu_saturated_cores', 'cpu_starved_cores', 'disk_reads_per_cpu_second')) AND (value > 0) AND (value < if(startsWith(metric_name, 'cpu'), 10000, 1125899906842624));

CREATE MATERIALIZED VIEW tidemark.service_usage_late_view
REFRESH EVERY 1 MINUTE APPEND TO tidemark.service_usage
(
    `service` String,
    `slot` DateTime('UTC'),
    `cpu_replicas` UInt16,
    `cpu_millis` UInt32,
    `cpu_total_millis` UInt64,
    `cpu_throttled_seconds` UInt16,
    `memory_replicas` UInt16,
    `memory_bytes` UInt64,
    `bad_samples` UInt16,
    `samples` UInt32
)
DEFINER = default SQL SECURITY DEFINER
AS WITH
    if(max(minutes) > 1, sum(last_minute - first_minute) / sumIf(minutes - 1, minutes > 0), 10) AS step,
    minIf(first_minute, minutes > 0) AS begin_minute,
    max(last_minute) AS end_minute,
    least((end_minute - begin_minute) + step, 10) AS slot_minutes,
    greatest(16000, 10 * cpu_millis) + 1 AS most_millis
SELECT
    service,
    slot,
    toUInt16(least(countIf(minutes > 0), 65535)) AS cpu_replicas,
    toUInt32(arrayMax((m, c) -> if((2 * m) >= arrayMax(groupArray(minutes)), c, 0), groupArray(minutes), groupArray(cpu))) AS cpu_millis,
    toUInt64(round(arraySum((millis, early, late) -> (greatest(arrayAvg(arrayFilter(m -> (m <= most_millis), millis)) - 1, 0) * (1 - ((if(early > step, early, 0) + if(late > step, late, 0)) / slot_minutes))), groupArray(sorted_millis), arrayMap(m -> (m - begin_minute), groupArray(first_minute)), arrayMap(m -> (end_minute - m), groupArray(last_minute))))) AS cpu_total_millis,
    toUInt16(least(max(throttled), 65535)) AS cpu_throttled_seconds,
    toUInt16(least(countIf(memory >= 1), 65535)) AS memory_replicas,
    toUInt64(max(memory)) AS memory_bytes,
    toUInt16(least(sum(bad), 65535)) AS bad_samples,
    toUInt32(sum(total)) AS samples
FROM
(
    WITH
        (value >= 0) AND (value < if(startsWith(metric_name, 'cpu'), 10000, 1125899906842624)) AS good,
        good AND (value > 0) AND (metric_name = 'cpu_throttled_seconds') AS is_throttled,
        intDiv(least(toUnixTimestamp64Milli(ts), 1000 * toInt64(arrived_at)), 60000) % 10 AS minute,
        maxResampleIf(0, 10, 1)(toUInt32(ceil(1000 * if(good, least(value, 10000), 0)) + 1), minute, good AND (metric_name = 'cpu_usage_cores')) AS by_minute,
        arraySort(arrayFilter(m -> (m > 0), by_minute)) AS sorted_millis,
        (arrayReduce('maxMap', [groupArrayIf(ts, is_throttled)], [groupArrayIf(value, is_throttled)])).2 AS throttled_by_sample
    SELECT
        service,
        slot,
        replica,
        length(sorted_millis) AS minutes,
        sorted_millis,
        arrayFirstIndex(m -> (m > 0), by_minute) AS first_minute,
        arrayLastIndex(m -> (m > 0), by_minute) AS last_minute,
        if(minutes = 0, 0, (sorted_millis[intDiv(minutes, 2) + 1]) - 1) AS cpu,
        arraySum(throttled_by_sample) AS throttled,
        maxIf(value, good AND (metric_name IN ('memory_resident_bytes', 'memory_query_peak_bytes'))) AS memory,
        countIf(NOT good) AS bad,
        count() AS total
    FROM tidemark.prometheus_metrics
    WHERE (metric_name IN ('cpu_usage_cores', 'cpu_throttled_seconds', 'memory_resident_bytes', 'memory_query_peak_bytes')) AND ((slot, service) IN (
        WITH (
                SELECT max(last_success_time)
                FROM system.view_refreshes
                WHERE (database = 'tidemark') AND (view = 'service_usage_late_view')
            ) AS succeeded
        SELECT
            slot,
            service
        FROM tidemark.prometheus_metrics
        WHERE (arrived_at >= (slot + toIntervalMinute(11))) AND ((slot >= (now() - toIntervalDay(600))) AND (slot <= (now() - toIntervalMinute(11)))) AND (arrived_at >= (assumeNotNull(coalesce(succeeded, now() - toIntervalDay(1))) - 120)) AND ((arrived_at >= (slot + toIntervalHour(1))) OR (succeeded IS NOT NULL) OR (arrived_at >= ((
            SELECT max(slot)
            FROM tidemark.service_usage
        ) - toIntervalHour(1))))
        GROUP BY
            slot,
            service
    ))
    GROUP BY
        service,
        slot,
        replica
)
GROUP BY
    service,
    slot
SETTINGS max_bytes_before_external_group_by = 1000000000;

CREATE MATERIALIZED VIEW tidemark.service_usage_view
REFRESH EVERY 1 MINUTE APPEND TO tidemark.service_usage
(
    `service` String,
    `slot` DateTime('UTC'),
    `cpu_replicas` UInt16,
    `cpu_millis` UInt32,
    `cpu_total_millis` UInt64,
    `cpu_throttled_seconds` UInt16,
    `memory_replicas` UInt16,
    `memory_bytes` UInt64,
    `bad_samples` UInt16,
    `samples` UInt32
)
DEFINER = default SQL SECURITY DEFINER
AS WITH
    if(max(minutes) > 1, sum(last_minute - first_minute) / sumIf(minutes - 1, minutes > 0), 10) AS step,
    minIf(first_minute, minutes > 0) AS begin_minute,
    max(last_minute) AS end_minute,
    least((end_minute - begin_minute) + step, 10) AS slot_minutes,
    greatest(16000, 10 * cpu_millis) + 1 AS most_millis
SELECT
    service,
    slot,
    toUInt16(least(countIf(minutes > 0), 65535)) AS cpu_replicas,
    toUInt32(arrayMax((m, c) -> if((2 * m) >= arrayMax(groupArray(minutes)), c, 0), groupArray(minutes), groupArray(cpu))) AS cpu_millis,
    toUInt64(round(arraySum((millis, early, late) -> (greatest(arrayAvg(arrayFilter(m -> (m <= most_millis), millis)) - 1, 0) * (1 - ((if(early > step, early, 0) + if(late > step, late, 0)) / slot_minutes))), groupArray(sorted_millis), arrayMap(m -> (m - begin_minute), groupArray(first_minute)), arrayMap(m -> (end_minute - m), groupArray(last_minute))))) AS cpu_total_millis,
    toUInt16(least(max(throttled), 65535)) AS cpu_throttled_seconds,
    toUInt16(least(countIf(memory >= 1), 65535)) AS memory_replicas,
    toUInt64(max(memory)) AS memory_bytes,
    toUInt16(least(sum(bad), 65535)) AS bad_samples,
    toUInt32(sum(total)) AS samples
FROM
(
    WITH
        (value >= 0) AND (value < if(startsWith(metric_name, 'cpu'), 10000, 1125899906842624)) AS good,
        good AND (value > 0) AND (metric_name = 'cpu_throttled_seconds') AS is_throttled,
        intDiv(least(toUnixTimestamp64Milli(ts), 1000 * toInt64(arrived_at)), 60000) % 10 AS minute,
        maxResampleIf(0, 10, 1)(toUInt32(ceil(1000 * if(good, least(value, 10000), 0)) + 1), minute, good AND (metric_name = 'cpu_usage_cores')) AS by_minute,
        arraySort(arrayFilter(m -> (m > 0), by_minute)) AS sorted_millis,
        (arrayReduce('maxMap', [groupArrayIf(ts, is_throttled)], [groupArrayIf(value, is_throttled)])).2 AS throttled_by_sample
    SELECT
        service,
        slot,
        replica,
        length(sorted_millis) AS minutes,
        sorted_millis,
        arrayFirstIndex(m -> (m > 0), by_minute) AS first_minute,
        arrayLastIndex(m -> (m > 0), by_minute) AS last_minute,
        if(minutes = 0, 0, (sorted_millis[intDiv(minutes, 2) + 1]) - 1) AS cpu,
        arraySum(throttled_by_sample) AS throttled,
        maxIf(value, good AND (metric_name IN ('memory_resident_bytes', 'memory_query_peak_bytes'))) AS memory,
        countIf(NOT good) AS bad,
        count() AS total
    FROM tidemark.prometheus_metrics
    WHERE (metric_name IN ('cpu_usage_cores', 'cpu_throttled_seconds', 'memory_resident_bytes', 'memory_query_peak_bytes')) AND (slot >= (now() - toIntervalDay(600))) AND (slot >= (
        SELECT toStartOfTenMinutes(assumeNotNull(greatest(coalesce(max(last_success_time), least((
                SELECT max(slot)
                FROM tidemark.service_usage
            ), now())), toDateTime(120)) - 120))
        FROM system.view_refreshes
        WHERE (database = 'tidemark') AND (view = 'service_usage_view')
    ))
    GROUP BY
        service,
        slot,
        replica
)
GROUP BY
    service,
    slot
SETTINGS max_bytes_before_external_group_by = 1000000000, short_circuit_function_evaluation = 'disable';

CREATE MATERIALIZED VIEW tidemark.trouble_signals_view TO tidemark.recommendation_signals
(
    `service` String,
    `ts` DateTime64(3, 'UTC'),
    `replica` String,
    `metric_name` LowCardinality(String),
    `memory_bytes` UInt64,
    `arrived_at` DateTime64(3, 'UTC')
)
DEFINER = default SQL SECURITY DEFINER
AS SELECT
    service,
    ts,
    replica,
    metric_name,
    toUInt64(0) AS memory_bytes,
    arrived_at
FROM tidemark.service_trouble
WHERE (metric_name IN ('direct_reads_percent', 'memory_eviction', 'memory_pressure_bytes', 'replica_crash', 'cpu_near_limit_cores', 'cpu_throttled_cores', 'cpu_saturated_cores', 'cpu_starved_cores')) AND (metric_name != 'memory_eviction');

INSERT INTO tidemark.schema_migrations (version) SELECT arrayJoin([2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17,18,19,20,21,22,23,24,25,26]);
