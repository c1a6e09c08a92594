{{- /* This file renders nothing. It refuses a wrong policy, and an upgrade that would allow more changes than its author has asked for. */}}
{{- $new := include "tidemark.policy" . }}
{{- $live := include "tidemark.livePolicy" . }}
{{- $liveMode := (fromYaml $live).defaults | default dict | dig "mode" "enforce" | toString }}

{{- if kindIs "string" .Values.policy }}
  {{- $policy := fromYaml .Values.policy }}
  {{- $isBuiltIn := has $live (list "" "defaults: {}" "defaults: {mode: observe-only}") }}
  {{- if and (not .Values.policy) (not $isBuiltIn) }}
    {{- fail "the policy file is empty, and would replace the one in force: to use the built-in policy, write `defaults: {mode: enforce}`" }}
  {{- else if not $policy.Error }}
    {{- $definitions := (.Files.Get "files/policy.schema.json" | fromJson).definitions }}
    {{- include "tidemark.checkSchema" (list $definitions $definitions.policy "policy" $policy) }}
  {{- else if contains "cannot unmarshal" (toString $policy.Error) }}
    {{- /* Text that Helm cannot parse at all is left to the hook of policy-check.yaml, because the server reads more encodings. */}}
    {{- fail (printf "the policy %.40q is no map with fields such as defaults: to give a file, use --set-file policy=FILE" .Values.policy) }}
  {{- end }}
{{- end }}

{{- if and $live (ne $live $new) }}
  {{- $deployments := dict }}
  {{- range list "agent" "vpa" "keda" }}
    {{- $_ := set $deployments . (lookup "apps/v1" "Deployment" $.Release.Namespace (include "tidemark.name" (list $ .))) }}
  {{- end }}

  {{- /*
  A policy without a mode enforces. The owner of a release that began by observing may never have written one, and a single --set
  replaces a whole policy file.
  */}}
  {{- $lacksMode := not (or (fromYaml $new).Error (hasKey (include "tidemark.policyDefaults" . | fromYaml) "mode")) }}
  {{- $isApplied := or $deployments.agent $deployments.vpa $deployments.keda }}
  {{- if and $lacksMode (ne $liveMode "enforce") $isApplied (include "tidemark.observesByDefault" .) }}
    {{- fail "the new policy has no defaults.mode, so every workload could be scaled down, which the present policy forbids: write the mode that you want. If your policy is a file, edit that, because --set policy.FIELD replaces all of it" }}
  {{- end }}

  {{- /* A new agent starts sooner than a new policy reaches the server, and would apply the old one to further namespaces meanwhile. */}}
  {{- $observes := has $liveMode (list "observe-only" "off" "false") }}
  {{- if and .Values.agent.clusterWide (not .Values.agent.dryRun) (not $observes) }}
    {{- $agent := toJson $deployments.agent }}
    {{- $hasSelector := contains (print "--namespace-selector=" (include "tidemark.agentSelector" .) | toJson) $agent }}
    {{- if or (not $hasSelector) (contains "--dry-run=true" $agent) }}
      {{- fail "the server's present policy lets every workload change, and the agent would apply it to all its namespaces until the new one arrives: first upgrade only the policy, and change the agent once the server has logged `the policy file has changed`" }}
    {{- end }}
  {{- end }}
{{- end }}
