policies:
  - name: gold
    services: prod/*
    step:
    min: {cpu: }
    max: null
# Problems:
# 4:10: policies[0].step: has no value: give it one, or remove the field
# 5:16: policies[0].min.cpu: has no value: give it one, or remove the field
# 6:10: policies[0].max: has no value: give it one, or remove the field
