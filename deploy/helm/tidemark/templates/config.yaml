{{- /* The pods have no checksum of these files, because they reload them. */}}
{{- if .Values.server.enabled }}
{{- $policy := .Values.policy | default "defaults: {}" }}
{{- if not (kindIs "string" $policy) }}
  {{- /* Helm reads the mode `off` as false. */}}
  {{- $policy = regexReplaceAll "(?m)^([ -]*(mode|cpu|memory|replicas)): false$" (toYaml $policy) "${1}: off" }}
{{- end }}
{{- $files := dict "policy.yaml" $policy }}
{{- with .Values.schedules }}
  {{- $_ := set $files "schedules.yaml" (kindIs "string" . | ternary . (dict "schedules" . | toYaml)) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
data: {{- toYaml $files | nindent 2 }}
metadata: {{- include "tidemark.metadata" (list . "server") | nindent 2 }}
{{- end }}
