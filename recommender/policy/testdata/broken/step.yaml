policies:
  - name: gold
    services: prod/*
    step: {cpu: 80}
# Problems:
# 4:17: policies[0].step.cpu: the step 80 is above the maximum 64: change one of them
