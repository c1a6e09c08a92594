{{- if ne .Values.kind "Cluster" }}
{{- $live := dict }}
apiVersion: apps/v1
kind: {{ .Values.kind }}
metadata:
  name: db
  {{- if .Values.handOver }}
  {{- $live = lookup "apps/v1" .Values.kind .Release.Namespace "db" }}
  annotations:
    tidemark.dev/hand-over: replicas
  {{- end }}
spec:
  replicas: {{ dig "spec" "replicas" .Values.replicas $live }}
  minReadySeconds: 10 # A rollout thus stops at a pod that is killed after two seconds, also on a busy machine.
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
    spec:
      containers:
        - name: db
          image: {{ .Values.image }}
          resources: {{ toJson .Values.resources }}
{{- end }}
