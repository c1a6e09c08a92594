policies:
  - name: gold
    services: prod/*
    min: {cpu: 4, memory: 8Gi, replicas: 5}
    max: {cpu: 2, memory: 4Gi, replicas: 3}
# Problems:
# 4:16: policies[0].min.cpu: the minimum 4 (policy, line 4) is above the maximum 2 (policy, line 5): change one of them
# 4:27: policies[0].min.memory: the minimum 8Gi (policy, line 4) is above the maximum 4Gi (policy, line 5): change one of them
# 4:42: policies[0].min.replicas: the minimum 5 (policy, line 4) is above the maximum 3 (policy, line 5): change one of them
