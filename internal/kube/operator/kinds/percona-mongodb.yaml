# Percona Operator for MongoDB. Each replica set, the config servers and mongos are a StatefulSet.
group: psmdb.percona.com
versions: [v1]
kind: PerconaServerMongoDB
plural: perconaservermongodbs
name_label: app.kubernetes.io/instance
managed_by: percona-server-mongodb-operator
annotate: true
derived_setting: wiredTigerCacheSizeGB
observed_generation: status.observedGeneration
paused:
  spec.pause: true
ready:
  status.state: ready
parts:
  - labels: {app.kubernetes.io/component: mongod}
    item: metadata.labels[app.kubernetes.io/replset]
    workload_name: "{metadata.name}-$item"
    container: mongod
    resources: spec.replsets[name=$item].resources
    fixed_replicas: &quorum the members of a replica set form a quorum
  - labels: {app.kubernetes.io/component: cfg}
    workload_name: "{metadata.name}-cfg"
    container: mongod
    resources: spec.sharding.configsvrReplSet.resources
    fixed_replicas: *quorum
  - labels: {app.kubernetes.io/component: mongos}
    workload_name: "{metadata.name}-mongos"
    container: mongos
    resources: spec.sharding.mongos.resources
    replicas: spec.sharding.mongos.size
