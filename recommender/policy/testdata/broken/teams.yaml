defaults:
  teams:
    may_set: [mode, minimum, policy]
    policies: [large, lage, proxies]
    profiles: [fast]
    up_to: {mode: observe, min: {memory: 8}}
policies:
  - {name: large, teams: {may_set: [max]}}
  - {name: proxies, containers: envoy}
  - {name: forgotten, mode: enforce}
  - {name: empty, services: a/*, teams: {policies: []}}
# Problems:
# 3:21: defaults.teams.may_set[1]: unknown value "minimum": write policy, profile, mode, disruption, min or max
# 4:23: defaults.teams.policies[1]: there is no policy "lage": add it to policies, or correct the name
# 4:29: defaults.teams.policies[2]: the policy proxies is only for certain containers: list one for whole workloads
# 5:16: defaults.teams.profiles[0]: unknown value "fast": write balanced, lean, live, burstable, stable, threshold or external
# 6:19: defaults.teams.up_to.mode: unknown value "observe": write enforce, observe-only, up-only or off
# 6:42: defaults.teams.up_to.min.memory: "8" is no amount of memory: did you mean 8Mi or 8Gi?
# 8:36: policies[0].teams.may_set: has no effect here: write it in the defaults, or in the policy that selects the team's workloads
# 10:5: policies[2]: selects no service: write services: ["prod/orders-*"], labels: {tier: gold}, or both; settings for all services belong in defaults
# 11:52: policies[3].teams.policies: offers no policy to choose from: list some in teams.policies
