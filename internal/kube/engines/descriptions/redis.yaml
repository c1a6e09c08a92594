# Redis and Valkey. The overhead is for fragmentation and for the copy that a snapshot makes. The series are those of redis_exporter.
name: Redis
programs: [redis-server, valkey-server]
images: [redis, redis-stack-server, valkey]
setting: maxmemory
options: [--maxmemory]
decimal_units: [k, m, g]
reloads: on-command
overhead: {share: 25%, plus: 32Mi}
series:
  setting: redis_memory_max_bytes
  refusals: redis_errors_total{err="OOM"}
