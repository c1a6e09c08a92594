{{/*
A process is described by one or more YAML maps, which tidemark.pod merges and turns into a pod:

  command   the subcommand of tidemark
  flags     name: value. Empty values are left out.
  env       name: value, likewise. Connection settings go here, so that commands in `kubectl exec` have them too.
  ports     name: number. Probes go to http or metrics.
  secrets   directory under /etc/tidemark: {name, keys}. Without keys all are mounted, without a name none.
  files     directory under /etc/tidemark: the name of a ConfigMap
  config    whether the policy and the schedules are mounted
  data      whether the volume is mounted
  api       whether it gets a token for the Kubernetes API
  podIP     whether its flags use $(POD_IP)
  labels    further labels of the pod

This file has the parts that several processes share.
*/}}

{{/* Calls the server. Takes (list $ ROLE). */}}
{{- define "tidemark.process.client" -}}
{{- $ := first . }}
{{- $tls := $.Values.tls }}
{{- $hasCA := and $tls.enabled $tls.caKey (or $tls.existingSecret $.Values.server.enabled) }}
env:
  TIDEMARK_SERVER: {{ include "tidemark.serverAddress" $ | quote }}
  TIDEMARK_TOKEN_FILE: /etc/tidemark/token/{{ last . }}
  TIDEMARK_TLS: {{ $tls.enabled }}
  TIDEMARK_INSECURE_TOKEN: {{ not $tls.enabled }} # also for servers, which forward tokens to their leader
  {{- if $hasCA }}
  TIDEMARK_TLS_CA: /etc/tidemark/ca/{{ $tls.caKey }}
  {{- end }}
secrets:
  token: {name: {{ include "tidemark.tokensSecret" $ | quote }}, keys: [{{ last . }}]}
  {{- if $hasCA }}
  ca: {name: {{ include "tidemark.tlsSecret" $ | quote }}, keys: [{{ quote $tls.caKey }}]}
  {{- end }}
{{- end }}

{{/* Connects to ClickHouse. Takes (list $ LOGIN), where LOGIN has user and existingSecret. */}}
{{- define "tidemark.process.clickhouse" -}}
{{- $ := first . }}
{{- $login := last . }}
{{- $secret := $login.existingSecret }}
{{- if include "tidemark.embedded" $ }}
{{- $secret = $secret | default (include "tidemark.name" (list $ "clickhouse")) }}
{{- end }}
{{- with $.Values.clickhouse }}
env:
  TIDEMARK_CLICKHOUSE_ADDR: {{ join "," .addresses | quote }}
  TIDEMARK_CLICKHOUSE_DATABASE: {{ quote .database }}
  TIDEMARK_CLICKHOUSE_USER: {{ quote $login.user }}
  TIDEMARK_CLICKHOUSE_TLS: {{ .tls.enabled }}
  {{- if $secret }}
  TIDEMARK_CLICKHOUSE_PASSWORD_FILE: /etc/tidemark/clickhouse/{{ .passwordKey }}
  {{- end }}
  {{- if .tls.existingSecret }}
  TIDEMARK_CLICKHOUSE_CA: /etc/tidemark/clickhouse-ca/ca.crt
  {{- end }}
secrets:
  clickhouse: {name: {{ quote $secret }}, keys: [{{ quote .passwordKey }}]}
  clickhouse-ca: {name: {{ quote .tls.existingSecret }}, keys: [ca.crt]}
{{- end }}
{{- end }}

{{- define "tidemark.process.cron" -}}
config: true
flags:
  {{- if .Values.schedules }}
  schedules: /etc/tidemark/config/schedules.yaml
  {{- else }}
  period: {{ quote .Values.sources.period }}
  {{- end }}
{{- end }}

{{- define "tidemark.process.kubernetes" -}}
{{- with .Values.sources.kubernetes }}
api: true
env:
  TIDEMARK_SIZINGS_WRITER: {{ include "tidemark.sizingsWriter" $ | quote }}
flags:
  {{- include "tidemark.namingFlags" $ | nindent 2 }}
  namespace: {{ join "," .namespaces | quote }}
  kubelet-insecure-tls: {{ .kubeletInsecureTLS }}
  skip-config-maps: {{ not .readConfigMaps }}
  {{- if .kubeletCASecret }}
  kubelet-ca: /etc/tidemark/kubelet-ca/ca.crt
  {{- else if .kubeletCAConfigMap }}
  kubelet-ca: /etc/tidemark/kubelet-ca-bundle/ca-bundle.crt
files:
  kubelet-ca-bundle: {{ quote .kubeletCAConfigMap }}
  {{- end }}
secrets:
  kubelet-ca: {name: {{ quote .kubeletCASecret }}, keys: [ca.crt]}
{{- end }}
{{- end }}

{{- define "tidemark.process.prometheus" -}}
{{- if and (include "tidemark.sizingsWriter" .) (not .Values.sources.kubernetes.enabled) }}
api: true
env:
  TIDEMARK_SIZINGS_WRITER: {{ include "tidemark.sizingsWriter" . | quote }}
{{- end }}
{{- with .Values.sources.prometheus }}
flags:
  {{- include "tidemark.namingFlags" $ | nindent 2 }}
  prometheus-url: {{ quote .url }}
  backfill: {{ quote .backfill }}
  {{- if .existingSecret }}
  prometheus-http-config: /etc/tidemark/prometheus/http.yaml
  {{- end }}
secrets:
  prometheus: {name: {{ quote .existingSecret }}}
{{- end }}
{{- end }}

{{- define "tidemark.namingFlags" -}}
cluster-name: {{ quote .Values.clusterName }}
{{- with .Values.sources.poolLabel }}
pool-label: {{ quote . }}
{{- end }}
{{- if .Values.sources.serviceName }}
service-name: {{ quote .Values.sources.serviceName }}
{{- else if .Values.clusterName }}
service-name: {{ quote "{{.Cluster}}/{{.Namespace}}/{{.Name}}" }}
{{- end }}
{{- end }}

{{/* The agent for VPA or KEDA. Takes (list $ KIND). */}}
{{- define "tidemark.process.relay" -}}
{{- $ := first . }}
command: [agent, {{ last . }}]
api: true
flags:
  name: {{ include "tidemark.name" . }}.{{ $.Release.Namespace }}
  namespace: {{ join "," (get $.Values (last .)).namespaces | quote }}
  cluster-name: {{ quote $.Values.clusterName }}
{{- end }}
