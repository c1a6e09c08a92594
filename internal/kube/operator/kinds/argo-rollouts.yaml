# Argo Rollouts. A Rollout owns ReplicaSets, and may take its template from a Deployment.
group: argoproj.io
versions: [v1alpha1]
kind: Rollout
plural: rollouts
hash_label: rollouts-pod-template-hash
template_ref: spec.workloadRef
annotate: true
observed_generation: status.observedGeneration
paused:
  spec.paused: true
  status.abort: true # any change of the template would start the aborted release again
ready:
  status.phase: Healthy
parts:
  - resources: spec.template.spec.containers[name=$container].resources
    replicas: spec.replicas
  - resources: spec.template.spec.initContainers[name=$container].resources
