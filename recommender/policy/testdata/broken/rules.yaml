defaults:
  rule: leen
policies:
  - name: a
    labels: {x: a}
    rule: {two_window: {}, threshold: {}}
  - name: b
    labels: {x: b}
    rule: {}
  - name: c
    labels: {x: c}
    rule: {two_windows: {}}
  - name: d
    labels: {x: d}
    rule: {autopilot: {}}
  - name: e
    labels: {x: e}
    rule: {two_window: [3h, 30h]}
  - name: f
    labels: {x: f}
    rule: [lean]
# Problems:
# 2:9: defaults.rule: unknown rule "leen": did you mean lean?
# 6:11: policies[0].rule: is not a rule: write balanced, lean, live, burstable, stable, threshold or external, or one rule with parameters, such as {usage: {cpu_headroom: 20%}}
# 9:11: policies[1].rule: is not a rule: write balanced, lean, live, burstable, stable, threshold or external, or one rule with parameters, such as {usage: {cpu_headroom: 20%}}
# 12:12: policies[2].rule.two_windows: unknown rule: did you mean two_window?
# 15:12: policies[3].rule.autopilot: unknown rule: write burstable, external, live, threshold, two_window or usage
# 18:24: policies[4].rule.two_window: is a list: write fields, such as {small_window: ...}
# 21:11: policies[5].rule: is not a rule: write balanced, lean, live, burstable, stable, threshold or external, or one rule with parameters, such as {usage: {cpu_headroom: 20%}}
