{{- define "tidemark.rules.vpa" -}}
- {apiGroups: [autoscaling.k8s.io], resources: [verticalpodautoscalers], verbs: [list, watch]}
- {apiGroups: [autoscaling.k8s.io], resources: [verticalpodautoscalers/status], verbs: [patch]}
# Reads which size the pods have.
- {apiGroups: [""], resources: [pods], verbs: [list, watch]}
{{- end }}

{{- with .Values.vpa }}
{{- if .enabled }}
{{- include "tidemark.client" (dict "root" $ "component" "vpa" "values" . "role" "agent"
  "process" (list (include "tidemark.process.relay" (list $ "vpa"))) "extraArgs" .extraArgs "metricsPort" .metricsPort) }}
{{- include "tidemark.grant" (dict "root" $ "component" "vpa" "rules" "vpa" "namespaces" .namespaces) }}
{{- end }}
{{- end }}
