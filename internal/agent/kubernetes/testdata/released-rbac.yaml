# Permissions of the agent. The tests run it with exactly these.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: tidemark-agent
  namespace: tidemark
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tidemark-agent
rules:
  # Finds a workload, sets its replicas, and changes its pod template where pods cannot be resized in place.
  - apiGroups: [apps]
    resources: [statefulsets, deployments]
    verbs: [get, patch]
  # Resizes pods in place.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [""]
    resources: [pods/resize]
    verbs: [patch]
  # Avoids conflicts with autoscalers, and respects disruption budgets.
  - apiGroups: [autoscaling]
    resources: [horizontalpodautoscalers]
    verbs: [list]
  - apiGroups: [autoscaling.k8s.io]
    resources: [verticalpodautoscalers]
    verbs: [list]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list]
---
# Add one for each namespace whose workloads should be resized.
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: tidemark-agent
  namespace: prod
subjects:
  - kind: ServiceAccount
    name: tidemark-agent
    namespace: tidemark
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: tidemark-agent
---
# Nodes are cluster-scoped. Before replacing pods by larger ones, the agent checks that they fit on a node.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tidemark-agent-nodes
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: tidemark-agent-nodes
subjects:
  - kind: ServiceAccount
    name: tidemark-agent
    namespace: tidemark
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: tidemark-agent-nodes
