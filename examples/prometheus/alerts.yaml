# docs/operate/troubleshooting.md says what to do about each alert.
groups:
  - name: tidemark
    rules:
      - alert: TidemarkNobodyEvaluates
        expr: absent(tidemark_leader == 1)
        for: 2m
        labels: {severity: page}
        annotations:
          summary: No server evaluates services, so none of them can grow.
      - alert: TidemarkClickHouseAway
        expr: tidemark_clickhouse_up == 0 and tidemark_leader == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: ClickHouse is unavailable, so evaluations are waiting.
      - alert: TidemarkUsageStale
        expr: tidemark_usage_age_seconds > 1800 and tidemark_leader == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: No usage has arrived for half an hour. Until it does, services only grow after kills, and none shrinks.
      - alert: TidemarkSignalsWait
        expr: tidemark_queue_oldest_seconds{lane="urgent"} > 60
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: Services that ran out of memory have been waiting for an evaluation for over a minute.
      - alert: TidemarkSweepLate
        expr: tidemark_queue_oldest_seconds{lane="routine"} > 3600
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The regular sweep is an hour late.
      - alert: TidemarkProblems
        expr: tidemark_problems > 0 and tidemark_leader == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Something needs attention. `tidemark status` says what, or the server's log if clients cannot connect.
      # The series that name services come from /v1/metrics/alerts. Where that is not scraped, the second part counts them.
      - alert: TidemarkCrashLoop
        expr: >-
          max without (instance, pod) (tidemark_service_attention{reason=~"CRASH_LOOP|OOM_CAP|CRASHING|INIT_CONTAINER_FAILS|SETTING_TOO_SMALL"})
          or (tidemark_service_problems{reason=~"CRASH_LOOP|OOM_CAP|CRASHING|INIT_CONTAINER_FAILS|SETTING_TOO_SMALL"} > 0
          and on (instance) tidemark_leader == 1 unless on (instance) tidemark_service_attention_omitted == 0)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: >-
            {{ if $labels.tenant }}{{ $labels.service }}{{ else }}A service that `tidemark status` names{{ end }} keeps crashing or running
            out of memory ({{ $labels.reason }}), and no raise ends that.
      - alert: TidemarkServiceNeedsAttention
        expr: max without (instance, pod) (tidemark_service_attention{reason!~"CRASH_LOOP|OOM_CAP|CRASHING|INIT_CONTAINER_FAILS|SETTING_TOO_SMALL"})
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.service }} needs attention ({{ $labels.cause }}). `tidemark explain {{ $labels.service }}` says why."
      - alert: TidemarkAgentPaused
        expr: tidemark_agent_paused == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: An agent is paused or cannot reach the server, so it resizes nothing, not even after an OOM kill.
