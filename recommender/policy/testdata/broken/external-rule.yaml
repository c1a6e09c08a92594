policies:
  - name: gold
    services: prod/*
    rule: {external: {max_age: 0s, url: "http://localhost"}}
# Problems:
# 4:32: policies[0].rule.external.max_age: must be above 0, as older advice is not followed
# 4:36: policies[0].rule.external.url: unknown field: write max_age
