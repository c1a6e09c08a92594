group: apps.kruise.io
versions: [v1beta1]
kind: StatefulSet
plural: statefulsets
annotate: true
observed_generation: status.observedGeneration
parts:
  - resources: spec.template.spec.containers[name=$container].resources
    replicas: spec.replicas
