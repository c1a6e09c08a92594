{{- define "tidemark.rules.keda" -}}
# Finds the workload of a ScaledObject, and reads how many replicas it has.
- {apiGroups: [autoscaling], resources: [horizontalpodautoscalers], verbs: [list, watch]}
- {apiGroups: [apps], resources: [deployments, statefulsets], verbs: [list, watch]}
{{- end }}

{{- define "tidemark.process.scaler" -}}
{{- with .Values.keda }}
ports: {scaler: {{ .port }}}
flags:
  scaler-listen: ":{{ .port }}"
  {{- if .insecure }}
  insecure: true
  {{- else }}
  scaler-cert: /etc/tidemark/scaler/tls.crt
  scaler-key: /etc/tidemark/scaler/tls.key
  scaler-client-ca: /etc/tidemark/scaler-client/ca.crt
secrets:
  scaler: {name: {{ .existingSecret | default (include "tidemark.name" (list $ "keda")) | quote }}, keys: [tls.crt, tls.key]}
  scaler-client: {name: {{ .existingSecret | default (include "tidemark.name" (list $ "keda-client")) | quote }}, keys: [ca.crt]}
  {{- end }}
{{- end }}
{{- end }}

{{- $keda := .Values.keda }}
{{- if $keda.enabled }}
{{- $id := list . "keda" }}
{{- $name := include "tidemark.name" $id }}
{{- $process := list (include "tidemark.process.relay" $id) (include "tidemark.process.scaler" .) }}
{{- include "tidemark.client" (dict "root" . "component" "keda" "values" $keda "role" "agent"
  "process" $process "extraArgs" $keda.extraArgs "metricsPort" $keda.metricsPort "rolling" true) }}
{{- include "tidemark.grant" (dict "root" . "component" "keda" "rules" "keda" "namespaces" $keda.namespaces) }}
---
apiVersion: v1
kind: Service
metadata: {{- include "tidemark.metadata" $id | nindent 2 }}
spec:
  selector: {{- include "tidemark.selector" $id | nindent 4 }}
  ports:
    - {name: scaler, port: {{ $keda.port }}, targetPort: scaler, appProtocol: {{ $keda.insecure | ternary "kubernetes.io/h2c" "https" }}}

{{- if not (or $keda.insecure $keda.existingSecret) }}
{{- $host := printf "%s.%s.svc" $name .Release.Namespace }}
{{- $serving := include "tidemark.certificate" (list . "keda" (list $host (print $host ".cluster.local"))) }}
{{- $calling := include "tidemark.certificate" (list . "keda-client" (list "keda")) }}
{{- $shared := printf "%s.%s" $name .Release.Namespace }}
---
{{ $serving }}
---
{{ $calling }}
---
# KEDA reads the Secret of a ClusterTriggerAuthentication in its own namespace.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $shared }}
  namespace: {{ quote $keda.operatorNamespace }}
  labels: {{- include "tidemark.labels" $id | nindent 4 }}
data: {{- merge (pick (fromYaml $serving).data "ca.crt") (pick (fromYaml $calling).data "tls.crt" "tls.key") | toYaml | nindent 2 }}
---
apiVersion: keda.sh/v1alpha1
kind: ClusterTriggerAuthentication
metadata:
  name: {{ $shared }}
  labels: {{- include "tidemark.labels" $id | nindent 4 }}
spec:
  secretTargetRef:
    - {parameter: caCert, name: {{ $shared }}, key: ca.crt}
    - {parameter: tlsClientCert, name: {{ $shared }}, key: tls.crt}
    - {parameter: tlsClientKey, name: {{ $shared }}, key: tls.key}
{{- end }}
{{- end }}
