{{- $nodes := include "kavka.nodeList" . }}
{{- $arguments := list $nodes }}
{{- if .Values.upgradeCheck.restart }}
  {{- $arguments = append $arguments (int .Values.upgradeCheck.waitSeconds | toString) }}
{{- end }}
{{- $check := dict "root" . "script" "scripts/check-change.sh" }}
---
{{ include "kavka.job" (merge (dict "name" "check" "hooks" "pre-upgrade" "arguments" $arguments) $check) }}
---
{{- /* A rollback is often the cure for a pod that is down, so it is not asked whether the others can stop. */}}
{{ include "kavka.job" (merge (dict "name" "check-back" "hooks" "pre-rollback" "arguments" (list $nodes)) $check) }}

{{- if or .Values.scram.users .Values.acls.add }}
{{- $flags := list }}
{{- range .Values.acls.add }}{{ $flags = concat $flags . (list ";") }}{{ end }}
---
{{ include "kavka.job" (dict "root" . "name" "access" "hooks" "post-install,post-upgrade"
  "script" "scripts/grant-access.sh" "arguments" $flags "users" .Values.scram.users) }}
{{- end }}
