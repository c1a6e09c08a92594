apiVersion: psmdb.percona.com/v1
kind: PerconaServerMongoDB
metadata: {name: db}
spec:
  image: mongod
  replsets:
    - name: rs0
      size: 2
      resources: &resources {requests: {cpu: "1", memory: 2Gi}, limits: {cpu: "2", memory: 2Gi}}
    - {name: rs1, size: 2, resources: *resources}
  sharding:
    enabled: true
    configsvrReplSet: {size: 2, resources: *resources}
    mongos: {size: 2, resources: *resources}
status: {state: ready, observedGeneration: 1, ready: 8, size: 8}
