{{- with .Values.serviceMonitor }}
{{- if .enabled }}
---
# Finds all sources and agents, which are the pods with a port named metrics.
apiVersion: v1
kind: Service
metadata: {{- include "tidemark.metadata" (list $ "metrics") | nindent 2 }}
spec:
  clusterIP: None
  selector: {{- include "tidemark.selector" (list $ "") | nindent 4 }}
  ports:
    - {name: metrics, port: 8435, targetPort: metrics}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "tidemark.metadata" (list $ .labels "monitoring") | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "tidemark.selector" (list $ "") | nindent 6 }}
  jobLabel: app.kubernetes.io/instance
  endpoints:
    - port: metrics
      interval: {{ .interval }}
      relabelings: {{ toJson .relabelings }}
    {{- if $.Values.server.enabled }}
    {{- $paths := list "/metrics" }}
    {{- $tokenKey := .tokenKey | default (ternary "" "viewer" (not (empty $.Values.auth.existingSecret))) }}
    {{- if and .serviceAlerts $tokenKey }}
      {{- $paths = append $paths "/v1/metrics/alerts" }}
    {{- end }}
    {{- if .serviceSizes }}
      {{- $_ := required "serviceMonitor.serviceSizes needs serviceMonitor.tokenKey: name a key of auth.existingSecret that has a token" $tokenKey }}
      {{- $paths = append $paths "/v1/metrics/sizes" }}
    {{- end }}
    {{- $monitor := . }}
    {{- range $path := $paths }}
    - port: http
      interval: {{ $monitor.interval }}
      {{- if eq $path "/metrics" }}
      relabelings: {{ toJson $monitor.relabelings }}
      {{- else }}
      path: {{ $path }}
      # The label service is Tidemark's, and not the name of the Service that is scraped.
      honorLabels: true
      authorization:
        credentials: {name: {{ include "tidemark.tokensSecret" $ | quote }}, key: {{ quote $tokenKey }}}
      relabelings: {{ concat (list (dict "sourceLabels" (list "__metrics_path__") "targetLabel" "metrics_path")) $monitor.relabelings | toJson }}
      {{- end }}
      {{- if $.Values.tls.enabled }}
      scheme: https
      tlsConfig:
        serverName: {{ include "tidemark.serverHost" $ | quote }}
        {{- with $.Values.tls.caKey }}
        ca:
          secret: {name: {{ include "tidemark.tlsSecret" $ | quote }}, key: {{ quote . }}}
        {{- end }}
      {{- end }}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}

{{- if .Values.prometheusRule.enabled }}
{{- /* Each alert sees only this release. Without a server, only those about sources and agents apply. */}}
{{- $scope := printf "namespace=%q" .Release.Namespace }}
{{- if .Values.serviceMonitor.enabled }}
  {{- $scope = printf "%s,job=%q" $scope .Release.Name }}
{{- end }}
{{- $alerts := .Files.Get "files/alerts.yaml" | fromYaml }}
{{- range $group := $alerts.groups }}
  {{- $rules := list }}
  {{- range .rules }}
    {{- $applies := or $.Values.server.enabled (regexMatch "tidemark_(agent|source|component)_" .expr) }}
    {{- if and $applies (not (has .alert $.Values.prometheusRule.disabledAlerts)) }}
      {{- $expr := regexReplaceAll `tidemark_\w+` .expr (printf "${0}{%s}" $scope) | replace "}{" "," }}
      {{- $rules = append $rules (set . "expr" $expr) }}
    {{- end }}
  {{- end }}
  {{- $_ := set $group "rules" $rules }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "tidemark.metadata" (list . .Values.prometheusRule.labels "monitoring") | nindent 2 }}
spec: {{- toYaml $alerts | nindent 2 }}
{{- end }}

{{- if .Values.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "tidemark.metadata" (list . .Values.dashboard.labels "dashboard") | nindent 2 }}
  annotations: {{- toYaml .Values.dashboard.annotations | nindent 4 }}
data:
  tidemark.json: | {{- .Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
