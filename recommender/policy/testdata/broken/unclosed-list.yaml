policies:
  - name: gold
    services: ["prod/*"
# Problems:
# 4:1: not YAML: did not find expected ',' or ']' while parsing a flow sequence that begins in line 3
