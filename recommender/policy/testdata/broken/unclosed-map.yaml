policies:
  - name: gold
    services: ["prod/*"]
    min: {cpu: 1
# Problems:
# 5:1: not YAML: did not find expected ',' or '}' while parsing a flow mapping that begins in line 4
