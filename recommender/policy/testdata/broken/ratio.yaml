policies:
  - name: gold
    services: prod/*
    memory_per_core: 4
  - name: silver
    services: test/*
    memory_per_core: 4Gi
    step: {cpu: 1, memory: 1Gi}
  - name: bronze
    services: dev/*
    memory_per_core: 300Gi
    step: {cpu: 1}
# Problems:
# 4:22: policies[0].memory_per_core: "4" is no amount of memory: did you mean 4Mi or 4Gi?
# 8:28: policies[1].step.memory: has no effect beside memory_per_core: remove it, or write memory_per_core: 0
# 11:22: policies[2].memory_per_core: no size with 300Gi for each core lies between the minimum 10m CPU, 32Mi and the maximum 64 CPU, 256Gi: change one of them
