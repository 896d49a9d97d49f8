apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "kavka.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "kavka.labels" . | nindent 4 }}
data:
  # Running pods see a change of this list, so a new broker restarts no other.
  nodes: |
    {{- include "kavka.nodeList" . | trim | nindent 4 }}
  # The mode with which a new cluster begins.
  self-healing: {{ include "kavka.selfHealing" . | default "on" | quote }}
  {{- range include "kavka.sets" . | fromJsonArray }}
  {{ .key }}.properties: |
    {{- include "kavka.serverProperties" (list $ .) | trim | nindent 4 }}
  {{- end }}
  {{- range list "common.sh" "start.sh" "before-stop.sh" "backup.sh" }}
  {{ . }}: |
    {{- $.Files.Get (print "scripts/" .) | trim | nindent 4 }}
  {{- end }}
