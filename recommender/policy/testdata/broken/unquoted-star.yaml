policies:
  - name: gold
    services: [*/orders]
# Problems:
# 3:16: not YAML: unknown anchor '/orders' referenced: put text that begins with * into quotes, such as "*/orders"
