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
graceful: # Otherwise it deletes the primary, or waits for a person.
  spec.primaryUpdateMethod: switchover
  spec.primaryUpdateStrategy: unsupervised
parts:
  - container: postgres
    resources: spec.resources
    replicas: spec.instances
    deletes_volumes: true
    min_replicas: 2
    setting: {path: spec.postgresql.parameters.shared_buffers, suffix: MB, default: 128MB, within_request: true}
