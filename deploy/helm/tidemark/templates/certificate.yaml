{{- /*
The server's certificate, unless the user brings one.

Argo CD and `helm template` cannot look up the Secret, so each rendering would have a new certificate. Whoever uses them keeps the tokens
in a Secret of their own for that reason. A Job then creates the certificate in the cluster, and leaves it alone from then on.
*/}}
{{- if and .Values.server.enabled .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $service := include "tidemark.serviceHost" . }}
{{- $shorter := list (trimSuffix ".svc" $service) (include "tidemark.fullname" .) }}
{{- $hosts := list $service (include "tidemark.serverHost" .) (print $service ".cluster.local") "localhost" "127.0.0.1" }}
{{- $hosts = concat $hosts $shorter .Values.tls.extraHosts | uniq }}

{{- /* In a cluster, a lookup returns at least an empty list. */}}
{{- if or (not .Values.auth.existingSecret) (lookup "v1" "Secret" .Release.Namespace "") }}
{{ include "tidemark.certificate" (list . "tls" $hosts) }}
{{- else if not .Values.rbac.create }}
  {{- fail "without rbac.create, no Job can create the server's certificate, and Argo CD and `helm template` cannot keep one: set tls.existingSecret" }}
{{- else }}
{{- $id := list . "certificate" }}
{{- $name := include "tidemark.name" $id }}
{{- $secret := include "tidemark.tlsSecret" . }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "tidemark.certificateHook" (list . -4) | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "tidemark.certificateHook" (list . -4) | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]} # RBAC cannot limit this to a name
  - {apiGroups: [""], resources: [secrets], verbs: [get, update], resourceNames: [{{ $secret }}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "tidemark.certificateHook" (list . -4) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "tidemark.certificateHook" (list . -3) | nindent 2 }}
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 600 # Argo CD would wait for ever for a pod that cannot start
  {{- $process := dict "command" (concat (list "certificate" $secret) $hosts) "flags" (dict "namespace" .Release.Namespace) "api" true }}
  template: {{- include "tidemark.hookPod" (list . "certificate" (toYaml $process)) | nindent 4 }}
{{- end }}
{{- end }}

{{- /* The metadata of the Job and its rights, which last only while it runs. Takes (list $ WEIGHT). */}}
{{- define "tidemark.certificateHook" -}}
{{ include "tidemark.metadata" (list (first .) "certificate") }}
annotations:
  helm.sh/hook: pre-install,pre-upgrade
  helm.sh/hook-weight: {{ last . | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
