{{- if eq .Values.kind "Cluster" }}
{{- $live := dict }}
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata:
  name: db
  {{- if .Values.handOver }}
  {{- $live = lookup "postgresql.cnpg.io/v1" "Cluster" .Release.Namespace "db" }}
  annotations:
    tidemark.dev/hand-over: resources
  {{- end }}
spec:
  instances: {{ .Values.replicas }}
  imageName: {{ .Values.image }}
  primaryUpdateMethod: switchover
  primaryUpdateStrategy: unsupervised
  storage: {size: 1Gi}
  resources: {{ dig "spec" "resources" .Values.resources $live | toJson }}
{{- end }}
