hold: maybe
defaults: [min]
policies: {name: gold}
# Problems:
# 1:7: hold: "maybe" is not a boolean: write true or false
# 2:11: defaults: is a list: write fields, such as {rule: ...}
# 3:11: policies: selects no service: write services: ["prod/orders-*"], labels: {tier: gold}, or both; settings for all services belong in defaults
