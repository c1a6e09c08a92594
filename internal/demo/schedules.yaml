# The schedules of the demo, in addition to the sweep of --period. They are frequent, so that there are runs to look at.
schedules:
  - name: gold-payments
    every: 30s
    services: ["payments/*-postgres-*"]
    labels: {tier: gold}
    concurrency_policy: replace

  - name: least-recent
    every: 20s
    completions: 5
    starting_deadline: 5s

  - name: orders
    cron: "* * * * *"
    services: ["shop/orders-*"]
    concurrency_policy: forbid
    starting_deadline: 10s

  - name: staging
    every: 30s
    services: ["staging/*"]
    suspend: true
