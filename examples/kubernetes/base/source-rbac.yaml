# The permissions of `tidemark source kubernetes`. It writes nothing but Events and Sizings.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: tidemark-source
  namespace: tidemark
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tidemark-source
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  - apiGroups: [apps]
    resources: [deployments, replicasets, statefulsets, daemonsets]
    verbs: [list, watch]
  # Optional: for CronJobs, and other workloads that run Jobs.
  - apiGroups: [batch]
    resources: [cronjobs, jobs]
    verbs: [list, watch]
  # Optional: to find the memory settings of databases. Without it, their memory limits do not fall until you state the settings.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [list, watch]
  # Optional: for the settings of teams and databases in custom resources. Keep those that you have.
  - apiGroups: [clickhouse.altinity.com]
    resources: [clickhouseinstallations]
    verbs: [list, watch]
  - apiGroups: [argoproj.io]
    resources: [rollouts]
    verbs: [list, watch]
  - apiGroups: [postgresql.cnpg.io]
    resources: [clusters]
    verbs: [list, watch]
  - apiGroups: [psmdb.percona.com]
    resources: [perconaservermongodbs]
    verbs: [list, watch]
  - apiGroups: [kafka.strimzi.io]
    resources: [kafkanodepools]
    verbs: [list, watch]
  - apiGroups: [pingcap.com]
    resources: [tidbclusters]
    verbs: [list, watch]
  - apiGroups: [acid.zalan.do]
    resources: [postgresqls]
    verbs: [list, watch]
  # Optional: to leave alone what an autoscaler depends on.
  - apiGroups: [autoscaling]
    resources: [horizontalpodautoscalers]
    verbs: [list, watch]
  # Optional: to tell a team of a wrong annotation or a blocked rescue.
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
  # Optional: for --sizings-writer. A ReplicationController names the DeploymentConfig that owns a Sizing.
  - apiGroups: [tidemark.dev]
    resources: [sizings]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [tidemark.dev]
    resources: [sizings/status]
    verbs: [update]
  - apiGroups: [""]
    resources: [replicationcontrollers]
    verbs: [list]
---
# With --namespace, a RoleBinding in each of those namespaces is enough.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: tidemark-source
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: tidemark-source
subjects:
  - kind: ServiceAccount
    name: tidemark-source
    namespace: tidemark
---
# What a RoleBinding cannot grant.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tidemark-source-kubelets
rules:
  # To read the settings that teams write on their namespaces. With --namespace, you can list those in resourceNames.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  # To find the kubelets and scrape them.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [nodes/metrics]
    verbs: [get]
  # Optional: to see which pods pin their nodes, for the estimate of savings. A source with --namespace makes no use of it.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [list]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: tidemark-source-kubelets
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: tidemark-source-kubelets
subjects:
  - kind: ServiceAccount
    name: tidemark-source
    namespace: tidemark
---
# Lets the roles view, edit and admin read Sizings.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tidemark-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [tidemark.dev]
    resources: [sizings]
    verbs: [get, list, watch]
