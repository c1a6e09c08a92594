default: {mode: off}
rules: []
defaults: {services: prod/*}
policies:
  - name: gold
    services: prod/*
    min: {cpus: 1}
    cooldown: {up: 5m}
    max_change: {upwards: 50%}
    something: 1
# Problems:
# 1:1: default: unknown field: did you mean defaults?
# 2:1: rules: unknown field: write hold, defaults or policies
# 3:12: defaults.services: unknown field: write rule, min, min_hours, max, step, catalogue, memory_per_core, min_change, max_change, cool_down, lower_hours, mode, signals, surge_window, startup_boost, disruption, move_when_short, page_cache, memory_setting, groups, limits, set_missing_requests, node_label or teams
# 7:11: policies[0].min.cpus: unknown field: did you mean cpu?
# 8:5: policies[0].cooldown: unknown field: did you mean cool_down?
# 9:18: policies[0].max_change.upwards: unknown field: write up or down
# 10:5: policies[0].something: unknown field: write name, services, labels, containers, include_main, rule, min, min_hours, max, step, catalogue, memory_per_core, min_change, max_change, cool_down, lower_hours, mode, signals, surge_window, startup_boost, disruption, move_when_short, page_cache, memory_setting, groups, limits, set_missing_requests, node_label or teams
