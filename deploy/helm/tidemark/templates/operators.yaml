{{- /* The custom resources that the agent changes, and whose settings the Kubernetes source reads. */}}
{{- define "tidemark.builtInOperators" -}}
altinity-clickhouse: {group: clickhouse.altinity.com, plural: clickhouseinstallations}
argo-rollouts: {group: argoproj.io, plural: rollouts}
cloudnative-pg: {group: postgresql.cnpg.io, plural: clusters}
percona-mongodb: {group: psmdb.percona.com, plural: perconaservermongodbs}
strimzi: {group: kafka.strimzi.io, plural: kafkanodepools, workload: {group: core.strimzi.io, plural: strimzipodsets}}
tidb: {group: pingcap.com, plural: tidbclusters}
zalando-postgres: {group: acid.zalan.do, plural: postgresqls}
{{- end }}

{{- define "tidemark.rules.operators" -}}
{{- $builtIn := include "tidemark.builtInOperators" . | fromYaml }}
{{- $kinds := list }}
{{- range .Values.agent.operators }}{{ $kinds = append $kinds (get $builtIn .) }}{{ end }}
{{- range .Values.agent.customOperators }}{{ $kinds = append $kinds . }}{{ end }}
{{- range $kinds }}
- {apiGroups: [{{ quote .group }}], resources: [{{ quote .plural }}], verbs: [get, patch]}
{{- with .workload }}
- {apiGroups: [{{ quote .group }}], resources: [{{ quote .plural }}], verbs: [get]}
{{- end }}
{{- end }}
{{- end }}

{{- /* The name changes with the content, as the agent reads the files only when it starts. */}}
{{- define "tidemark.operatorsConfigMap" -}}
{{ include "tidemark.name" (list . "operators") }}-{{ toJson .Values.agent.customOperators | sha256sum | trunc 8 }}
{{- end }}

{{- define "tidemark.process.operators" -}}
{{- $kinds := .Values.agent.operators | default list }}
{{- range $name, $kind := .Values.agent.customOperators }}
  {{- $kinds = append $kinds (printf "/etc/tidemark/operators/%s.yaml" $name) }}
{{- end }}
flags:
  operator: {{ join "," $kinds | quote }}
{{- if .Values.agent.customOperators }}
files:
  operators: {{ include "tidemark.operatorsConfigMap" . }}
{{- end }}
{{- end }}

{{- if .Values.agent.customOperators }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tidemark.operatorsConfigMap" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "tidemark.labels" (list . "agent") | nindent 4 }}
data:
  {{- range $name, $kind := .Values.agent.customOperators }}
  {{ $name }}.yaml: {{ toYaml $kind | quote }}
  {{- end }}
{{- end }}
