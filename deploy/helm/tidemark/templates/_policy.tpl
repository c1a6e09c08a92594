{{/* The text of the policy file. */}}
{{- define "tidemark.policy" -}}
{{- if not .Values.policy -}}
defaults: {mode: observe-only}
{{- else if kindIs "string" .Values.policy }}
  {{- .Values.policy }}
{{- else }}
  {{- $policy := deepCopy .Values.policy }}
  {{- if not $policy.defaults }}{{ $_ := set $policy "defaults" (dict "mode" "observe-only") }}{{ end }}
  {{- /* Helm reads the mode `off` as false. */}}
  {{- regexReplaceAll "(?m)^([ -]*(mode|cpu|memory|replicas)): false$" (toYaml $policy) "${1}: off" }}
{{- end }}
{{- end }}

{{/* The text of the policy file that is in the cluster. It is empty under `helm template`. */}}
{{- define "tidemark.livePolicy" -}}
{{ lookup "v1" "ConfigMap" .Release.Namespace (include "tidemark.fullname" .) | dig "data" "policy.yaml" "" }}
{{- end }}

{{/*
Fails unless a value fits a schema of files/policy.schema.json. Takes (list DEFINITIONS SCHEMA PATH VALUE).
Helm checks a policy that is given as YAML against the same definitions, but to Helm one from --set-file is only a string.
*/}}
{{- define "tidemark.checkSchema" -}}
{{- $definitions := index . 0 }}
{{- $schema := index . 1 }}
{{- $path := index . 2 }}
{{- $value := index . 3 }}
{{- with get $schema "$ref" }}{{ $schema = get $definitions (base .) }}{{ end }}
{{- $types := dict "map" "object" "slice" "array" "string" "string" "bool" "boolean" "invalid" "null" }}
{{- $type := get $types (kindOf $value) | default "number" }}
{{- $fits := has $type $schema.type }}
{{- if and (eq $type "string") $schema.pattern }}
  {{- $fits = regexMatch $schema.pattern $value }}
{{- else if and (eq $type "boolean") $schema.not }}
  {{- $fits = ne $value $schema.not.const }}
{{- else if eq $type "number" }}
  {{- $isTooSmall := lt $value (dig "minimum" $value $schema) }}
  {{- $isTooLarge := gt $value (dig "maximum" $value $schema) }}
  {{- $isFraction := and $schema.multipleOf (ne $value (floor $value)) }}
  {{- $fits = and $fits (not (or $isTooSmall $isTooLarge $isFraction)) }}
  {{- with $schema.anyOf }}{{/* a range that is left out, as a few bytes of memory are */}}
    {{- $fits = and $fits (or (le $value (first .).maximum) (ge $value (last .).minimum)) }}
  {{- end }}
{{- end }}
{{- if not $fits }}
  {{- fail (printf "%s cannot be %s: write %s" $path (toJson $value) ($schema.description | default "a map of fields")) }}
{{- end }}
{{- if eq $type "array" }}
  {{- range $i, $item := $value }}
    {{- include "tidemark.checkSchema" (list $definitions $schema.items (printf "%s[%d]" $path $i) $item) }}
  {{- end }}
{{- else if and (eq $type "object") $schema.properties }}
  {{- range $key, $field := $value }}
    {{- if hasKey $schema.properties $key }}
      {{- include "tidemark.checkSchema" (list $definitions (get $schema.properties $key) (printf "%s.%s" $path $key) $field) }}
    {{- else if not (and $schema.patternProperties (hasPrefix "x-" $key)) }}
      {{- fail (printf "%s has the unknown field %s: write one of %s" $path $key (keys $schema.properties | sortAlpha | join ", ")) }}
    {{- end }}
  {{- end }}
  {{- range $schema.required }}
    {{- if not (hasKey $value .) }}{{ fail (printf "%s needs the field %s" $path .) }}{{ end }}
  {{- end }}
{{- end }}
{{- end }}
