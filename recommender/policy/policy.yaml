# Tidemark's policy file: how big services may be, and what may change them.
#
#   tidemark policy check FILE                          finds what is wrong with it
#   tidemark policy explain TENANT/NAME --policy FILE   shows what holds for a service, and why
#   tidemark policy diff FILE                           shows what it would change in the fleet
#   tidemark server --policy FILE                       uses it, and reads it again when it changes
#
# Lines that begin with # and no space are switched off. In defaults they show what holds anyway.

# true stops every change of every service at once.
hold: false

# What a policy does not say comes from here.
defaults:
  # How much a service needs:
  #   balanced   seldom too little, few changes
  #   lean       less idle, for services that may be short of CPU now and then
  #   stable     grows at once to the peak of 30 hours, shrinks when 3 hours allow it
  #   threshold  adds a replica while use is high, removes one while it is low
  #   external   what an outside recommender said
  # or one rule with parameters; those that are not given stay as they are. Headroom is in percent of what was used:
  #   {usage: {cpu_percentile: 99%, cpu_window: 8d, cpu_headroom: 20%, memory_headroom: 15%}}
  #   {threshold: {cpu: {max: 80%, min: 20%}, memory: {max: 80%}, for: 10m}}
  #   {external: {max_age: 1h}}
  rule: balanced

  # The smallest and the largest size: CPU and memory of each replica, and how many replicas. 0 is no limit.
  #min: {cpu: 10m, memory: 32Mi, replicas: 0}
  #max: {cpu: 64, memory: 256Gi, replicas: 0}

  # Sizes are multiples of this.
  #step: {cpu: 50m, memory: 64Mi}

  # Smaller changes are not worth it, larger ones are made in parts (0% is no limit). One value alone is for both directions.
  #min_change: {up: 0%, down: 15%}
  #max_change: {up: 0%, down: 0%}

  # How long a size stays before the next change. A service that ran out of memory never waits.
  #cool_down: {up: 0s, down: 12h}

  # When services may be lowered; without any hours, always.
  #lower_hours: []

  # enforce, observe-only (computed and shown, never applied), up-only or off; for all, or {cpu: enforce, memory: up-only}.
  #mode: enforce

  # What a change may do: none (in place only), rolling (one replica after the other), restart (also the only replica).
  #disruption: rolling

  # Sizes are requests. A limit that equals its request moves with it. For one above its request: keep (it only rises, after an OOM
  # kill, under throttling or to stay above the request) or ratio (it keeps its ratio to the request).
  #limits: keep

  # Whether a container without a request gets one. That may change the QoS class, which takes new pods.
  #set_missing_requests: false

# The first policy that matches a service holds for it. services are globs of names, of which one has to match, and * does not
# match the slash; labels are globs of values, which all have to match.
#policies:
  #- name: shop
    #services: ["prod/orders-*", prod/billing]
    #labels: {tier: gold}
    #min: {cpu: 2, memory: 8Gi}
    #max_change: {down: 50%}
    #lower_hours: [{from: "22:00", to: "06:00", zone: Europe/Berlin}, {days: [sat, sun], zone: Europe/Berlin}]

  # Only these sizes exist.
  #- name: machines
    #services: "data/*"
    #catalogue: [{cpu: 2, memory: 8Gi}, {cpu: 4, memory: 16Gi}, {cpu: 8, memory: 32Gi}]

  # Each core comes with this much memory, and both change together.
  #- name: fixed-ratio
    #services: "cache/*"
    #memory_per_core: 8Gi

  # A policy with containers is only for these sidecars, in the workloads that its services and labels match. Sidecars that no policy
  # names have the built-in rule and bounds, and are never scaled down. Mode, hours and disruption follow the workload's policy
  # unless they are given here.
  #- name: proxies
    #containers: [istio-proxy, "log-*"]
    #max: {cpu: 2, memory: 1Gi}
