{{/* What the pods of nodes and of jobs have in common. */}}

{{/* Takes the root and the security context of a pod or a container. */}}
{{- define "kavka.securityContext" -}}
{{- $context := last . }}
{{- if and (first .).Values.openShift $context }}
  {{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}
{{- end }}
{{- toJson $context }}
{{- end }}

{{- define "kavka.podSpec" -}}
automountServiceAccountToken: false
# A Service named kafka would otherwise set variables that look like settings.
enableServiceLinks: false
securityContext: {{ include "kavka.securityContext" (list . .Values.podSecurityContext) }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ if kindIs "map" . }}{{ quote .name }}{{ else }}{{ quote . }}{{ end }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "kavka.container" -}}
image: {{ quote .Values.image }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
securityContext: {{ include "kavka.securityContext" (list . .Values.securityContext) }}
{{- end }}

{{/* The variables that scripts/common.sh reads. The tools find their profile below XDG_CONFIG_HOME. */}}
{{- define "kavka.env" -}}
- {name: CLUSTER_ID, value: {{ include "kavka.clusterId" . | quote }}}
- {name: NODES_DOMAIN, value: {{ include "kavka.domain" . | quote }}}
- {name: BOOTSTRAP_HOST, value: {{ include "kavka.bootstrapHost" . | quote }}}
- {name: SECURITY_PROTOCOL, value: {{ include "kavka.protocol" . }}}
- {name: XDG_CONFIG_HOME, value: /run}
- {name: XDG_STATE_HOME, value: /tmp}
{{- if .Values.scram.enabled }}
- {name: NODES_USER, value: {{ quote .Values.scram.nodes.user }}}
{{- end }}
{{- with .Values.env }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* No mount of the chart has a subPath, because such a file would never be renewed. */}}
{{- define "kavka.mounts" -}}
- {name: run, mountPath: /run/kavka}
- {name: tmp, mountPath: /tmp}
- {name: chart, mountPath: /mnt/chart, readOnly: true}
{{- if and .Values.external.enabled .Values.external.tlsSecretName }}
- {name: external-tls, mountPath: /mnt/external-tls, readOnly: true}
{{- end }}
{{- if .Values.tls.enabled }}
- {name: tls, mountPath: /mnt/tls, readOnly: true}
{{- end }}
{{- if .Values.scram.enabled }}
- {name: nodes-password, mountPath: /mnt/nodes-password, readOnly: true}
{{- end }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* Takes the root, and whether the pod starts without its Secrets. */}}
{{- define "kavka.volumes" -}}
{{- $optional := last . }}
{{- with first . -}}
# Keys and passwords are copied here, so it must not be on a disk.
- {name: run, emptyDir: {medium: Memory}}
- {name: tmp, emptyDir: {}}
{{- if .Values.tls.enabled }}
- name: tls
  secret:
    secretName: {{ quote .Values.tls.secretName }}
    optional: {{ $optional }}
    items: [{key: tls.key, path: tls.key}, {key: tls.crt, path: tls.crt}, {key: ca.crt, path: ca.crt}]
{{- end }}
{{- if .Values.scram.enabled }}
- name: nodes-password
  secret:
    secretName: {{ quote .Values.scram.nodes.secretName }}
    optional: {{ $optional }}
    items: [{key: {{ .Values.scram.nodes.secretKey | default "password" | quote }}, path: password}]
{{- end }}
{{- if and .Values.external.enabled .Values.external.tlsSecretName }}
- name: external-tls
  secret:
    secretName: {{ quote .Values.external.tlsSecretName }}
    optional: {{ $optional }}
    items: [{key: tls.key, path: tls.key}, {key: tls.crt, path: tls.crt}]
{{- end }}
- {name: chart, configMap: {name: {{ include "kavka.name" . }}, optional: {{ $optional }}}}
{{- range $volume := deepCopy (.Values.extraVolumes | default list) }}
{{- with and $optional (or $volume.secret $volume.configMap) }}{{ $_ := set . "optional" true }}{{ end }}
- {{ toJson $volume }}
{{- end }}
{{- end }}
{{- end }}

