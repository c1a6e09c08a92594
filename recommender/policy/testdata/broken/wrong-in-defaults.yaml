defaults:
  min: {cpu: four, memory: 8Gi}
  max: {memory: 4Gi}
  rule: {usage: {cpu_percentile: 5%}}
policies:
  - name: gold
    services: prod/*
    mode: off
# Problems:
# 2:14: defaults.min.cpu: "four" is no amount of CPU: write millicores such as 500m, or cores such as "2"
# 2:28: defaults.min.memory: the minimum 8Gi (defaults, line 2) is above the maximum 4Gi (defaults, line 3): change one of them
# 4:34: defaults.rule.usage.cpu_percentile: must be from 50% to 100%
