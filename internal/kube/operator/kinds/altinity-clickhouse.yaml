# Altinity's operator for ClickHouse. Each host is a StatefulSet, whose template has the name of its pod template.
# The operator copies annotations to all pods, which would restart them.
group: clickhouse.altinity.com
versions: [v1]
kind: ClickHouseInstallation
plural: clickhouseinstallations
name_label: clickhouse.altinity.com/chi
shard_labels: [clickhouse.altinity.com/cluster, clickhouse.altinity.com/shard]
paused:
  spec.stop: &yes ["true", "yes", "on", "1", enable, enabled]
  spec.suspend: *yes
  spec.troubleshoot: *yes
ready:
  status.status: Completed
parts:
  - item: spec.template.metadata.name
    workload_name: chi-{metadata.name}-*
    resources: spec.templates.podTemplates[name=$item].spec.containers[name=$container].resources
    fixed_replicas: each StatefulSet is one host, and the layout sets their number
