apiVersion: acid.zalan.do/v1
kind: postgresql
metadata: {name: db}
spec:
  teamId: shop
  numberOfInstances: 2
  postgresql: {version: "17"}
  volume: {size: 10Gi}
  resources: {requests: {cpu: "1", memory: 2Gi}, limits: {cpu: "2", memory: 2Gi}}
status: {PostgresClusterStatus: Running}
