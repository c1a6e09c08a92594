{{/*
A Secret with a certificate for some hosts. Takes (list $ NAME HOSTS). An upgrade keeps the CA, so that clients go on trusting it,
and keeps the certificate unless the hosts change. No pod mounts the CA's key.
*/}}
{{- define "tidemark.certificate" -}}
{{- $ := first . }}
{{- $id := initial . }}
{{- $hosts := last . | uniq }}
{{- $live := lookup "v1" "Secret" $.Release.Namespace (include "tidemark.name" $id) }}
{{- $data := $live.data | default dict }}
{{- if ne (dig "metadata" "annotations" "tidemark.dev/hosts" "" $live) (join "," $hosts) }}
  {{- $ca := "" }}
  {{- if hasKey $data "ca.key" }}
    {{- $ca = buildCustomCert (get $data "ca.crt") (get $data "ca.key") }}
  {{- else }}
    {{- $ca = genCA "Tidemark CA" 3650 }}
  {{- end }}
  {{- $ips := list }}
  {{- $names := list }}
  {{- range $hosts }}
    {{- if regexMatch "^[0-9.]+$|:" . }}{{ $ips = append $ips . }}{{ else }}{{ $names = append $names . }}{{ end }}
  {{- end }}
  {{- $leaf := genSignedCert "Tidemark" $ips $names 3650 $ca }}
  {{- /* With the CA in the chain, servers trust each other while only one has a new certificate. */}}
  {{- $data = dict "tls.crt" (print $leaf.Cert $ca.Cert | b64enc) "tls.key" (b64enc $leaf.Key) "ca.crt" (b64enc $ca.Cert) "ca.key" (b64enc $ca.Key) }}
{{- end -}}
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  {{- include "tidemark.metadata" $id | nindent 2 }}
  annotations:
    tidemark.dev/hosts: {{ join "," $hosts | quote }}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
