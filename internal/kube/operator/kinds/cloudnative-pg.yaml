# CloudNativePG. The Cluster owns its pods.
group: postgresql.cnpg.io
versions: [v1]
kind: Cluster
plural: clusters
pod_label: cnpg.io/cluster
annotate: true
paused:
  metadata.annotations[cnpg.io/reconciliationLoop]: disabled
  metadata.annotations[cnpg.io/reconcilePodSpec]: disabled
  metadata.annotations[cnpg.io/hibernation]: "on"
ready:
  status.phase: Cluster in healthy state
parts:
  - container: postgres
    resources: spec.resources
    replicas: spec.instances
