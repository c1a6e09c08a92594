policies:
  - name: gold
    services: prod/*
    min: {cpu: 1, cpu: 2}
    mode: off
    mode: enforce
# Problems:
# 4:19: policies[0].min.cpu: is given twice, first in line 4: keep one of the two
# 6:5: policies[0].mode: is given twice, first in line 5: keep one of the two
