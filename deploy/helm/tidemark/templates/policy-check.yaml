{{- /*
A server does not start with an invalid policy, and a schema cannot tell that, say, a minimum is above the maximum. So the new image checks
a changed policy before it replaces the one in force. An install needs no check, as there is no server to lose.
*/}}
{{- $policy := include "tidemark.policy" . }}
{{- if and .Values.policyCheck.enabled .Values.policy (ne $policy (include "tidemark.livePolicy" .)) }}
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
{{- $process := printf "{command: [policy, check, /etc/tidemark/policy/policy.yaml], flags: {default-mode: observe-only}, files: {policy: %s}}" (include "tidemark.name" $id) }}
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
  template: {{- include "tidemark.hookPod" (list . "policy-check" $process) | nindent 4 }}
{{- end }}
