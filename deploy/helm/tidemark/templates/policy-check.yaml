{{- /*
A server does not start with an invalid policy, and a schema cannot tell that, say, a minimum is above the maximum. So the new image checks
a changed policy before it replaces the one in force. An install needs no check, as there is no server to lose.
*/}}
{{- $policy := include "tidemark.policy" . }}
{{- $isEnabled := .Values.policyCheck | default dict | dig "enabled" true }}
{{- if and $isEnabled .Values.policy (ne $policy (include "tidemark.livePolicy" .)) }}
{{- $id := list . "policy-check" }}
apiVersion: v1
kind: ConfigMap
data: {{- dict "policy.yaml" $policy | toYaml | nindent 2 }}
metadata:
  {{- include "tidemark.metadata" $id | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
---
{{- /* The pod may run where the server does. It gets no extra volumes or variables, which may name objects that this upgrade creates. */}}
{{- $values := pick .Values.server "nodeSelector" "tolerations" "priorityClassName" "hostNetwork" "podSecurityContext" "securityContext" }}
{{- range list "extraEnv" "extraVolumes" "extraVolumeMounts" }}{{ $_ := set $values . list }}{{ end }}
{{- $_ := set $values "resources" (fromYaml "{requests: {cpu: 100m, memory: 64Mi}, limits: {cpu: 500m, memory: 256Mi}}") }}
{{- /* The sidecar of a service mesh would keep the Job from ending. */}}
{{- $_ = set $values "podLabels" (merge (dict "sidecar.istio.io/inject" "false") (.Values.server.podLabels | default .Values.podLabels | default dict)) }}
{{- $_ = set $values "podAnnotations" (merge (dict "linkerd.io/inject" "disabled") (.Values.podAnnotations | default dict)) }}
{{- $process := printf "{command: [policy, check, /etc/tidemark/policy/policy.yaml], files: {policy: %s}}" (include "tidemark.name" $id) }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "tidemark.metadata" $id | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1" # before the migrations
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 600 # Argo CD would wait for ever for a pod that cannot start
  template:
    {{- include "tidemark.pod" (dict "root" . "component" "policy-check" "values" $values "job" true "process" (list $process)) | nindent 4 }}
{{- end }}
