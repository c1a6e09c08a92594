{{- $migrations := .Values.clickhouse.migrations }}
{{- if and .Values.clickhouse.addresses $migrations.enabled }}
{{- $login := empty $migrations.user | ternary .Values.clickhouse $migrations }}
# Migrations keep all that the old servers use, so those keep running. If this Job fails, the upgrade changes nothing else.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "tidemark.metadata" (list . "migrations") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  template:
    {{- include "tidemark.pod" (dict "root" . "component" "migrations" "values" $migrations "job" true "extraArgs" $migrations.extraArgs
      "process" (list "command: [schema, apply]" (include "tidemark.process.clickhouse" (list . $login)))) | nindent 4 }}
{{- end }}
