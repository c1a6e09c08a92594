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

{{- define "tidemark.process.agentElection" -}}
podIP: true
flags:
  agent-lease: {{ .Release.Namespace }}/{{ include "tidemark.name" (list . "agent") }}.election
  agent-address: "[$(POD_IP)]:{{ .Values.agent.webhook.port }}" # the brackets are for IPv6
{{- end }}

{{/*
Not empty if the agent's pods elect the one that acts. A single replica does so too, as two run during a rollout. Roles that are not
the chart's may lack the Lease, so with those it takes agent.replicas.
*/}}
{{- define "tidemark.agentElects" -}}
{{- $hasWebhook := and .Values.agent.webhook.enabled (not .Values.agent.dryRun) }}
{{- $hasRights := or .Values.rbac.create (gt (int .Values.agent.replicas) 1) }}
{{- if and $hasWebhook $hasRights }}true{{ end }}
{{- end }}

{{- define "tidemark.agentAntiAffinity" -}}
preferredDuringSchedulingIgnoredDuringExecution:
  - weight: 100
    podAffinityTerm:
      topologyKey: kubernetes.io/hostname
      matchLabelKeys: [pod-template-hash] # or the old pods of a rollout could push both new ones onto one node
      labelSelector:
        matchLabels: {{- include "tidemark.selector" (list . "agent") | nindent 10 }}
{{- end }}

{{- define "tidemark.agentReplicas" -}}
{{- if not (include "tidemark.agentElects" .) }}1
{{- else if ne (toString .Values.agent.replicas) "auto" }}{{ .Values.agent.replicas }}
{{- else if dig "hostNetwork" .Values.hostNetwork .Values.agent }}1{{/* A second pod needs the same ports on another node. */}}
{{- else if eq (lookup "v1" "Node" "" "" | dig "items" list | default list | len) 1 }}1{{/* A budget would block the drain of the only node. */}}
{{- else }}2
{{- end }}
{{- end }}

{{- $agent := .Values.agent }}
{{- if include "tidemark.hasAgent" . }}
{{- $hasWebhook := and $agent.webhook.enabled (not $agent.dryRun) }}
{{- $process := list (include "tidemark.process.agent" .) }}
{{- if $hasWebhook }}
  {{- $process = append $process (include "tidemark.process.webhook" .) }}
{{- end }}
{{- if include "tidemark.agentElects" . }}
  {{- $process = append $process (include "tidemark.process.agentElection" .) }}
{{- end }}
{{- $process = append $process (include "tidemark.process.operators" .) }}
{{- $replicas := include "tidemark.agentReplicas" . | int }}
{{- $values := set (deepCopy $agent) "replicas" $replicas }}
{{- $affinity := dig "affinity" .Values.affinity $agent | default dict | deepCopy }}
{{- if and (gt $replicas 1) (not $affinity.podAntiAffinity) }}
  {{- $_ := set $values "affinity" (set $affinity "podAntiAffinity" (include "tidemark.agentAntiAffinity" . | fromYaml)) }}
{{- end }}
{{- include "tidemark.client" (dict "root" . "component" "agent" "values" $values "role" "agent"
  "process" $process "extraArgs" $agent.extraArgs "metricsPort" $agent.metricsPort "rolling" true) }}

{{- if gt $replicas 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "tidemark.metadata" (list . "agent") | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # a broken agent must not block a drain
  selector:
    matchLabels: {{- include "tidemark.selector" (list . "agent") | nindent 6 }}
{{- end }}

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
{{- with $agent.webhook.allowFrom }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "tidemark.metadata" $id | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "tidemark.selector" $id | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: admission, protocol: TCP}]
      from:
        - podSelector: # a standby forwards its calls
            matchLabels: {{- include "tidemark.selector" $id | nindent 14 }}
        {{- toYaml . | nindent 8 }}
    - ports: [{port: metrics, protocol: TCP}]
{{- end }}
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
