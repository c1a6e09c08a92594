policies:
  - name: gold
    services: prod/*
    min: {cpu: 2Gi, memory: 512m, replicas: 1.5}
    max: {cpu: many, memory: 2GB, replicas: -1}
    step: {cpu: m, memory: Gi}
# Problems:
# 4:16: policies[0].min.cpu: "2Gi" is no amount of CPU: write millicores such as 500m, or cores such as "2"
# 4:29: policies[0].min.memory: "512m" is no amount of memory: did you mean 512Mi?
# 4:45: policies[0].min.replicas: "1.5" is not a number of replicas: write a whole number such as 3
# 5:16: policies[0].max.cpu: "many" is no amount of CPU: write millicores such as 500m, or cores such as "2"
# 5:30: policies[0].max.memory: "2GB" is no amount of memory: did you mean 2Gi?
# 5:45: policies[0].max.replicas: "-1" is not a number of replicas: write a whole number such as 3
# 6:17: policies[0].step.cpu: "m" is no amount of CPU: write millicores such as 500m, or cores such as "2"
# 6:28: policies[0].step.memory: "Gi" is no amount of memory: write one such as 512Mi or 2Gi
