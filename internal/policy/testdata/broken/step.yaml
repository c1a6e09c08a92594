policies:
  - name: gold
    services: prod/*
    step: {cpu: 100}
# Problems:
# 4:17: policies[0].step.cpu: the step 100 is above the maximum 64: change one of them
