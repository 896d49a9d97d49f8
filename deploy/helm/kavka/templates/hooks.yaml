{{- $nodes := include "kavka.nodeList" . }}
{{- $properties := list }}
{{- range include "kavka.sets" . | fromJsonArray }}
  {{- $properties = append $properties (include "kavka.serverProperties" (list $ .)) }}
{{- end }}
{{- $patience := .Values.upgradeCheck.restart | ternary (int .Values.upgradeCheck.waitSeconds | toString) "" }}
{{- /* A stored value may be stricter than the chart's default. */}}
{{- $minIsr := printf "-ge %d" (get (include "kavka.defaults" . | fromJson) "min.insync.replicas" | int) }}
{{- with get .Values.config "min.insync.replicas" }}{{ $minIsr = printf "-eq %d" (int .) }}{{ end }}
{{- /* The key is missing after `helm upgrade --reuse-values` from a chart without it. */}}
{{- $keepsStore := dig "store" true .Values.upgradeCheck | toString }}
{{- $arguments := concat (list $nodes $patience $minIsr $keepsStore) $properties }}
{{- $check := dict "root" . "script" "scripts/check-change.sh" "isCheck" true }}
---
{{ include "kavka.job" (merge (dict "name" "check" "hooks" "pre-upgrade" "arguments" $arguments) $check) }}
---
{{- /* A rollback is often the cure for a pod that is down, so it is not asked whether the others can stop. */}}
{{- $arguments = concat (list $nodes "" "" "true") $properties }}
{{ include "kavka.job" (merge (dict "name" "check-back" "hooks" "pre-rollback" "arguments" $arguments) $check) }}

{{- $after := "post-install,post-upgrade,post-rollback" }}
{{- $flags := list }}
{{- range .Values.acls.add }}{{ $flags = concat $flags . (list ";") }}{{ end }}
---
{{ include "kavka.job" (dict "root" . "name" "access" "hooks" $after
  "script" "scripts/grant-access.sh" "arguments" (prepend $flags (include "kavka.selfHealing" .))
  "users" .Values.scram.users) }}
---
# This is written once that job has found the quorum and succeeded. It outlives the release, as the volumes do.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "kavka.name" . }}-applied
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "kavka.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $after }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  cluster-id: {{ include "kavka.clusterId" . | quote }}
  users: {{ keys .Values.scram.users | sortAlpha | join "\n" | toJson }}
  acls: {{ join "\n" $flags | toJson }}
