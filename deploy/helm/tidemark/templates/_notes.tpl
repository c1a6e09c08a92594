{{/*
The next decision on the way from observing to enforcing, with its command, or nothing.

From observe-only on, each step allows more than the one before. A server that still has the previous policy is then only more careful.
No command changes a policy that is text, which --set would replace, or one with policies or teams, whose defaults are meant to stay.
*/}}
{{- define "tidemark.nextStep" -}}
{{- $upgrade := printf "helm upgrade %s deploy/helm/tidemark -n %s --reuse-values" .Release.Name .Release.Namespace }}
{{- $policy := .Values.policy | default dict }}
{{- $defaults := (include "tidemark.policy" . | fromYaml).defaults | default dict }}
{{- $mode := "" }}
{{- if and .Values.server.enabled (kindIs "map" $policy) }}
  {{- if not (or $policy.policies $defaults.teams) }}{{ $mode = dig "mode" "observe-only" $defaults | toString }}{{ end }}
{{- end }}
{{- $hasAgent := include "tidemark.hasAgent" . }}
{{- $isDryRun := and $hasAgent .Values.agent.dryRun }}
{{- $isLive := or (and $hasAgent (not $isDryRun)) .Values.vpa.enabled .Values.keda.enabled }}
{{- $upOnly := "--set policy.defaults.mode=up-only" }}

{{- if not (or $hasAgent $isLive) }}
{{- $namespace := .Values.sources.kubernetes.namespaces | default (list "default") | first }}
Next, start an agent that only logs what it would change. This is for the namespace {{ $namespace }}, and you can name others:

  {{ $upgrade }} --set 'agent.namespaces={ {{- $namespace -}} }' --set agent.dryRun=true
  {{- if eq $mode "observe-only" }} \
    {{ $upOnly }}
  {{- end }}
{{- else if eq $mode "observe-only" }}
The policy only observes, so nothing is resized. Next, allow scale-ups:

  {{ $upgrade }} {{ $upOnly }}
{{- else if $isDryRun }}
Next, if you agree with that log, let the agent make those changes:

  {{ $upgrade }} --set agent.dryRun=false
{{- else if eq $mode "up-only" }}
The policy allows only scale-ups. Next, when there are some days of usage and you agree with the recommendations, allow scale-downs:

  {{ $upgrade }} --set policy.defaults.mode=enforce
{{- else if and (eq $mode "enforce") (eq (toString $defaults.disruption) "none") }}
The policy allows no restarts. Last, if your workloads can lose one pod at a time, allow the changes that need a restart:

  {{ $upgrade }} --set policy.defaults.disruption=rolling
{{- end }}
{{- end }}
