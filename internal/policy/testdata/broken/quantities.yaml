policies:
  - name: gold
    services: prod/*
    min: {cpu: 2Gi, memory: 512m, replicas: 1.5}
    max: {cpu: many, memory: 2GB, replicas: -1}
    step: {cpu: m, memory: Gi}
# Problems:
# 4:16: policies[0].min.cpu: CPU "2Gi": quantity too large: write at most 1M cores
# 4:29: policies[0].min.memory: memory "512m": quantity finer than the smallest unit: write a multiple of one byte; "m" is a thousandth, mebibytes are "Mi"
# 4:45: policies[0].min.replicas: "1.5" is not a number of replicas: write a whole number such as 3
# 5:16: policies[0].max.cpu: CPU "many": not a quantity: write cores like "2" or "0.5", or millicores like "500m"
# 5:30: policies[0].max.memory: memory "2GB": not a quantity: write bytes with a unit like "512Mi", "2Gi" or "10G"
# 5:45: policies[0].max.replicas: "-1" is not a number of replicas: write a whole number such as 3
# 6:17: policies[0].step.cpu: CPU "m": not a quantity: write cores like "2" or "0.5", or millicores like "500m"
# 6:28: policies[0].step.memory: memory "Gi": not a quantity: write bytes with a unit like "512Mi", "2Gi" or "10G"