{{/* The mounts in which a check looks whether the Secrets and ConfigMaps exist that the nodes would wait for. */}}
{{- define "kavka.requiredMounts" -}}
{{- range $volume := .Values.extraVolumes }}
{{- with or $volume.secret $volume.configMap }}
{{- if not .optional }}
- {name: {{ quote $volume.name }}, mountPath: /mnt/required/{{ $volume.name }}, readOnly: true}
{{- end }}
{{- end }}
{{- end }}
{{- if (.Values.tieredStorage).secretName }}
- {name: tiered-storage, mountPath: /mnt/required/tieredStorage, readOnly: true}
{{- end }}
{{- end }}

{{/* The volume with what the last install or upgrade has applied. It is empty during the first install. */}}
{{- define "kavka.appliedVolume" -}}
- {name: applied, configMap: {name: {{ include "kavka.name" . }}-applied, optional: true}}
{{- end }}

{{/* A line of `ID HOST ROLES` for each node. */}}
{{- define "kavka.nodeList" -}}
{{- range include "kavka.nodes" . | fromJsonArray -}}
{{ .id }} {{ .host }}{{ if .isBroker }} broker{{ end }}{{ if .isController }} controller{{ end }}
{{ end }}
{{- end }}

{{/*
A hook that runs a script. Takes a map of root, name, hooks, script, arguments, and users whose passwords it reads.
With isCheck it starts without its Secrets, because Argo CD runs it before a first install has made them.
The script is part of the job, because the release's ConfigMap is still the old one before an upgrade.
*/}}
{{- define "kavka.job" -}}
{{- $root := .root -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "kavka.name" $root }}-{{ .name }}
  namespace: {{ quote $root.Release.Namespace }}
  labels: {{- include "kavka.labels" $root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .hooks }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ add $root.Values.upgradeCheck.waitSeconds 1800 }}
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        {{- include "kavka.labels" $root | nindent 8 }}
        app.kubernetes.io/component: {{ .name }}
        {{- with $root.Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "kavka.podSpec" $root | nindent 6 }}
      {{- with include "kavka.serviceAccount" $root }}
      {{- /* An account that this upgrade is to create does not exist yet when the check runs. */}}
      {{- $mayBeMissing := and $.isCheck $root.Values.serviceAccount.create }}
      {{- if or (not $mayBeMissing) (lookup "v1" "ServiceAccount" $root.Release.Namespace .) }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- end }}
      restartPolicy: Never
      # The script is process 1, which ignores SIGTERM.
      terminationGracePeriodSeconds: 1
      nodeSelector: {{ toJson $root.Values.nodeSelector }}
      tolerations: {{ toJson $root.Values.tolerations }}
      {{- with $root.Values.affinity.nodeAffinity }}
      affinity: {nodeAffinity: {{ toJson . }}}
      {{- end }}
      containers:
        - name: {{ .name }}
          {{- include "kavka.container" $root | nindent 10 }}
          {{- /* Kubernetes replaces $(NAME) in a command, and turns $$ into $. */}}
          command:
            - bash
            - -c
            - |
              {{- $script := print ($root.Files.Get "scripts/common.sh") ($root.Files.Get .script) }}
              {{- regexReplaceAll "(?m)^source .*$" $script "" | replace "$" "$$" | nindent 14 }}
            - {{ .name }}
            {{- range .arguments }}
            - {{ replace "$" "$$" . | toJson }}
            {{- end }}
          env: {{- include "kavka.env" $root | nindent 12 }}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 512Mi}
          volumeMounts:
            {{- include "kavka.mounts" $root | nindent 12 }}
            {{- with and .isCheck (include "kavka.requiredMounts" $root) }}{{ trim . | nindent 12 }}{{ end }}
            - {name: applied, mountPath: /mnt/applied, readOnly: true}
            {{- if .users }}
            - {name: users, mountPath: /mnt/users, readOnly: true}
            {{- end }}
      volumes:
        {{- include "kavka.volumes" (list $root (not (empty .isCheck))) | nindent 8 }}
        {{- include "kavka.appliedVolume" $root | nindent 8 }}
        {{- with and .isCheck ($root.Values.tieredStorage).secretName }}
        - {name: tiered-storage, secret: {secretName: {{ quote . }}, optional: true}}
        {{- end }}
        {{- with .users }}
        - name: users
          projected:
            sources:
              {{- range $name, $user := . }}
              - secret:
                  name: {{ quote $user.secretName }}
                  items: [{key: {{ $user.secretKey | default "password" | quote }}, path: {{ quote $name }}}]
              {{- end }}
        {{- end }}
{{- end }}
