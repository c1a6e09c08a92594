policies:
  - name: gold
    services: prod/*
    rule:
      threshold:
        cpu: {max: 20%, min: 80%}
        memory: {max: 80}
        for: 5m
        templates: [{name: small, cpu: 2, memory: 8Gi}, {name: small, cpu: 4, memory: 16Gi, max_replicas: all}, {cpu: 1}]
  - name: silver
    services: test/*
    rule: {threshold: {cpu: {max: 0%}}}
# Problems:
# 6:30: policies[0].rule.threshold.cpu.min: min must be below max, or the number of replicas would flap
# 7:23: policies[0].rule.threshold.memory.max: "80" is not a percentage: write one such as 80%, up to 10000%
# 8:14: policies[0].rule.threshold.for: must be a multiple of 10m, up to 8d
# 9:57: policies[0].rule.threshold.templates[1]: has the name of another one: give each template its own
# 9:107: policies[0].rule.threshold.templates[1].max_replicas: "all" is not a number of replicas: write a whole number such as 3
# 9:113: policies[0].rule.threshold.templates[2]: must have a name, cpu and memory
# 12:35: policies[1].rule.threshold.cpu.max: adds no replica: write cpu: {max: 80%}, memory: {max: 80%}, or both
