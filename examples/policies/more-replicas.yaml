# Like TiDB's autoscaler: add a replica when CPU was above 80 % for ten minutes, and remove one below 20 %. CPU and memory of the
# replicas do not change.
policies:
  - name: tikv
    labels: {component: tikv}
    mode: enforce
    rule:
      threshold:
        cpu: {max: 80%, min: 20%}
        for: 10m
        templates:
          - {name: small, cpu: 2, memory: 8Gi, max_replicas: 6}
          - {name: large, cpu: 8, memory: 32Gi}
    min: {replicas: 3}
    max: {replicas: 12}
    cool_down: {up: 5m, down: 10m}
