group: apps.kruise.io
versions: [v1alpha1]
kind: DaemonSet
plural: daemonsets
annotate: true
observed_generation: status.observedGeneration
parts:
  - resources: spec.template.spec.containers[name=$container].resources
    replicas: status.desiredNumberScheduled
    fixed_replicas: each node has one
