{{/*
A pod template. Takes a dict:

  root       $
  component  its name
  values     its section of the values
  process    a list of descriptions, see _process.tpl. Later ones win.
  extraArgs  follow the flags
  job        whether it runs once
*/}}
{{- define "tidemark.pod" -}}
{{- $ := .root }}
{{- $id := list $ .component }}
{{- $process := dict "flags" dict "ports" dict "env" (dict "TIDEMARK_LOG_LEVEL" $.Values.log.level "TIDEMARK_LOG_FORMAT" $.Values.log.format) }}
{{- range .process }}
  {{- $process = mergeOverwrite $process (fromYaml .) }}
{{- end }}
{{- with $process.Error }}{{ fail . }}{{ end }}
{{- $values := dict }}
{{- range list $.Values .values }}
  {{- range $key, $value := . }}{{ $_ := set $values $key $value }}{{ end }}
{{- end }}
{{- if and $process.api $.Values.apiServer.host }}
  {{- $_ := set $process.env "KUBERNETES_SERVICE_HOST" $.Values.apiServer.host }}
  {{- $_ := set $process.env "KUBERNETES_SERVICE_PORT" $.Values.apiServer.port }}
{{- end }}
{{- range $values.extraEnv }}
  {{- $_ := unset $process.env .name }}{{/* server-side apply refuses duplicates */}}
{{- end -}}
metadata:
  labels: {{- include "tidemark.labels" (list $ $values.podLabels .component) | nindent 4 }}
  {{- with $values.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if .job }}
  restartPolicy: Never
  {{- end }}
  {{- if or $process.api (not .job) }}
  serviceAccountName: {{ include "tidemark.name" $id }}
  {{- end }}
  automountServiceAccountToken: {{ $process.api | default false }}
  enableServiceLinks: false # they would add TIDEMARK_* variables
  securityContext: {{- $values.podSecurityContext | default dict | toYaml | nindent 4 }}
  dnsPolicy: {{ $values.dnsPolicy | default ($values.hostNetwork | ternary "ClusterFirstWithHostNet" "ClusterFirst") }}
  {{- range $key := list "hostNetwork" "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" }}
  {{- with get $values $key }}
  {{- dict $key . | toYaml | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- if and (hasKey $process.flags "leader-elect") (not $values.affinity) }}
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{- include "tidemark.selector" $id | nindent 16 }}
  {{- end }}
  containers:
    - name: {{ .component }}
      image: {{ include "tidemark.image" $ | quote }}
      imagePullPolicy: {{ $.Values.image.pullPolicy }}
      args:
        {{- toYaml $process.command | nindent 8 }}
        {{- range $name, $value := $process.flags }}
        {{- if $value }}
        - {{ printf "--%s=%v" $name $value | quote }}
        {{- end }}
        {{- end }}
        {{- range .extraArgs }}
        - {{ quote . }}
        {{- end }}
      env:
        {{- if $process.podIP }}
        - name: POD_IP
          valueFrom: {fieldRef: {fieldPath: status.podIP}}
        {{- end }}
        {{- range $name, $value := $process.env }}
        {{- if $value }}
        - {name: {{ $name }}, value: {{ quote $value }}}
        {{- end }}
        {{- end }}
        {{- with $values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- if not .job }}
      ports:
        {{- range $name, $port := $process.ports }}
        - {name: {{ $name }}, containerPort: {{ $port }}}
        {{- end }}
      {{- range $probe, $path := dict "startupProbe" "/healthz" "livenessProbe" "/healthz" "readinessProbe" "/readyz" }}
      {{- with get $values $probe }}
      {{ $probe }}:
        httpGet: {path: {{ $path }}, port: {{ hasKey $process.ports "http" | ternary "http" "metrics" }}}
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      {{- end }}
      {{- if $process.ports.admission }}
      lifecycle:
        preStop: {sleep: {seconds: 5}} # the webhook answers until the Service has dropped the pod
      {{- end }}
      resources: {{- $values.resources | default dict | toYaml | nindent 8 }}
      securityContext: {{- $values.securityContext | default dict | toYaml | nindent 8 }}
      terminationMessagePolicy: FallbackToLogsOnError
      volumeMounts:
        - {name: tmp, mountPath: /tmp}
        {{- if $process.data }}
        - {name: data, mountPath: /var/lib/tidemark}
        {{- end }}
        {{- if $process.config }}
        - {name: config, mountPath: /etc/tidemark/config, readOnly: true}
        {{- end }}
        {{- range $directory, $name := $process.files }}
        - {name: {{ $directory }}, mountPath: /etc/tidemark/{{ $directory }}, readOnly: true}
        {{- end }}
        {{- range $directory, $secret := $process.secrets }}
        {{- if $secret.name }}
        - {name: {{ $directory }}, mountPath: /etc/tidemark/{{ $directory }}, readOnly: true}
        {{- end }}
        {{- end }}
        {{- with $values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - {name: tmp, emptyDir: {}}
    {{- if and $process.data $.Values.persistence.enabled }}
    - name: data
      persistentVolumeClaim:
        claimName: {{ $.Values.persistence.existingClaim | default (include "tidemark.fullname" $) | quote }}
    {{- else if $process.data }}
    - {name: data, emptyDir: {}}
    {{- end }}
    {{- if $process.config }}
    - name: config
      configMap: {name: {{ include "tidemark.fullname" $ }}}
    {{- end }}
    {{- range $directory, $name := $process.files }}
    - name: {{ $directory }}
      configMap: {name: {{ $name }}}
    {{- end }}
    {{- range $directory, $secret := $process.secrets }}
    {{- if $secret.name }}
    - name: {{ $directory }}
      secret:
        secretName: {{ quote $secret.name }}
        {{- with $secret.keys }}
        items:
          {{- range . }}
          - {key: {{ quote . }}, path: {{ quote . }}}
          {{- end }}
        {{- end }}
    {{- end }}
    {{- end }}
    {{- with $values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{/*
The pod template of a small hook Job. Takes (list $ COMPONENT PROCESS). The pod may run where the server does. It gets no extra volumes or
variables, which may name objects that this upgrade creates.
*/}}
{{- define "tidemark.hookPod" -}}
{{- $ := first . }}
{{- $values := pick $.Values.server "nodeSelector" "tolerations" "priorityClassName" "hostNetwork" "podSecurityContext" "securityContext" }}
{{- range list "extraEnv" "extraVolumes" "extraVolumeMounts" }}{{ $_ := set $values . list }}{{ end }}
{{- $_ := set $values "resources" (fromYaml "{requests: {cpu: 100m, memory: 64Mi}, limits: {cpu: 500m, memory: 256Mi}}") }}
{{- /* The sidecar of a service mesh would keep the Job from ending. */}}
{{- $_ = set $values "podLabels" (merge (dict "sidecar.istio.io/inject" "false") ($.Values.server.podLabels | default $.Values.podLabels | default dict)) }}
{{- $_ = set $values "podAnnotations" (merge (dict "linkerd.io/inject" "disabled") ($.Values.podAnnotations | default dict)) }}
{{- include "tidemark.pod" (dict "root" $ "component" (index . 1) "values" $values "job" true "process" (list (last .))) }}
{{- end }}

{{/* A Deployment and its ServiceAccount. Takes the dict of tidemark.pod, and `rolling` if an old and a new pod may run at once. */}}
{{- define "tidemark.deployment" -}}
{{- $ := .root }}
{{- $id := list $ .component }}
{{- $hostNetwork := dig "hostNetwork" $.Values.hostNetwork .values }}
{{- if $.Values.serviceAccount.create }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "tidemark.metadata" $id | nindent 2 }}
  annotations: {{- toYaml $.Values.serviceAccount.annotations | nindent 4 }}
automountServiceAccountToken: false
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "tidemark.metadata" $id | nindent 2 }}
  annotations:
    tidemark.dev/opt-out: "true" # Tidemark could not repair a resize that takes it down
