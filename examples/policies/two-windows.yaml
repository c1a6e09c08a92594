# ClickHouse databases grow in one step to the peak of 30 hours, and shrink after 3 quiet hours.
policies:
  - name: clickhouse
    labels: {engine: clickhouse}
    mode: enforce
    rule: stable
    cool_down: {down: 3h}
