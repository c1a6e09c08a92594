policies:
  - name: gold
    services: ["prod/*"]
    min: {cpu: 1
# Problems:
# 4:10: not YAML: did not find expected ',' or '}': close the map with }
