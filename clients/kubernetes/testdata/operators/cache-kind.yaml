group: example.com
versions: [v2, v1]
kind: Cache
plural: caches
ready:
  status.conditions[type=Ready].status: "True"
parts:
  - container: cache
    resources: spec.pod.resources
    replicas: spec.shards
