apiVersion: apps.kruise.io/v1alpha1
kind: DaemonSet
metadata: {name: db}
spec:
  template:
    spec:
      containers:
        - name: db
          resources: {requests: {cpu: "1", memory: 2Gi}, limits: {cpu: "2", memory: 2Gi}}
status:
  observedGeneration: 1
  desiredNumberScheduled: 2
