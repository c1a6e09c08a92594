policies:
  - name: gold
    services: prod/*
    cool_down: {up: 5, down: -1h}
  - name: silver
    services: test/*
    cool_down: 7 days
  - name: bronze
    services: dev/*
    cool_down: {up: 99999d, down: 99999999h}
# Problems:
# 4:21: policies[0].cool_down.up: "5" is not a duration: write one such as 90s, 1h30m or 7d (units: ms, s, m, h, d, w, y)
# 4:30: policies[0].cool_down.down: "-1h" is not a duration: write one such as 90s, 1h30m or 7d (units: ms, s, m, h, d, w, y)
# 7:16: policies[1].cool_down: "7 days" is not a duration: write one such as 90s, 1h30m or 7d (units: ms, s, m, h, d, w, y)
# 10:21: policies[2].cool_down.up: "99999d" is too long: write at most 20y
# 10:35: policies[2].cool_down.down: "99999999h" is not a duration: write one such as 90s, 1h30m or 7d (units: ms, s, m, h, d, w, y)
