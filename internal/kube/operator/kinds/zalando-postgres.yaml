# Zalando's Postgres operator, with its default labels. A resource has one StatefulSet, which by default has no owner reference.
# The operator replaces pods itself, and the primary last, after a switchover.
group: acid.zalan.do
versions: [v1]
kind: postgresql
plural: postgresqls
workload_labels: {application: spilo}
name_label: cluster-name
annotate: true
recreates_workloads: true
ready:
  status.PostgresClusterStatus: Running
parts:
  - workload_name: "{metadata.name}"
    container: postgres
    resources: spec.resources
    replicas: spec.numberOfInstances
    min_replicas: 2
    setting: {path: spec.postgresql.parameters.shared_buffers, suffix: MB}
  - workload_name: "{metadata.name}"
    resources: spec.sidecars[name=$container].resources
