{{- /* The pods have no checksum of these files, because they reload them. */}}
{{- if .Values.server.enabled }}
{{- $files := dict "policy.yaml" (include "tidemark.policy" .) }}
{{- with .Values.schedules }}
  {{- $_ := set $files "schedules.yaml" (kindIs "string" . | ternary . (dict "schedules" . | toYaml)) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
data: {{- toYaml $files | nindent 2 }}
metadata:
  {{- include "tidemark.metadata" (list . "server") | nindent 2 }}
  {{- if include "tidemark.observesByDefault" . }}
  annotations: {tidemark.dev/default-mode: observe-only}
  {{- end }}
{{- end }}
