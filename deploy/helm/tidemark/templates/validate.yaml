{{- /* Values that contradict each other. values.schema.json checks each value by itself. */}}
{{- with .Values }}
{{- if not .image.repository }}
  {{- fail "set image.repository and image.tag: `make image` builds an image that you can push to your registry" }}
{{- end }}

{{- if not .server.enabled }}
  {{- range $name, $value := dict "server.address" .server.address "clusterName" .clusterName "auth.existingSecret" .auth.existingSecret }}
    {{- if not $value }}
      {{- fail (printf "with server.enabled=false this cluster reports to a central server: set %s" $name) }}
    {{- end }}
  {{- end }}
  {{- range $name, $value := dict "policy" .policy "hold" .hold "schedules" .schedules "clickhouse.addresses" .clickhouse.addresses
    "ingress" .ingress.enabled "grpcIngress" .grpcIngress.enabled "networkPolicy" .networkPolicy.enabled }}
    {{- if $value }}
      {{- fail (printf "%s has no effect with server.enabled=false: set it in the central server's release" $name) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if include "tidemark.embedded" $ }}
  {{- if gt (int .server.replicas) 1 }}
    {{- fail "several servers cannot share the embedded ClickHouse: set clickhouse.addresses, or server.replicas=1" }}
  {{- end }}
  {{- if or .clickhouse.tls.enabled .clickhouse.migrations.user .clickhouse.migrations.extraArgs }}
    {{- fail "clickhouse.tls and clickhouse.migrations do not apply to the embedded ClickHouse: remove them, or set clickhouse.addresses" }}
  {{- end }}
{{- end }}
{{- if and .clickhouse.tls.existingSecret (not .clickhouse.tls.enabled) }}
  {{- fail "clickhouse.tls.existingSecret needs clickhouse.tls.enabled=true" }}
{{- end }}
{{- if and .clickhouse.migrations.existingSecret (not .clickhouse.migrations.user) }}
  {{- fail "clickhouse.migrations.existingSecret needs clickhouse.migrations.user" }}
{{- end }}
{{- if and (or .persistence.existingClaim .persistence.volumeName) (not .persistence.enabled) }}
  {{- fail "persistence.existingClaim and persistence.volumeName need persistence.enabled=true" }}
{{- end }}

{{- if and .auth.existingSecret .auth.extraTokens }}
  {{- fail "auth.extraTokens cannot extend auth.existingSecret: add the lines to the key `tokens` of that Secret" }}
{{- end }}
{{- if and (or .tls.existingSecret .tls.extraHosts) (not .tls.enabled) }}
  {{- fail "tls.existingSecret and tls.extraHosts need tls.enabled=true" }}
{{- end }}
{{- if and .server.enabled (ne .tls.caKey "ca.crt") (not .tls.existingSecret) }}
  {{- fail "tls.caKey needs tls.existingSecret" }}
{{- end }}
{{- range $name, $ingress := pick . "ingress" "grpcIngress" }}
  {{- if and $ingress.enabled (not $ingress.host) }}
    {{- fail (printf "%s.enabled needs %s.host" $name $name) }}
  {{- end }}
{{- end }}

{{- if regexMatch "^[^/]*//[^/]*@" .sources.prometheus.url }}
  {{- fail "sources.prometheus.url would show its credentials in the pod's arguments: move them to sources.prometheus.existingSecret" }}
{{- end }}
{{- with .sources.kubernetes }}
  {{- if and .kubeletCAConfigMap (or .kubeletCASecret .kubeletInsecureTLS) }}
    {{- fail "set only one of sources.kubernetes.kubeletCAConfigMap, kubeletCASecret and kubeletInsecureTLS" }}
  {{- end }}
  {{- if and .kubeletCASecret .kubeletInsecureTLS }}
    {{- fail "set only one of sources.kubernetes.kubeletCASecret and kubeletInsecureTLS" }}
  {{- end }}
  {{- $watched := and .enabled .namespaces }}
  {{- range $.Values.agent.namespaces }}
    {{- if and $watched (not (has . $watched)) }}
      {{- fail (printf "the source does not watch the agent's namespace %s: add it to sources.kubernetes.namespaces" .) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $watched := and .sources.kubernetes.enabled .sources.kubernetes.namespaces }}
{{- range $name, $relay := pick . "vpa" "keda" }}
  {{- range $relay.namespaces }}
    {{- if not $relay.enabled }}
      {{- fail (printf "%s.namespaces needs %s.enabled=true" $name $name) }}
    {{- else if and $watched (not (has . $watched)) }}
      {{- fail (printf "the source does not watch %s of %s.namespaces: add it to sources.kubernetes.namespaces" . $name) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and .keda.insecure .keda.existingSecret }}
  {{- fail "set only one of keda.existingSecret and keda.insecure" }}
{{- end }}

{{- if and .agent.namespaceSelector (not .agent.clusterWide) }}
  {{- fail "agent.namespaceSelector needs the right to change workloads in every namespace, because RBAC cannot select by labels: set agent.clusterWide=true to grant that, or list agent.namespaces and remove the selector with --set agent.namespaceSelector=null" }}
{{- end }}
{{- if .agent.clusterWide }}
  {{- if .agent.namespaces }}
    {{- fail "agent.clusterWide replaces agent.namespaces: empty that list with --set-json 'agent.namespaces=[]'" }}
  {{- end }}
  {{- if eq (toString .agent.watchAllPods) "false" }}
    {{- fail "agent.clusterWide lets the agent read all pods: remove agent.watchAllPods=false, or list agent.namespaces instead" }}
  {{- end }}
{{- end }}

{{- with .agent.webhook }}
  {{- if and .existingSecret (not .caBundle) (not .annotations) }}
    {{- fail "the API server needs the CA of agent.webhook.existingSecret: set agent.webhook.caBundle, or annotations that have it injected" }}
  {{- end }}
  {{- if and .caBundle (not .existingSecret) }}
    {{- fail "agent.webhook.caBundle needs agent.webhook.existingSecret" }}
  {{- end }}
{{- end }}
{{- end }}
