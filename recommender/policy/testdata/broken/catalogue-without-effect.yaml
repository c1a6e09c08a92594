defaults:
  catalogue: [{cpu: 1, memory: 4Gi}, {cpu: 2, memory: 8Gi}]
policies:
  - name: gold
    services: prod/*
    memory_per_core: 4Gi
  - name: fine
    services: test/*
    catalogue: []
    memory_per_core: 4Gi
# Problems:
# 6:22: policies[0].memory_per_core: has no effect beside a catalogue: remove it, or write catalogue: []
