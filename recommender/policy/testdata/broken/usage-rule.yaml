policies:
  - name: gold
    services: prod/*
    rule: {usage: {cpu_percentile: 5%, cpu_headrom: 10%, memory_headroom: 1.15}}
# Problems:
# 4:36: policies[0].rule.usage.cpu_percentile: must be from 50% to 100%
# 4:40: policies[0].rule.usage.cpu_headrom: unknown field: did you mean cpu_headroom?
# 4:75: policies[0].rule.usage.memory_headroom: "1.15" is not a percentage: write one such as 80%, up to 10000%
