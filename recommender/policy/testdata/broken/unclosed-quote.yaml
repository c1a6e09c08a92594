policies:
  - name: "gold
    services: ["prod/*"]
# Problems:
# 3:17: not YAML: did not find expected key while parsing a block mapping that begins in line 2
