# TiDB Operator 1.x. Each component is a StatefulSet. Its requests and limits are inline, with its storage among them.
group: pingcap.com
versions: [v1alpha1]
kind: TidbCluster
plural: tidbclusters
name_label: app.kubernetes.io/instance
managed_by: tidb-operator
annotate: true
paused:
  spec.paused: true
rolling:
  status.pd.phase: &changing [Upgrade, Scale, Suspend]
  status.tikv.phase: *changing
  status.tidb.phase: *changing
parts:
  - labels: {app.kubernetes.io/component: tidb}
    workload_name: "{metadata.name}-tidb"
    container: tidb
    resources: spec.tidb
    replicas: spec.tidb.replicas
  - labels: {app.kubernetes.io/component: tikv}
    workload_name: "{metadata.name}-tikv"
    container: tikv
    resources: spec.tikv
    fixed_replicas: adding or removing a store moves data
  - labels: {app.kubernetes.io/component: pd}
    workload_name: "{metadata.name}-pd"
    container: pd
    resources: spec.pd
    fixed_replicas: its members form a quorum
