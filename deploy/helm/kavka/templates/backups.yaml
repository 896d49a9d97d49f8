{{- /* The template of a backup's pod. Takes its values, with root, labels and isScheduled. */}}
{{- define "kavka.backupPod" -}}
{{- $root := .root }}
{{- $values := $root.Values }}
{{- $hasMetrics := and $values.metrics.enabled (not .schedule) (not .paused) }}
{{- $command := list "kavka" "backup" "run" "--to" .url "--store-config" "/run/kavka/store.properties" }}
{{- if .schedule }}{{ $command = append $command "--once" }}{{ end }}
{{- if $hasMetrics }}{{ $command = append $command "--metrics-listener=:9404" }}{{ end }}
{{- $command = concat $command (.flags | default list) }}
{{- if .paused }}{{ $command = list "sleep" "1000000000" }}{{ end }}
{{- $config := "" }}
{{- range $key, $value := .config }}
  {{- $config = printf "%s%s=%s\n" $config $key (toString $value | replace "\\" "\\\\" | replace "\n" "\\n") }}
{{- end -}}
metadata:
  labels: {{- merge (fromYaml .labels) ($values.podLabels | default dict) | toYaml | nindent 4 }}
  annotations: {{ toJson $values.podAnnotations }}
spec:
  {{- include "kavka.podSpec" $root | nindent 2 }}
  {{- with .serviceAccountName }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  restartPolicy: {{ if .isScheduled }}Never{{ else }}Always{{ end }}
  nodeSelector: {{ toJson $values.nodeSelector }}
  tolerations: {{ toJson $values.tolerations }}
  {{- with $values.affinity.nodeAffinity }}
  affinity: {nodeAffinity: {{ toJson . }}}
  {{- end }}
  containers:
    - name: backup
      {{- include "kavka.container" $root | nindent 6 }}
      command: [bash, /mnt/chart/backup.sh]
      args: {{ toJson $command | replace "$" "$$" }}
      {{- if $hasMetrics }}
      ports: [{name: metrics, containerPort: 9404}]
      {{- end }}
      {{- if and $values.tls.enabled (not .isScheduled) }}
      # A tool reads its certificates once, so it must start again when they are renewed.
      livenessProbe:
        exec: {command: [bash, -c, "cat /mnt/tls/*.crt | cmp -s - /run/kavka/certificates"]}
        timeoutSeconds: 10
      {{- end }}
      env:
        {{- include "kavka.env" $root | nindent 8 }}
        - {name: REGISTRY_SCHEME, value: {{ include "kavka.registryScheme" $root | quote }}}
        - {name: STORE_CONFIG, value: {{ toJson $config | replace "$" "$$" }}}
        {{- range .env }}
        - {{ toJson . }}
        {{- end }}
      {{- with .secretName }}
      envFrom: [{secretRef: {name: {{ quote . }}}}]
      {{- end }}
      resources: {{ .resources | default (dict "requests" (dict "cpu" "100m" "memory" "256Mi")) | toJson }}
      volumeMounts:
        {{- include "kavka.mounts" $root | nindent 8 }}
        {{- if .claimName }}
        - {name: data, mountPath: /mnt/backups}
        {{- end }}
  volumes:
    {{- include "kavka.volumes" (list $root false) | nindent 4 }}
    {{- with .claimName }}
    - {name: data, persistentVolumeClaim: {claimName: {{ quote . }}}}
    {{- end }}
{{- end }}

{{- $seen := dict }}
{{- range .Values.backups }}
{{- if eq (empty .url) (empty .claimName) }}{{ fail (printf "backups: %s needs either url or claimName." .name) }}{{ end }}
{{- with include "kavka.clearCredentials" (dict "Values" .) }}
  {{- fail (printf "backups: %s is a credential, and belongs into the Secret of secretName." .) }}
{{- end }}
{{- $url := .url | default (print "/mnt/backups/" .name) | trimSuffix "/" }}
{{- range list .name $url }}
  {{- if hasKey $seen . }}{{ fail (printf "backups: %s is there twice." .) }}{{ end }}
  {{- $_ := set $seen . true }}
{{- end }}
{{- $name := printf "%s-backup-%s" (include "kavka.name" $) .name }}
{{- if and .schedule (gt (len $name) 52) }}{{ fail (printf "backups: %s has over 52 characters." $name) }}{{ end }}
{{- $labels := printf "%s\napp.kubernetes.io/component: backup\nkavka/backup: %q" (include "kavka.labels" $) .name }}
{{- $isScheduled := and .schedule (not .paused) }}
{{- $pod := include "kavka.backupPod" (merge (dict "root" $ "labels" $labels "url" $url "isScheduled" $isScheduled) .) }}
---
apiVersion: {{ if $isScheduled }}batch{{ else }}apps{{ end }}/v1
kind: {{ if $isScheduled }}CronJob{{ else }}Deployment{{ end }}
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  # Of two pods of one backup, one would end the other.
  {{- if $isScheduled }}
  concurrencyPolicy: Forbid
  schedule: {{ quote .schedule }}
  jobTemplate:
    spec:
      template: {{- $pod | nindent 8 }}
  {{- else }}
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template: {{- $pod | nindent 4 }}
  {{- end }}
{{- end }}
