{{/* The name under which this release writes Sizings, or nothing if it writes none. */}}
{{- define "tidemark.sizingsWriter" -}}
{{- $sources := .Values.sources }}
{{- if and .Values.sizings.enabled (or $sources.kubernetes.enabled $sources.prometheus.url) }}
  {{- $name := printf "%s.%s" (include "tidemark.fullname" .) .Release.Namespace }}
  {{- gt (len $name) 63 | ternary (printf "%s-%s" (trunc 54 $name) (sha256sum $name | trunc 8)) $name }}
{{- end }}
{{- end }}

{{- define "tidemark.rules.sizings" -}}
- {apiGroups: [tidemark.dev], resources: [sizings], verbs: [list, watch, create, patch, delete]}
- {apiGroups: [tidemark.dev], resources: [sizings/status], verbs: [update]}
# Finds the workload that owns a Sizing. It learns of a custom resource from what that controls.
- {apiGroups: [""], resources: [replicationcontrollers], verbs: [list]}
{{- if not .Values.sources.kubernetes.enabled }}
- {apiGroups: [""], resources: [pods], verbs: [list]}
- {apiGroups: [apps], resources: [deployments, replicasets, statefulsets, daemonsets], verbs: [list]}
- {apiGroups: [batch], resources: [cronjobs, jobs], verbs: [list]}
# Tells a team of a wrong annotation or a blocked rescue.
- {apiGroups: [""], resources: [events], verbs: [create]}
{{- end }}
{{- end }}

{{- /* Whoever installs without rbac.create may have no right outside the namespace, not even to look for the CRD. */}}
{{- if and (include "tidemark.sizingsWriter" .) .Values.rbac.create }}
{{- $kubernetes := .Values.sources.kubernetes }}
{{- $source := $kubernetes.enabled | ternary "source-kubernetes" "source-prometheus" }}
{{- $component := include "tidemark.embedded" . | empty | ternary $source "server" }}
{{- include "tidemark.grant" (dict "root" . "component" $component "rules" "sizings" "namespaces" (and $kubernetes.enabled $kubernetes.namespaces)) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "tidemark.fullname" . }}-view.{{ .Release.Namespace }}
  {{- /* Kubernetes adds all of the role view to edit and admin. */}}
  labels: {{- include "tidemark.labels" (list . (dict "rbac.authorization.k8s.io/aggregate-to-view" "true") "") | nindent 4 }}
rules:
  - {apiGroups: [tidemark.dev], resources: [sizings], verbs: [get, list, watch]}

{{- /* Helm never upgrades what is in crds/. It also refuses an object of another release, so the CRD stays with the first one. */}}
{{- if .Values.sizings.installCRD }}
{{- $live := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" "sizings.tidemark.dev" }}
{{- $of := dig "metadata" "annotations" dict $live }}
{{- $isOwn := and (eq (get $of "meta.helm.sh/release-name") .Release.Name) (eq (get $of "meta.helm.sh/release-namespace") .Release.Namespace) }}
{{- if or (not $live) $isOwn }}
---
{{ .Files.Get "files/sizings.yaml" }}
{{- end }}
{{- end }}
{{- end }}
