apiVersion: autoscaling.k8s.io/v1
kind: VerticalPodAutoscaler
metadata: {name: db}
spec:
  targetRef: {apiVersion: apps/v1, kind: StatefulSet, name: db}
  recommenders: [{name: tidemark}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: keda-hpa-db}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: db}
  maxReplicas: 9
  metrics:
    - type: External
      external:
        metric: {name: s0-tidemark-replicas, selector: {matchLabels: {scaledobject.keda.sh/name: db}}}
        target: {type: AverageValue, averageValue: 1}
