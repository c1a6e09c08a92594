apiVersion: argoproj.io/v1alpha1
kind: Rollout
metadata: {name: db}
spec:
  replicas: 2
  selector: {matchLabels: {app: db}}
  strategy: {canary: {}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
        - {name: proxy, image: proxy}
        - name: db
          image: db
          resources: {requests: {cpu: "1", memory: 2Gi}, limits: {cpu: "2", memory: 2Gi}}
status: {phase: Healthy, observedGeneration: "1"}
