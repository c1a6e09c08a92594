# Tidemark's policy file: how services are sized, and what may change them.
#
#   tidemark policy check FILE                          lists its problems
#   tidemark policy explain TENANT/NAME --policy FILE   shows the settings of a service, and where they come from
#   tidemark policy diff FILE                           shows what it would change in the fleet
#   tidemark server --policy FILE                       uses it, and reloads it when it changes
#
# A # without a space after it disables a setting. Under defaults, these lines show the built-in values.

# true stops all changes of all services, including scale-ups after an OOM kill.
hold: false

# Settings for all services. A policy can override each of them.
defaults:
  # How the needed size is computed. The policies at the end show the parameters of each rule.
  #   balanced   a calm CPU request; the memory request follows the day's peak where that is harmless (the rule usage)
  #   lean       less idle CPU, for services that tolerate some throttling (the rule usage)
  #   live       the CPU request follows the load, in place; memory is as in balanced
  #   burstable  as live, and the memory request follows the day's peak also for pods with data, and under any agent
  #   stable     scales up to the peak of 30 hours, and CPU down when 3 hours allow it (the rule two_window)
  #   threshold  adds replicas while utilization is high, removes one while it is low
  #   external   follows an outside recommender
  rule: balanced

  # The smallest size: CPU and memory requests of each replica, and the number of replicas.
  #min: {cpu: 10m, memory: 32Mi, replicas: 0}

  # The largest size, with the same fields; 0 is no maximum. A service above a maximum that you set is scaled down to it. Without
  # cpu and memory here, scale-ups stop at 64 cores and 256Gi, and services that are already larger are not cut.
  # In any field, 100 cores or more are written as millicores, such as 128000m. A bare 500 is refused, as it most often means 500m.
  #max: {replicas: 0}

  # Sizes are multiples of this. Unless you set it, requests that follow the usage move in steps of 5m and 16Mi, and so do those
  # that grow but need less than one step, and CPU that falls below 40m without its limit.
  #step: {cpu: 10m, memory: 64Mi}

  # Smaller changes are skipped, larger ones are made in parts (0% is no maximum). A single value applies to both directions.
  # Unless you set min_change.down, CPU that an agent resizes in place falls when that saves 5%.
  #min_change: {up: 0%, down: 15%}
  #max_change: {up: 0%, down: 0%}

  # How long after a change the next scale-up or scale-down may follow. A scale-up after an OOM kill does not wait.
  #cool_down: {up: 0s, down: 12h}

  # Higher minimums at certain hours, each with the fields of lower_hours and of min. They begin without a cool-down.
  #min_hours: []

  # When services may be scaled down. An empty list means always.
  #lower_hours: []

  # enforce, observe-only (computed and shown, never applied), up-only or off. A single value applies to all three.
  # Without this field, the server's --default-mode applies, which is observe-only in the Helm chart.
  #mode: {cpu: enforce, memory: enforce, replicas: enforce}

  # Whether OOM kills and evictions, requests rejected as out of memory, memory near the limit, thrashing (pressure) and shortages
  # of CPU count: enforce or observe-only (a reason says what they would change). A single value applies to all five.
  #signals: {kill: enforce, refusal: enforce, near_limit: enforce, pressure: enforce, cpu: enforce}

  # How long a service keeps the CPU that it got for a surge of load, from 1m to 1d.
  #surge_window: 1h

  # More CPU for a new pod, until it has been ready for the duration: a factor, or an amount to add.
  #startup_boost: {factor: 1, cpu: 0, duration: 0s}

  # Whether a scale-down may take memory that the page cache uses: keep (no), ignore (yes), auto (keep for StatefulSets, databases of
  # operators and pods with a persistent volume), or probe (15% a day, with a restart, until a step hurts and is undone).
  #page_cache: auto

  # How much memory the cache or heap of an engine is configured to use: auto (as a source reads it; while it is unknown, the limit of
  # a database does not fall), none, an amount, or a share of the limit such as 50%. The annotation tidemark.dev/memory-setting wins.
  #memory_setting: auto

  # What a change may do: none (in place only), rolling (restart one replica at a time), restart (also the only replica).
  #disruption: rolling

  # Whether a replica that still runs is evicted if it stays throttled or near its memory limit for ten minutes on a full node, and another
  # node has room or can be added. That is a restart, so disruption has to allow it. A replica that is down moves without this field,
  # and so does one that is above a request which follows its usage.
  #move_when_short: false

  # With templates, the service stays as its owner declared it, and the rule threshold or external adds groups of replicas beside it.
  # min.replicas and max.replicas are then for all replicas together. The intervals count from the last change of any group.
  #groups: {templates: [], scale_out_interval: 5m, scale_in_interval: 8m20s}

  # Sizes are requests. What becomes of limits: keep (they only rise, unless the pod is Guaranteed or a heap or cache is a share of a
  # limit that equals its request) or ratio (they keep their ratio to the request, and so fall with it).
  #limits: keep

  # Whether a container without a request gets one. That may change the QoS class, which takes new pods.
  #set_missing_requests: false

  # A DaemonSet has a size for each node pool (by-pool), or for each value of the label of nodes that this names, up to 32.
  #node_label: by-pool

  # What teams may set for their own services, by annotations such as tidemark.dev/mode on a workload or a namespace. A team's min and
  # max stay within those of the policy.
  #teams:
    #may_set: [] # any of policy, profile, mode, disruption, min and max
    #policies: [] # those that a team may name; they need no services or labels
    #profiles: [balanced, lean, stable, live, burstable]
    #up_to: {mode: enforce, disruption: restart, min: {cpu: 0, memory: 0, replicas: 10}} # a min of 0 leaves it to max

