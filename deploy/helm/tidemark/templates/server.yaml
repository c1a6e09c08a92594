{{- define "tidemark.process.server" -}}
{{- $embedded := include "tidemark.embedded" . }}
{{- $server := .Values.server }}
{{- if $embedded }}
command: [up]
data: true
{{- else }}
command: [server]
api: true
podIP: true
{{- end }}
config: true
ports: {{ toJson $server.ports }}
flags:
  listen: ":{{ $server.ports.grpc }}"
  http-listen: ":{{ $server.ports.http }}"
  external-url: {{ include "tidemark.externalURL" . | quote }}
  tokens: /etc/tidemark/tokens/tokens
  default-mode: observe-only
  hold-file: /etc/tidemark/config/hold
  brake: {{ $server.brake | default "off" | quote }}
  workers: {{ quote $server.workers }}
  batch-size: {{ quote $server.batchSize }}
  max-attempts: {{ with $server.maxAttempts }}{{ int . | quote }}{{ end }}
  min-backoff: {{ quote $server.minBackoff }}
  max-backoff: {{ quote $server.maxBackoff }}
  {{- if .Values.tls.enabled }}
  tls-cert: /etc/tidemark/tls/tls.crt
  tls-key: /etc/tidemark/tls/tls.key
  {{- end }}
  {{- if $embedded }}
  kubernetes: {{ .Values.sources.kubernetes.enabled }}
  {{- else }}
  leader-elect: true # also for one replica, as two run during a rollout
  lease: {{ .Release.Namespace }}/{{ include "tidemark.fullname" . }}
  advertise: "[$(POD_IP)]:{{ $server.ports.grpc }}" # the brackets are for IPv6
  {{- end }}
env:
  TIDEMARK_POLICY: /etc/tidemark/config/policy.yaml
  TIDEMARK_DEFAULT_MODE: observe-only # for the commands of policy
  TIDEMARK_CPU_PRICE: {{ $server.prices.cpu }}
  TIDEMARK_MEMORY_PRICE: {{ $server.prices.memory }}
  TIDEMARK_CURRENCY: {{ quote $server.prices.currency }}
  {{- if $embedded }}
  TIDEMARK_DATA: /var/lib/tidemark
  {{- end }}
  {{- if not .Values.tls.existingSecret }}{{/* whose certificate may lack localhost */}}
  TIDEMARK_SERVER: localhost:{{ $server.ports.grpc }}
  {{- end }}
secrets:
  tokens: {name: {{ include "tidemark.tokensSecret" . | quote }}, keys: [tokens]}
  {{- if .Values.tls.enabled }}
  tls: {name: {{ include "tidemark.tlsSecret" . | quote }}, keys: [tls.crt, tls.key]}
  {{- end }}
{{- end }}

{{- if .Values.server.enabled }}
{{- $id := list . "server" }}
{{- $embedded := include "tidemark.embedded" . }}
{{- $extraArgs := .Values.server.extraArgs }}
{{- $process := list
  (include "tidemark.process.client" (list . "operator"))
  (include "tidemark.process.clickhouse" (list . .Values.clickhouse))
  (include "tidemark.process.server" .) }}
{{- if $embedded }}
  {{- $process = append $process (include "tidemark.process.cron" .) }}
  {{- if .Values.sources.kubernetes.enabled }}
    {{- $process = append $process (include "tidemark.process.kubernetes" .) }}
    {{- if .Values.agent.customOperators }}
      {{- $process = append $process (include "tidemark.process.operators" .) }}
    {{- end }}
    {{- $extraArgs = concat $extraArgs .Values.sources.kubernetes.extraArgs }}
  {{- end }}
  {{- if .Values.sources.prometheus.url }}
    {{- $process = append $process (include "tidemark.process.prometheus" .) }}
    {{- $extraArgs = concat $extraArgs .Values.sources.prometheus.extraArgs }}
  {{- end }}
{{- end }}
{{- include "tidemark.deployment" (dict "root" . "component" "server" "values" .Values.server
  "process" $process "extraArgs" $extraArgs "rolling" (not $embedded)) }}

{{- if gt (int .Values.server.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "tidemark.metadata" $id | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "tidemark.selector" $id | nindent 6 }}
{{- end }}
{{- end }}
