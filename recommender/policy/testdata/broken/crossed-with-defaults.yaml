defaults:
  min: {cpu: 4}
policies:
  - name: gold
    services: prod/*
    max: {cpu: 2}
# Problems:
# 6:16: policies[0].max.cpu: the minimum 4 (defaults, line 2) is above the maximum 2 (policy, line 6): change one of them
