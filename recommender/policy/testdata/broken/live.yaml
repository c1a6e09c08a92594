policies:
  - name: short
    services: "a/*"
    rule: {usage: {memory_window: 2h}}
  - name: long
    services: "b/*"
    rule: {two_window: {memory_window: 91d}}
  - name: coupled
    services: "c/*"
    rule: live
    memory_per_core: 4Gi
# Problems:
# 4:35: policies[0].rule.usage.memory_window: "2h" is not a memory window: write a multiple of 10m, from 3h to 90d
# 7:40: policies[1].rule.two_window.memory_window: "91d" is not a memory window: write a multiple of 10m, from 3h to 90d
# 10:11: policies[2].rule.live: the rule live moves CPU alone: remove catalogue and memory_per_core, or choose another rule
