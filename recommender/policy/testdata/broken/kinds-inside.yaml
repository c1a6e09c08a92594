policies:
  - name: gold
    services: {prod: "*"}
    labels: [tier]
    min: 1
    mode: {cpu: [up-only]}
    cool_down: [5m]
    memory_per_core: [4Gi]
    disruption: {class: none}
  - silver
# Problems:
# 3:15: policies[0].services: is a map of fields: write a single value
# 4:13: policies[0].labels: is a list: write fields, such as {tier: ...}
# 5:10: policies[0].min: is a single value: write fields, such as {cpu: ...}
# 6:17: policies[0].mode.cpu: is a list: write a single value
# 7:16: policies[0].cool_down: is a list: write fields, such as {up: ...}
# 8:22: policies[0].memory_per_core: is a list: write a single value
# 9:17: policies[0].disruption: is a map of fields: write a single value
# 10:5: policies[1]: is a single value: write fields, such as {name: ...}
