apiVersion: example.com/v1
kind: Cache
metadata: {name: db}
spec:
  shards: 2
  pod:
    resources: {requests: {cpu: "1", memory: 2Gi}, limits: {cpu: "2", memory: 2Gi}}
status:
  conditions: [{type: Ready, status: "True"}]
