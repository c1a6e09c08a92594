defaults:
  min: {cpu: four, memory: 8Gi}
  max: {memory: 4Gi}
  rule: {usage: {cpu_percentile: 5%}}
policies:
  - name: gold
    services: prod/*
    mode: off
# Problems:
# 2:14: defaults.min.cpu: CPU "four": not a quantity: write cores like "2" or "0.5", or millicores like "500m"
# 2:28: defaults.min.memory: the minimum 8Gi (defaults, line 2) is above the maximum 4Gi (defaults, line 3): change one of them
# 4:34: defaults.rule.usage.cpu_percentile: must be from 50% to 100%
