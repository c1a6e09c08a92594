# Save more on batch jobs, which may run short of CPU now and then. Search services never should.
policies:
  - name: batch
    labels: {kind: "batch*"}
    mode: enforce
    rule: lean
  - name: search
    services: "*/search-*"
    mode: enforce
    rule: {usage: {cpu_percentile: 99.9%, cpu_headroom: 30%}}
