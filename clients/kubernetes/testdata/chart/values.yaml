kind: Deployment # or StatefulSet, or Cluster
image: db:1
replicas: 2
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {cpu: "2", memory: 2Gi}
# Hands the replicas of a workload or the resources of a Cluster over to the agent, as docs/guides/gitops.md teaches.
handOver: false
