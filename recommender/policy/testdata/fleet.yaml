# A fleet with one of everything.
defaults:
  min: {cpu: 500m, replicas: 1}
  max: {cpu: 32, memory: 128Gi, replicas: 9}
  cool_down: {down: 30m}
  min_change: 3%
  rule: {usage: {memory_headroom: 20%}}

policies:
  - name: gold-databases
    services: ["prod/orders-*", prod/billing]
    labels: {tier: gold}
    catalogue: [{cpu: 8, memory: 32Gi}, {cpu: 2, memory: 8Gi}]
    max_change: {up: 100%, down: 50%}
    mode: {cpu: up-only, memory: observe-only, replicas: off}
    disruption: restart
    lower_hours:
      - {days: [mon-fri], from: "22:00", to: "06:00", zone: Europe/Berlin}
      - {days: [fri-mon]}

  - name: replicas
    services: prod/tikv-?
    rule:
      threshold:
        cpu: {max: 80%, min: 20%}
        memory: {max: 90%}
        for: 30m
        templates:
          - {name: small, cpu: 2, memory: 8Gi, max_replicas: 5}
          - {name: large, cpu: 8, memory: 32Gi}

  - name: ratio
    labels: {team: "data-*", kind: "*"}
    memory_per_core: 4Gi
    rule: {usage: {cpu_percentile: 99.9%}}
    min_change: {down: 12.5%}

  - name: windows
    services: "test/[a-m]*"
    rule: {two_window: {large_window: 2d, max_cpu_use: 70%}}

  - name: asked
    services: "test/*"
    rule: {external: {max_age: 1h30m}}
    mode: observe-only
