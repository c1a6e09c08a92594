{{- /* This file renders nothing. It refuses a wrong policy, and an upgrade that would do more than its author has asked for. */}}
{{- $new := include "tidemark.policy" . }}
{{- $live := include "tidemark.livePolicy" . }}
{{- $liveMode := (fromYaml $live).defaults | default dict | dig "mode" "observe-only" | toString }}

{{- if kindIs "string" .Values.policy }}
  {{- $policy := fromYaml .Values.policy }}
  {{- $losesNothing := has $live (list "" $new) }}
  {{- if and (not .Values.policy) (not $losesNothing) }}
    {{- fail "the policy file is empty, and would replace the one in force: to only observe, write `defaults: {mode: observe-only}`" }}
  {{- else if not $policy.Error }}
    {{- $definitions := (.Files.Get "files/policy.schema.json" | fromJson).definitions }}
    {{- include "tidemark.checkSchema" (list $definitions $definitions.policy "policy" $policy) }}
  {{- else if contains "cannot unmarshal" (toString $policy.Error) }}
    {{- /* Text that Helm cannot parse at all is left to the hook of policy-check.yaml, because the server reads more encodings. */}}
    {{- fail (printf "the policy %.40q is no map with fields such as defaults: to give a file, use --set-file policy=FILE" .Values.policy) }}
  {{- end }}
{{- end }}

{{- /* To Helm a policy file is one string, so a single --set replaces all of it. */}}
{{- $liveConfig := lookup "v1" "ConfigMap" .Release.Namespace (include "tidemark.fullname" .) }}
{{- $wasFile := dig "metadata" "annotations" "tidemark.dev/policy-from" "" $liveConfig }}
{{- if and $wasFile .Values.policy (kindIs "map" .Values.policy) (not (hasKey .Values.policy "policies")) }}
  {{- fail "the policy in force is a file, and --set policy.FIELD replaces all of it: edit the file, or stop all changes with --set hold=true. To replace the file with values, give them the field `policies`, which may be []" }}
{{- end }}

{{- if and $live (ne $live $new) }}
  {{- /* A new agent starts sooner than a new policy reaches the server, and would apply the old one to further namespaces meanwhile. */}}
  {{- $observes := has $liveMode (list "observe-only" "off" "false") }}
  {{- if and .Values.agent.clusterWide (not .Values.agent.dryRun) (not $observes) }}
    {{- $agent := lookup "apps/v1" "Deployment" .Release.Namespace (include "tidemark.name" (list . "agent")) | toJson }}
    {{- $hasSelector := contains (print "--namespace-selector=" (include "tidemark.agentSelector" .) | toJson) $agent }}
    {{- if or (not $hasSelector) (contains "--dry-run=true" $agent) }}
      {{- fail "the server's present policy lets every workload change, and the agent would apply it to all its namespaces until the new one arrives: first upgrade only the policy, and change the agent once the server has logged `the policy file has changed`" }}
    {{- end }}
  {{- end }}
{{- end }}
