{{- define "tidemark.rules.source" -}}
- {apiGroups: [""], resources: [pods], verbs: [list, watch]}
- {apiGroups: [apps], resources: [deployments, replicasets, statefulsets, daemonsets], verbs: [list, watch]}
- {apiGroups: [batch], resources: [cronjobs, jobs], verbs: [list, watch]}
- {apiGroups: [autoscaling], resources: [horizontalpodautoscalers], verbs: [list, watch]}
# Tells a team of a wrong annotation or a blocked rescue.
- {apiGroups: [""], resources: [events], verbs: [create]}
# Reads the settings of teams and databases in custom resources.
{{- range include "tidemark.builtInOperators" . | fromYaml }}
- {apiGroups: [{{ .group }}], resources: [{{ .plural }}], verbs: [list, watch]}
{{- end }}
{{- range .Values.agent.customOperators }}
- {apiGroups: [{{ quote .group }}], resources: [{{ quote .plural }}], verbs: [list, watch]}
{{- end }}
{{- if .Values.sources.kubernetes.readConfigMaps }}
# Reads the memory settings of databases.
- {apiGroups: [""], resources: [configmaps], verbs: [list, watch]}
{{- end }}
{{- end }}

{{- define "tidemark.rules.namespaces" -}}
# Reads the settings that teams write on their namespaces.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [list, watch]
  {{- with .Values.sources.kubernetes.namespaces }}
  resourceNames: {{ toJson . }}
  {{- end }}
{{- end }}

{{- define "tidemark.rules.kubelets" -}}
- {apiGroups: [""], resources: [nodes], verbs: [list, watch]}
- {apiGroups: [""], resources: [nodes/metrics], verbs: [get]}
{{- if not .Values.sources.kubernetes.namespaces }}
# Sees which pods pin their nodes, for the estimate of savings.
- {apiGroups: [""], resources: [persistentvolumes], verbs: [list]}
- {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [list]}
{{- end }}
{{- end }}

{{- define "tidemark.rules.agent" -}}
# Notes sizes on workloads, sets replicas, and changes templates where pods cannot be resized in place.
- {apiGroups: [apps], resources: [statefulsets, deployments, daemonsets], verbs: [get, list, watch, patch]}
# Notes sizes on CronJobs, and finds the CronJob of a new pod.
- {apiGroups: [batch], resources: [cronjobs], verbs: [get, list, watch, patch]}
- {apiGroups: [batch], resources: [jobs], verbs: [get]}
- {apiGroups: [""], resources: [pods], verbs: [list, watch]}
- {apiGroups: [""], resources: [pods/resize], verbs: [patch]}
# Records on a pod whether it still has its startup boost.
- {apiGroups: [""], resources: [pods], verbs: [patch]}
# Replaces a pod that is down because a resize did not take, or because its node is full.
- {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
# Tries by a dry run whether a pod would be admitted with a size.
- {apiGroups: [""], resources: [pods], verbs: [create]}
# Finds the template of a pod whose revision is not the latest.
- {apiGroups: [apps], resources: [replicasets, controllerrevisions], verbs: [get]}
# Records the sizes that a pod has had, which bound its resizes while dry runs get no answer.
- {apiGroups: [""], resources: [pods/status], verbs: [patch]}
# Records what it does, and sees when a cluster autoscaler adds a node for a pod.
- {apiGroups: [""], resources: [events], verbs: [create, list]}
# Finds the volumes of a pod before it moves that.
- {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get]}
# Sees at once that a team has turned sizing off for its namespace.
- {apiGroups: [""], resources: [namespaces], verbs: [get]}
# Checks quotas, other autoscalers and disruption budgets before a change.
- {apiGroups: [""], resources: [limitranges, resourcequotas], verbs: [list, watch]}
- {apiGroups: [autoscaling], resources: [horizontalpodautoscalers], verbs: [list, watch]}
- {apiGroups: [autoscaling.k8s.io], resources: [verticalpodautoscalers], verbs: [list]}
- {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [list, watch]}
{{- if .Values.agent.clusterWide }}
# Sees which namespaces match its selector.
- {apiGroups: [""], resources: [namespaces], verbs: [list, watch]}
{{- end }}
{{- if has "deployments" .Values.agent.groups }}
# Keeps groups, which are copies of a Deployment.
- {apiGroups: [apps], resources: [deployments], verbs: [create, update, delete]}
{{- end }}
{{- if has "tidbclusters" .Values.agent.groups }}
# Keeps groups, which are copies of a TidbCluster, and looks for volumes that an earlier one has left.
- {apiGroups: [pingcap.com], resources: [tidbclusters], verbs: [get, create, update, delete]}
- {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list]}
{{- end }}
{{- include "tidemark.rules.operators" . }}
{{- end }}

{{- define "tidemark.rules.nodes" -}}
# Checks that a larger pod fits on a node.
- {apiGroups: [""], resources: [nodes], verbs: [list]}
# Moves no pod whose volume is local to its node.
- {apiGroups: [""], resources: [persistentvolumes], verbs: [get]}
# Counts on no node that has reached its limit of volumes.
- {apiGroups: [storage.k8s.io], resources: [csinodes], verbs: [list]}
{{- if ne (toString .Values.agent.watchAllPods) "false" }}
# Sees what is free on a node, and which pods wait for CPU that it has lent.
- {apiGroups: [""], resources: [pods], verbs: [list, watch]}
{{- end }}
{{- end }}

{{- define "tidemark.rules.election" -}}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, update], resourceNames: [{{ include "tidemark.fullname" . }}]}
# RBAC cannot restrict create to a name.
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
{{- end }}

{{- define "tidemark.rules.standby" -}}
# Elects the replica of the agent that acts.
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, update], resourceNames: [{{ include "tidemark.name" (list . "agent") }}.election]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
{{- end }}

{{- if .Values.sources.kubernetes.enabled }}
{{- $component := include "tidemark.embedded" . | empty | ternary "source-kubernetes" "server" }}
{{- include "tidemark.grant" (dict "root" . "component" $component "rules" "source" "namespaces" .Values.sources.kubernetes.namespaces) }}
{{- include "tidemark.grant" (dict "root" . "component" $component "rules" "kubelets") }}
{{- include "tidemark.grant" (dict "root" . "component" $component "rules" "namespaces") }}
{{- end }}

{{- if include "tidemark.hasAgent" . }}
{{- include "tidemark.grant" (dict "root" . "component" "agent" "rules" "agent" "namespaces" .Values.agent.namespaces) }}
{{- include "tidemark.grant" (dict "root" . "component" "agent" "rules" "nodes") }}
{{- if include "tidemark.agentElects" . }}
{{- include "tidemark.grant" (dict "root" . "component" "agent" "rules" "standby" "namespaces" (list .Release.Namespace)) }}
{{- end }}
{{- end }}

{{- if .Values.clickhouse.addresses }}
{{- include "tidemark.grant" (dict "root" . "component" "server" "rules" "election" "namespaces" (list .Release.Namespace)) }}
{{- end }}
