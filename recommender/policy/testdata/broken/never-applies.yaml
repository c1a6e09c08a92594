policies:
  - name: prod
    services: ["prod/*", "test/*"]
  - name: orders
    services: [prod/orders, "test/*-db"]
    labels: {tier: gold}
  - name: fine
    services: [prod/orders, dev/orders]
  - name: gold
    labels: {tier: "g*"}
  - name: gold-dev
    services: dev/*
    labels: {tier: gold, team: x}
  - name: all
    services: "*/*"
  - name: silver
    labels: {tier: silver}
# Problems:
# 4:5: policies[1]: never applies: policy prod in line 2 comes first and matches all its services: move this one up, or narrow that one
# 11:5: policies[4]: never applies: policy gold in line 9 comes first and matches all its services: move this one up, or narrow that one
# 16:5: policies[6]: never applies: policy all in line 14 comes first and matches all its services: move this one up, or narrow that one
