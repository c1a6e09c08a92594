policies:
  - name: gold
    services: prod/*
    rule: usage: {cpu_headroom: 20%}
# Problems:
# 4:16: not YAML: mapping values are not allowed in this context
