# ClickHouse takes 90 % of its limit, and notices a new one within 15 seconds. The series are those of its own endpoint.
name: ClickHouse
programs: [clickhouse-server]
images: [clickhouse, clickhouse-server]
setting: max_server_memory_usage
options: [max_server_memory_usage]
share_options: [max_server_memory_usage_to_ram_ratio]
default_share: 90%
reloads: with-limit
series:
  in_process: true
  setting: ClickHouseAsyncMetrics_CGroupMemoryTotal * 0.9
  refusals: ClickHouseErrorMetric_MEMORY_LIMIT_EXCEEDED
