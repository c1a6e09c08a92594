policies:
  - name: "gold
    services: ["prod/*"]
# Problems:
# 3:17: not YAML: did not find expected key: indent it like the fields beside it, and close the quotes and brackets above
