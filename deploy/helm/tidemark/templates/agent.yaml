{{/* Not empty if the release runs the Kubernetes agent. */}}
{{- define "tidemark.hasAgent" -}}
{{ if or .Values.agent.namespaces .Values.agent.clusterWide }}true{{ end }}
{{- end }}

{{/* The agent's namespaces as matchExpressions. The webhook and the agent's flag both come from these, so that they agree. */}}
{{- define "tidemark.agentNamespaces" -}}
{{- if .Values.agent.clusterWide -}}
{{- $selector := .Values.agent.namespaceSelector | default dict -}}
- {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-public, kube-node-lease, {{ quote .Release.Namespace }}]}
{{- range $key, $value := $selector.matchLabels }}
- {key: {{ quote $key }}, operator: In, values: [{{ quote $value }}]}
{{- end }}
{{- range $selector.matchExpressions }}
- {{ toJson . }}
{{- end }}
{{- else -}}
- {key: kubernetes.io/metadata.name, operator: In, values: {{ toJson .Values.agent.namespaces }}}
{{- end }}
{{- end }}

{{/* The same in the syntax of kubectl's --selector. */}}
{{- define "tidemark.agentSelector" -}}
{{- range $i, $term := include "tidemark.agentNamespaces" . | fromYamlArray }}
  {{- if $i }},{{ end }}
  {{- if eq $term.operator "DoesNotExist" }}!{{ end }}
  {{- $term.key }}
  {{- with $term.values }} {{ lower $term.operator }} ({{ join "," . }}){{ end }}
{{- end }}
{{- end }}

{{- define "tidemark.process.agent" -}}
{{- with .Values.agent }}
command: [agent, kubernetes]
api: true
flags:
  name: {{ include "tidemark.fullname" $ }}.{{ $.Release.Namespace }}
  {{- if .clusterWide }}
  namespace-selector: {{ include "tidemark.agentSelector" $ | quote }}
  {{- else }}
  namespace: {{ join "," .namespaces | quote }}
  {{- end }}
  cluster-name: {{ quote $.Values.clusterName }}
  dry-run: {{ .dryRun }}
{{- end }}
{{- end }}

{{- define "tidemark.process.webhook" -}}
{{- with .Values.agent.webhook }}
ports: {admission: {{ .port }}}
flags:
  admission-listen: ":{{ .port }}"
  admission-cert: /etc/tidemark/webhook/tls.crt
  admission-key: /etc/tidemark/webhook/tls.key
secrets:
  webhook: {name: {{ .existingSecret | default (include "tidemark.name" (list $ "webhook")) | quote }}, keys: [tls.crt, tls.key]}
{{- end }}
{{- end }}

{{- $agent := .Values.agent }}
{{- if include "tidemark.hasAgent" . }}
{{- $hasWebhook := and $agent.webhook.enabled (not $agent.dryRun) }}
{{- $process := list (include "tidemark.process.agent" .) }}
{{- if $hasWebhook }}
  {{- $process = append $process (include "tidemark.process.webhook" .) }}
{{- end }}
{{- $process = append $process (include "tidemark.process.operators" .) }}
{{- include "tidemark.client" (dict "root" . "component" "agent" "values" $agent "role" "agent"
  "process" $process "extraArgs" $agent.extraArgs "metricsPort" $agent.metricsPort "rolling" true) }}

{{- if $hasWebhook }}
{{- $id := list . "agent" }}
{{- $name := include "tidemark.name" $id }}
{{- $caBundle := b64enc $agent.webhook.caBundle }}
{{- if not $agent.webhook.existingSecret }}
{{- $hosts := list (printf "%s.%s.svc" $name .Release.Namespace) (urlParse $agent.webhook.url).hostname | compact }}
{{- $secret := include "tidemark.certificate" (list . "webhook" $hosts) }}
{{- $caBundle = get (fromYaml $secret).data "ca.crt" }}
---
{{ $secret }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata: {{- include "tidemark.metadata" $id | nindent 2 }}
spec:
  selector: {{- include "tidemark.selector" $id | nindent 4 }}
  ports:
    - {name: admission, port: 443, targetPort: admission, appProtocol: https}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: {{ $name }}.{{ .Release.Namespace }}
  labels: {{- include "tidemark.labels" $id | nindent 4 }}
  annotations: {{- toYaml $agent.webhook.annotations | nindent 4 }}
webhooks:
  - name: size.tidemark.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore # without the agent, pods start with the size of their template
    timeoutSeconds: {{ $agent.webhook.timeoutSeconds }}
    reinvocationPolicy: IfNeeded # for sidecars that later webhooks inject
    clientConfig:
      {{- with $caBundle }}
      caBundle: {{ . }}
      {{- end }}
      {{- with $agent.webhook.url }}
      url: {{ quote . }}
      {{- else }}
      service: {name: {{ $name }}, namespace: {{ quote .Release.Namespace }}, port: 443}
      {{- end }}
    namespaceSelector:
      matchExpressions: {{- include "tidemark.agentNamespaces" . | nindent 8 }}
    objectSelector:
      matchExpressions:
        - {key: app.kubernetes.io/name, operator: NotIn, values: [tidemark]}
    rules:
      # Evictions pass unchanged. Before the agent replaces a pod, a dry run of one proves that the webhook is reachable.
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods, pods/eviction], scope: Namespaced}
{{- end }}
{{- end }}
