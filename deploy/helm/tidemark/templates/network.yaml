{{- if .Values.server.enabled }}
{{- $id := list . "server" }}
{{- $tls := .Values.tls.enabled }}
apiVersion: v1
kind: Service
metadata:
  {{- include "tidemark.metadata" $id | nindent 2 }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: {{- include "tidemark.selector" $id | nindent 4 }}
  ports:
    - {name: grpc, port: {{ .Values.server.ports.grpc }}, targetPort: grpc, appProtocol: {{ $tls | ternary "https" "kubernetes.io/h2c" }}}
    - {name: http, port: {{ .Values.server.ports.http }}, targetPort: http, appProtocol: {{ $tls | ternary "https" "http" }}}

{{- range $port, $ingress := dict "http" .Values.ingress "grpc" .Values.grpcIngress }}
{{- if $ingress.enabled }}
{{- $protocol := dict "nginx.ingress.kubernetes.io/backend-protocol" (print (upper $port) ($tls | ternary "S" "")) }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "tidemark.metadata" (list $ $port) | nindent 2 }}
  annotations: {{- mergeOverwrite $protocol $ingress.annotations | toYaml | nindent 4 }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecret }}
  tls:
    - {secretName: {{ quote . }}, hosts: [{{ quote $ingress.host }}]}
  {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths:
          - path: {{ $ingress.path | default "/" | quote }}
            pathType: Prefix
            backend:
              service: {name: {{ include "tidemark.fullname" $ }}, port: {name: {{ $port }}}}
{{- end }}
{{- end }}

{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "tidemark.metadata" $id | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "tidemark.selector" $id | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: grpc, protocol: TCP}, {port: http, protocol: TCP}]
      from:
        - podSelector:
            matchLabels: {{- include "tidemark.selector" (list . "") | nindent 14 }}
        {{- with .Values.networkPolicy.from }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
{{- end }}
