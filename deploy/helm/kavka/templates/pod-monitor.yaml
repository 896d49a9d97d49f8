{{- range $component, $isThere := dict "node" true "mirror" .Values.mirrors "backup" .Values.backups }}
{{- if and $isThere $.Values.metrics.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "kavka.name" $ }}{{ if ne $component "node" }}-{{ $component }}s{{ end }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- merge (include "kavka.labels" $ | fromYaml) $.Values.metrics.podMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "kavka.labels" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $component }}
  podMetricsEndpoints:
    - {port: metrics, path: /metrics, interval: {{ $.Values.metrics.podMonitor.interval }}}
{{- end }}
{{- end }}
