{{- /* A claim of its own can grow in an upgrade, unlike a StatefulSet's volumeClaimTemplate. */}}
{{- with .Values.persistence }}
{{- if and (include "tidemark.embedded" $) .enabled (not .existingClaim) }}
{{- $immutable := dict "accessModes" .accessModes }}
{{- with .storageClass }}{{ $_ := set $immutable "storageClassName" (trimPrefix "-" .) }}{{ end }}
{{- with .volumeName }}{{ $_ := set $immutable "volumeName" . }}{{ end }}
{{- $live := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (include "tidemark.fullname" $) }}
{{- range $field, $value := $immutable }}
  {{- $current := dig "spec" $field $value $live }}
  {{- if ne (toJson $current) (toJson $value) }}
    {{- fail (printf "the claim %s has the %s %s, which cannot change: keep that, or restore a backup into a new persistence.existingClaim" $live.metadata.name $field (toJson $current)) }}
  {{- end }}
{{- end }}
{{- /* An upgrade without these values must not try to remove the fields. */}}
{{- $immutable = merge $immutable (dig "metadata" "annotations" "tidemark.dev/immutable" "{}" $live | fromJson) }}
{{- $annotations := dict "tidemark.dev/immutable" (toJson $immutable)
  "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "tidemark.metadata" (list $ "server") | nindent 2 }}
  annotations: {{- mergeOverwrite $annotations .annotations | toYaml | nindent 4 }}
spec:
  {{- toYaml $immutable | nindent 2 }}
  resources:
    requests: {storage: {{ quote .size }}}
{{- end }}
{{- end }}
