{{- $names := dict }}
{{- range .Values.mirrors }}
{{- if hasKey $names .name }}{{ fail (printf "mirrors: the name %s is there twice." .name) }}{{ end }}
{{- $_ := set $names .name true }}
{{- $labels := printf "%s\napp.kubernetes.io/component: mirror\nkavka/mirror: %q" (include "kavka.labels" $) .name }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "kavka.name" $ }}-mirror-{{ .name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  # Two pods of one mirror would keep taking over from each other.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $labels) ($.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations: {{ toJson $.Values.podAnnotations }}
    spec:
      {{- include "kavka.podSpec" $ | nindent 6 }}
      {{- with .serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      nodeSelector: {{ toJson $.Values.nodeSelector }}
      tolerations: {{ toJson $.Values.tolerations }}
      {{- with $.Values.affinity.nodeAffinity }}
      affinity: {nodeAffinity: {{ toJson . }}}
      {{- end }}
      containers:
        - name: mirror
          {{- include "kavka.container" $ | nindent 10 }}
          # The name of the file is the mirror's, unless the file sets one.
          command:
            - bash
            - -ec
            - |
              cat /mnt/mirror/mirror.properties >/run/kavka/{{ .name }}.properties
              {{- if $.Values.metrics.enabled }}
              printf '\n\nmetrics.listener=:9404\n' >>/run/kavka/{{ .name }}.properties
              {{- end }}
              exec kavka mirror {{ if .reverse }}reverse{{ else }}run{{ end }} /run/kavka/{{ .name }}.properties
          {{- if $.Values.metrics.enabled }}
          ports: [{name: metrics, containerPort: 9404}]
          {{- end }}
          env: {{ .env | default list | toJson }}
          resources: {{ .resources | default (dict "requests" (dict "cpu" "100m" "memory" "256Mi")) | toJson }}
          volumeMounts:
            - {name: run, mountPath: /run/kavka}
            - {name: mirror, mountPath: /mnt/mirror, readOnly: true}
      volumes:
        # The file may hold passwords, so its copy must not be on a disk.
        - {name: run, emptyDir: {medium: Memory}}
        - {name: mirror, secret: {secretName: {{ quote .secretName }}}}
{{- end }}
