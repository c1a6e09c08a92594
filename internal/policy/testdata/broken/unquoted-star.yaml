policies:
  - name: gold
    services: [*/orders]
# Problems:
# 3:16: not YAML: unknown anchor '/orders' referenced
