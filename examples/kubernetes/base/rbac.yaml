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
  # Notes sizes on workloads, sets their replicas, and changes their pod templates where pods cannot be resized in place.
  - apiGroups: [apps]
    resources: [statefulsets, deployments, daemonsets]
    verbs: [get, list, watch, patch]
  # Notes sizes on CronJobs, and finds the CronJob of a new pod.
  - apiGroups: [batch]
    resources: [cronjobs]
    verbs: [get, list, watch, patch]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get]
  # Finds the template of a pod whose revision is not the latest.
  - apiGroups: [apps]
    resources: [replicasets, controllerrevisions]
    verbs: [get]
  # Resizes pods in place, and records on a pod whether it still has its startup boost.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch, patch]
  - apiGroups: [""]
    resources: [pods/resize]
    verbs: [patch]
  # Records the sizes that a pod has had, which bound its resizes while dry runs get no answer.
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
  # Replaces a pod that is down because a resize did not take, or because its node is full.
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  # Tries by a dry run whether a pod would be admitted with a size.
  - apiGroups: [""]
    resources: [pods]
    verbs: [create]
  # Records what it does, and sees when a cluster autoscaler adds a node for a pod.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, list]
  # Finds the volumes of a pod before it moves that.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get]
  # Sees at once that a team has turned sizing off for its namespace.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  # Checks that new pods will be admitted before it replaces any.
  - apiGroups: [""]
    resources: [limitranges, resourcequotas]
    verbs: [list, watch]
  # Avoids conflicts with autoscalers, and respects disruption budgets.
  - apiGroups: [autoscaling]
    resources: [horizontalpodautoscalers]
    verbs: [list, watch]
  - apiGroups: [autoscaling.k8s.io]
    resources: [verticalpodautoscalers]
    verbs: [list]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list, watch]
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
# Nodes are shared by all namespaces.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tidemark-agent-nodes
rules:
  # Gives pods no more than fits on a node.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
  # Moves no pod whose volume is local to its node.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
  # Counts on no node that has reached its limit of volumes.
  - apiGroups: [storage.k8s.io]
    resources: [csinodes]
    verbs: [list]
  # Sees what is free on a node, and which pods wait for CPU that it has lent. The agent also works without this rule, as
  # docs/reference/agent.md describes.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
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
