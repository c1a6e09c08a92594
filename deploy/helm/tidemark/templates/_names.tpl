{{/* The prefix of all names. It leaves room for the longest suffix, and a hash keeps long names distinct. */}}
{{- define "tidemark.fullname" -}}
{{- $chart := .Values.nameOverride | default .Chart.Name }}
{{- $name := contains $chart .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $chart) }}
{{- $name = .Values.fullnameOverride | default $name | replace "." "-" }}
{{- if gt (len $name) 45 }}
{{- $name = printf "%s-%s" (trunc 36 $name) (sha256sum $name | trunc 8) }}
{{- end }}
{{- $name }}
{{- end }}

{{/* The name of a component's objects. Like the next three, it takes (list $ COMPONENT). */}}
{{- define "tidemark.name" -}}
{{ include "tidemark.fullname" (first .) }}{{ if ne (last .) "server" }}-{{ last . }}{{ end }}
{{- end }}

{{/* Selectors are immutable, so they depend on no value. */}}
{{- define "tidemark.selector" -}}
app.kubernetes.io/name: tidemark
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
{{- with last . }}
app.kubernetes.io/component: {{ . }}
{{- end }}
{{- end }}

{{/* A map of further labels may stand between $ and COMPONENT. */}}
{{- define "tidemark.labels" -}}
{{- $ := first . }}
{{- $labels := dict
  "app.kubernetes.io/part-of" "tidemark"
  "app.kubernetes.io/version" ($.Chart.AppVersion | replace "+" "_")
  "app.kubernetes.io/managed-by" $.Release.Service
  "helm.sh/chart" (printf "%s-%s" $.Chart.Name $.Chart.Version | replace "+" "_") }}
{{- $further := rest . | initial | first | default dict }}
{{- merge (include "tidemark.selector" . | fromYaml) $further $.Values.commonLabels $labels | toYaml }}
{{- end }}

{{- define "tidemark.metadata" -}}
name: {{ include "tidemark.name" . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{- include "tidemark.labels" . | nindent 2 }}
{{- end }}

{{- define "tidemark.image" -}}
{{- with .Values.image }}
{{- $tag := .tag | default $.Chart.AppVersion | toJson | trimAll "\"" }}{{/* a commit hash can look like a number */}}
{{- list .registry .repository | compact | join "/" }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ $tag }}{{ end }}
{{- end }}
{{- end }}

{{/* Not empty if one pod runs the server, the sources and ClickHouse. */}}
{{- define "tidemark.embedded" -}}
{{ if and .Values.server.enabled (not .Values.clickhouse.addresses) }}true{{ end }}
{{- end }}

{{- define "tidemark.serviceHost" -}}
{{ include "tidemark.fullname" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "tidemark.serverAddress" -}}
{{ .Values.server.address | default (printf "%s:%v" (include "tidemark.serviceHost" .) .Values.server.ports.grpc) }}
{{- end }}

{{/* The name that clients expect in the server's certificate. */}}
{{- define "tidemark.serverHost" -}}
{{ (printf "//%s" (include "tidemark.serverAddress" .) | urlParse).hostname }}
{{- end }}

{{- define "tidemark.externalURL" -}}
{{- if .Values.server.externalURL }}
{{- .Values.server.externalURL }}
{{- else if .Values.ingress.enabled }}
{{- with .Values.ingress }}http{{ if .tlsSecret }}s{{ end }}://{{ .host }}{{ trimSuffix "/" .path }}{{ end }}
{{- end }}
{{- end }}

{{- define "tidemark.tokensSecret" -}}
{{ .Values.auth.existingSecret | default (include "tidemark.name" (list . "tokens")) }}
{{- end }}

{{- define "tidemark.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (include "tidemark.name" (list . "tls")) }}
{{- end }}
