# What a trip through Helm's YAML 1.1 and JSON could change.
x-night: &night [{from: 22:00, to: "06:00", days: [sat, sun]}]
defaults:
  mode: {cpu: off, memory: enforce}
  min: {cpu: 0.5, memory: 8589934592}
  max_change: {down: 25%}
  set_missing_requests: no
policies:
  - {name: gold, services: "*/orders", labels: {version: "1.10", cpu: "false", team: "{{a}}"}, lower_hours: *night, max: {memory: 1099511627776}}
  - {name: rest, services: "*/*", mode: off}
