policies:
  - name: none
  - name: empty
    services: []
  - name: no-labels
    labels: {}
  - name: null-label
    labels: {tier: null}
# Problems:
# 2:5: policies[0]: selects no service: write services: ["prod/orders-*"], labels: {tier: gold}, or both; settings for all services belong in defaults
# 3:5: policies[1]: selects no service: write services: ["prod/orders-*"], labels: {tier: gold}, or both; settings for all services belong in defaults
# 5:5: policies[2]: selects no service: write services: ["prod/orders-*"], labels: {tier: gold}, or both; settings for all services belong in defaults
# 8:20: policies[3].labels.tier: has no value: give it one, or remove the field
