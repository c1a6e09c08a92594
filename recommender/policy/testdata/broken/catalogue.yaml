policies:
  - name: gold
    services: prod/*
    catalogue: [{cpu: 2, memory: 8Gi}, {cpu: 1, memory: 4Gi}, {cpu: 2, memory: 8Gi}, {cpu: 4}, {cpu: 8, ram: 32Gi}, 16Gi]
    step: {cpu: 1}
# Problems:
# 4:63: policies[0].catalogue[2]: is a duplicate: list each size once
# 4:86: policies[0].catalogue[3]: must have cpu and memory above 0
# 4:96: policies[0].catalogue[4]: must have cpu and memory above 0
# 4:105: policies[0].catalogue[4].ram: unknown field: write cpu or memory
# 4:117: policies[0].catalogue[5]: is a single value: write fields, such as {cpu: ...}
# 5:17: policies[0].step.cpu: has no effect beside a catalogue: remove it, or write catalogue: []
