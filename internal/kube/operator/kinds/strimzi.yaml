# Strimzi. A node pool owns a StrimziPodSet, which owns the pods.
group: kafka.strimzi.io
versions: [v1, v1beta2]
kind: KafkaNodePool
plural: kafkanodepools
workload: {group: core.strimzi.io, versions: [v1, v1beta2], kind: StrimziPodSet, plural: strimzipodsets}
pod_label: strimzi.io/controller-name
name_label: strimzi.io/pool-name
annotate: true
restarts_stuck_resizes: true
observed_generation: status.observedGeneration
updated_replicas: status.currentPods
parts:
  - workload_name: "{metadata.labels[strimzi.io/cluster]}-{metadata.name}"
    container: kafka
    resources: spec.resources
    replicas: spec.replicas
    fixed_replicas: a new broker gets no partitions, and one that has partitions cannot be removed
