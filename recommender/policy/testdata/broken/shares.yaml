policies:
  - name: gold
    services: prod/*
    max_change: {up: 0.8, down: half}
    min_change: {up: 10001%, down: 100%}
# Problems:
# 4:22: policies[0].max_change.up: "0.8" is not a percentage: write one such as 80%, up to 10000%
# 4:33: policies[0].max_change.down: "half" is not a percentage: write one such as 80%, up to 10000%
# 5:22: policies[0].min_change.up: "10001%" is not a percentage: write one such as 80%, up to 10000%
# 5:36: policies[0].min_change.down: no scale-down reaches 100%: write less, or mode: up-only
