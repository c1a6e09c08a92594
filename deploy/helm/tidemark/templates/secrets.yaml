{{- /* Each value is generated once: an upgrade looks it up in the cluster. */}}
{{- if and .Values.server.enabled (not .Values.auth.existingSecret) }}
{{- $live := lookup "v1" "Secret" .Release.Namespace (include "tidemark.tokensSecret" .) }}
{{- $lines := list }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "tidemark.metadata" (list . "tokens") | nindent 2 }}
data:
  {{- range $role := list "viewer" "operator" "source" "agent" }}
  {{- $token := dig "data" $role "" $live | b64dec | default (randAlphaNum 32) }}
  {{- $lines = append $lines (printf "%s %s %s" $role $role (trim $token | sha256sum)) }}
  {{ $role }}: {{ b64enc $token }}
  {{- end }}
  tokens: {{ concat $lines .Values.auth.extraTokens | join "\n" | b64enc }}
{{- end }}

{{- if and (include "tidemark.embedded" .) (not .Values.clickhouse.existingSecret) }}
{{- $live := lookup "v1" "Secret" .Release.Namespace (include "tidemark.name" (list . "clickhouse")) }}
{{- $key := .Values.clickhouse.passwordKey }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "tidemark.metadata" (list . "clickhouse") | nindent 2 }}
data:
  {{ quote $key }}: {{ dig "data" $key "" $live | default (randAlphaNum 32 | b64enc) }}
{{- end }}
