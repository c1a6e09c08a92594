defaults:
  catalogue: {cpu: 1, memory: 4Gi}
policies:
  - name: gold
    services: prod/*
    min: {cpu: 2}
  - name: silver
    services: test/*
    catalogue: {cpu: 80, memory: 4Gi}
# Problems:
# 6:16: policies[0].min.cpu: no size of the catalogue lies between the minimum 2 CPU, 32Mi and the maximum 64 CPU, 256Gi: change one of them
# 9:16: policies[1].catalogue: no size of the catalogue lies between the minimum 10m CPU, 32Mi and the maximum 64 CPU, 256Gi: change one of them