spec:
  replicas: {{ dig "replicas" 1 .values }}
  strategy:
    {{- if not .rolling }}
    type: Recreate
    {{- else if $hostNetwork }}
    type: RollingUpdate
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1} # with hostNetwork, the old pod holds the node's ports
    {{- else }}
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
    {{- end }}
  selector:
    matchLabels: {{- include "tidemark.selector" $id | nindent 6 }}
  template: {{- include "tidemark.pod" . | nindent 4 }}
{{- end }}

{{/* A source or an agent. Takes the dict of tidemark.deployment, its `role` and its `metricsPort`. */}}
{{- define "tidemark.client" -}}
{{- $metrics := dict "flags" (dict "metrics-listen" (printf ":%v" .metricsPort)) "ports" (dict "metrics" .metricsPort) }}
{{- $shared := list (include "tidemark.process.client" (list .root .role)) (toYaml $metrics) }}
{{- include "tidemark.deployment" (set . "process" (concat $shared .process)) }}
{{- end }}

{{/*
Grants `rules` of rbac.yaml to the ServiceAccount of `component` in `namespaces`, or without any in the whole cluster.
The names include the release's namespace, so that releases of one name can coexist.
*/}}
{{- define "tidemark.grant" -}}
{{- $ := .root }}
{{- $id := list $ .component }}
{{- $name := printf "%s-%s.%s" (include "tidemark.fullname" $) .rules $.Release.Namespace }}
{{- $rules := include (print "tidemark.rules." .rules) $ }}
{{- if $.Values.rbac.create }}
{{- range $namespace := .namespaces | default (list "") }}
{{- $kind := empty $namespace | ternary "ClusterRole" "Role" }}
{{- $metadata := dict "name" $name "labels" (include "tidemark.labels" $id | fromYaml) }}
{{- with $namespace }}{{ $_ := set $metadata "namespace" . }}{{ end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata: {{- toYaml $metadata | nindent 2 }}
rules: {{- $rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "tidemark.name" $id }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
{{- end }}
{{- end }}
