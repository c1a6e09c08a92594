policies:
  - name: gold
    services: ["prod/*"
# Problems:
# 3:15: not YAML: did not find expected ',' or ']': close the list with ]
