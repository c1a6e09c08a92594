apiVersion: pingcap.com/v1alpha1
kind: TidbCluster
metadata: {name: db}
spec:
  version: v8.5.0
  pd: &component
    replicas: 2
    requests: {cpu: 1, memory: 2Gi, storage: 10Gi}
    limits: {cpu: 2, memory: 2Gi, storage: 20Gi}
  tikv: *component
  tidb: *component
status:
  pd: {phase: Normal, synced: true}
  tikv: {phase: Normal}
  tidb: {phase: Normal}
