{{- /* The pods have no checksum of these files, because they reload them. */}}
{{- if .Values.server.enabled }}
{{- $files := dict "policy.yaml" (include "tidemark.policy" .) }}
{{- with .Values.schedules }}
  {{- $_ := set $files "schedules.yaml" (kindIs "string" . | ternary . (dict "schedules" . | toYaml)) }}
{{- end }}
{{- if .Values.hold }}
  {{- $_ := set $files "hold" "All changes are on hold while this file exists." }}
{{- end }}
apiVersion: v1
kind: ConfigMap
data: {{- toYaml $files | nindent 2 }}
metadata:
  {{- include "tidemark.metadata" (list . "server") | nindent 2 }}
  {{- if and .Values.policy (kindIs "string" .Values.policy) }}
  annotations: {tidemark.dev/policy-from: file} # for validate-policy.yaml
  {{- end }}
{{- end }}