# A service gets the first policy that matches it.
#policies:
  #- name: shop # unique; shown with each recommendation
    #services: ["prod/orders-*", prod/billing] # globs of tenant/name, of which one must match
    #labels: {tier: gold} # globs of label values, which must all match
    #min: {cpu: 2, memory: 8Gi}
    #min_hours:
      #- {days: mon-fri, from: "07:30", to: "19:00", zone: Europe/Berlin, cpu: 4, memory: 16Gi, replicas: 3}
    #max_change: {down: 50%}
    #lower_hours:
      #- {from: "22:00", to: "06:00", zone: Europe/Berlin} # every night; the default zone is UTC
      #- {days: [sat, sun], zone: Europe/Berlin} # whole days; a range is written mon-fri

  # Only these sizes exist.
  #- name: machines
    #services: "data/*"
    #catalogue: [{cpu: 2, memory: 8Gi}, {cpu: 4, memory: 16Gi}, {cpu: 8, memory: 32Gi}]

  # Each core comes with this much memory, and both change together. With a range such as 1Gi-6.5Gi, they are sized separately, and the
  # one that is too small for the range is raised.
  #- name: fixed-ratio
    #services: "cache/*"
    #memory_per_core: 8Gi

  # A policy with containers is only for these sidecars, in the workloads that its services and labels match. Sidecars that no policy
  # names have the built-in rule and bounds, and none of their limits falls. Mode, signals, hours and disruption follow the workload's
  # policy unless they are given here.
  #- name: proxies
    #containers: [istio-proxy, "log-*"]
    #max: {cpu: 2, memory: 1Gi}

  # With include_main, it is for these containers also where they are the main one.
  #- name: operators
    #containers: manager
    #include_main: true
    #min: {memory: 512Mi}

  # Rules with parameters, all of which are optional. Windows are multiples of 10m, up to 8d; memory_window from 3h to 90d.
  #- name: by-usage
    #services: "web/*"
    #rule:
      #usage:
        #cpu_percentile: 90% # of the CPU peaks that the request covers, from 50% to 100%; a peak is the busiest minute of ten
        #cpu_window: 8d # how far back that percentile looks
        #cpu_headroom: 8% # added to it; the request stays while half as much is left; if you give it without the next two, they are 0%
        #cautious_cpu_headroom: 20% # the least headroom for pods with data, and where throttling at the request would not be seen
        #noise_headroom: 0% # adds this much of the mean change from one peak to the next
        #memory_headroom: 15% # added to the memory peak if usage is steady; if you give it without the next two, they are 0
        #spiky_memory_headroom: 45% # what that rises to as the mean falls to 90% of the peak
        #request_window: 24h # the peak that a memory request follows where that is harmless; with 0s it always covers the memory_window
        #request_headroom: 5% # added to that peak, or 15% for a large pod; the request stays while from 0.5 to 1.5 times as much is left
        #limit_headroom: 50% # the limit of such a request is that far above the peak of the memory_window when less than half is left
        #memory_window: 8d # how far back the memory peak is looked for; 35d covers a monthly job

  #- name: in-place
    #services: "api/*"
    #rule:
      #live: # memory is sized as by usage
        #cpu_window: 1h # how far back the CPU peak is looked for
        #cpu_headroom: 9% # added to a steady load; noisy usage gets up to 50%
        #memory_headroom: 15%
        #spiky_memory_headroom: 45%
        #request_window: 24h
        #request_headroom: 5%
        #limit_headroom: 50%
        #memory_window: 8d

  #- name: under-a-limit
    #services: "batch/*"
    #rule:
      #burstable: # as live, but the memory request follows the request_window wherever the limit can stay
        #cpu_window: 1h
        #cpu_headroom: 9%
        #memory_headroom: 15%
        #spiky_memory_headroom: 45%
        #request_window: 24h
        #request_headroom: 5%
        #limit_headroom: 50%
        #memory_window: 8d

  #- name: by-two-windows
    #services: "analytics/*"
    #rule:
      #two_window:
        #small_window: 3h # its peak allows a scale-down of CPU
        #large_window: 30h # its peak sets the size of a scale-up
        #min_cpu_use: 37.5% # scale CPU down if peak utilization is below this
        #max_cpu_use: 75% # scale CPU up if it is above this
        #stable_memory_headroom: 25% # added to the memory peak if usage varies little
        #spiky_memory_headroom: 10% # added to it if usage varies a lot
        #memory_window: 8d # memory stays above the peak of this time; 30h or 3h frees it sooner

  #- name: by-thresholds
    #services: "tikv/*"
    #rule:
      #threshold:
        #cpu: {max: 80%, min: 20%} # add a replica above max utilization, remove one below min
        #memory: {max: 80%, min: 20%} # the same for memory, which is ignored by default
        #for: 10m # how long utilization must stay beyond a threshold
        # A template caps the replicas of services with its cpu and memory. For replicas of other sizes, see groups.
        #templates: [{name: small, cpu: 2, memory: 8Gi, max_replicas: 6}]

  #- name: with-groups
    #services: "prod/*-tikv"
    #rule:
      #threshold:
        #cpu: {max: 80%, min: 10%, templates: [small, large]} # the groups that it fills, in order; by default all
        #memory: {max: 90%, templates: [large]}
    #groups:
      #templates: # cpu, memory and storage that are left out are those of the service; max_replicas 0 is no maximum
        #- {name: small, cpu: 2, memory: 8Gi, storage: 100Gi, max_replicas: 3}
        #- {name: large, cpu: 8, memory: 32Gi, storage: 500Gi, max_replicas: 2}

  #- name: by-advice
    #services: "ml/*"
    #rule:
      #external: # needs tidemark source external
        #max_age: 1h # older advice is ignored
