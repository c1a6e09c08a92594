policies:
  - name: gold
    services: prod/*
    mode: {cpu: up, memory: enfroce, disk: off}
    disruption: rollling
  - name: silver
    labels: {tier: silver}
    mode: observe
# Problems:
# 4:17: policies[0].mode.cpu: unknown value "up": write enforce, observe-only, up-only or off
# 4:29: policies[0].mode.memory: unknown value "enfroce": did you mean enforce?
# 4:38: policies[0].mode.disk: unknown field: write cpu, memory or replicas
# 5:17: policies[0].disruption: unknown value "rollling": did you mean rolling?
# 8:11: policies[1].mode: unknown value "observe": write enforce, observe-only, up-only or off
