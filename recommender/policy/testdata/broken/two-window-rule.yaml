policies:
  - name: gold
    services: prod/*
    rule: {two_window: {small_window: 30h, large_window: 3h, min_cpu_use: 80%}}
  - name: silver
    services: test/*
    rule: {two_window: {small_window: 15m, large_window: 9d}}
# Problems:
# 4:39: policies[0].rule.two_window.small_window: the small window must be shorter than the large one
# 4:75: policies[0].rule.two_window.min_cpu_use: min_cpu_use must be below max_cpu_use, and that at most 100%
# 7:39: policies[1].rule.two_window.small_window: must be a multiple of 10m, up to 8d
# 7:58: policies[1].rule.two_window.large_window: must be a multiple of 10m, up to 8d
