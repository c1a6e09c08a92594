{{- /* The sources as Deployments. With the embedded ClickHouse they are part of server.yaml. */}}
{{- if not (include "tidemark.embedded" .) }}
{{- $values := .Values.sources }}
{{- $sources := dict }}
{{- if $values.kubernetes.enabled }}
  {{- $usage := printf "flags: {skip-usage: %t}" (ne $values.prometheus.url "") }}
  {{- $process := list (include "tidemark.process.kubernetes" .) $usage }}
  {{- if .Values.agent.customOperators }}
    {{- $process = append $process (include "tidemark.process.operators" .) }}
  {{- end }}
  {{- $_ := set $sources "kubernetes" $process }}
{{- end }}
{{- if $values.prometheus.url }}
  {{- $_ := set $sources "prometheus" (list (include "tidemark.process.prometheus" .) "flags: {ingest: true}") }}
{{- end }}
{{- if .Values.server.enabled }}
  {{- $_ := set $sources "cron" (list (include "tidemark.process.cron" .)) }}
  {{- $_ := set $sources "clickhouse" (list (include "tidemark.process.clickhouse" (list . .Values.clickhouse))) }}
{{- end }}

{{- range $name, $process := $sources }}
{{- include "tidemark.client" (dict "root" $ "component" (print "source-" $name) "values" $values "role" "source"
  "process" (append $process (printf "command: [source, %s]" $name))
  "extraArgs" (dig $name "extraArgs" list $values) "metricsPort" (get $values.metricsPorts $name)) }}
{{- end }}
{{- end }}
