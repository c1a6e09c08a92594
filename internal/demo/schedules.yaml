# The schedules of the demo, in addition to the sweep of --period. They are frequent, so that there are runs to look at.
schedules:
  - name: gold-payments
    every: 30s
    services: ["payments/*"]
    labels: {tier: gold}
    concurrency_policy: replace

  - name: least-recent
    every: 20s
    completions: 25
    parallelism: 5

  - name: shop
    cron: "* * * * *"
    services: ["shop/*"]
    parallelism: 10
    concurrency_policy: forbid
    starting_deadline: 10s

  - name: staging
    every: 30s
    services: ["staging/*"]
    suspend: true
