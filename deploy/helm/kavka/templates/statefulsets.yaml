{{- range $set := include "kavka.sets" . | fromJsonArray }}
{{- $values := $.Values }}
{{- $isExternal := and $set.isBroker $values.external.enabled }}
{{- $nodeLabels := include "kavka.nodeLabels" $ | fromYaml }}
{{- $setLabels := merge (dict "kavka/set" $set.key) $nodeLabels }}
{{- $port := ternary "internal" "controller" $set.isBroker }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set.name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- toYaml $setLabels | nindent 4 }}
spec:
  serviceName: {{ include "kavka.name" $ }}-nodes
  replicas: {{ int $set.replicas }}
  {{- with $set.firstId }}
  ordinals: {start: {{ int . }}}
  {{- end }}
  # No pod becomes ready before a majority of the controllers runs.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- toYaml $setLabels | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (dict "kavka/broker" (toString $set.isBroker)) $setLabels $values.podLabels | toYaml | nindent 8 }}
      annotations:
        {{- $checksum := include "kavka.serverProperties" (list $ $set) | sha256sum }}
        {{- $checksums := dict "kavka/properties-checksum" $checksum }}
        {{- with ($values.serviceAccount).annotations }}
          {{- $_ := set $checksums "kavka/service-account-checksum" (toJson . | sha256sum) }}
        {{- end }}
        {{- merge $checksums $values.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "kavka.podSpec" $ | nindent 6 }}
      {{- with include "kavka.serviceAccount" $ }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      # After the wait, a controlled shutdown takes at most 300 s, and then the logs are synced.
      terminationGracePeriodSeconds: {{ add $values.restarts.maxWaitSeconds 420 }}
      nodeSelector: {{ toJson $set.nodeSelector }}
      tolerations: {{ toJson $set.tolerations }}
      affinity:
        {{- with $set.affinity }}{{ toYaml . | nindent 8 }}{{ end }}
        {{- if not $set.affinity.podAntiAffinity }}
        {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $nodeLabels) }}
        podAntiAffinity:
          {{- if eq $values.spreadOverHosts "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
          {{- end }}
        {{- end }}
      {{- with $values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ mergeOverwrite (dict "labelSelector" (.labelSelector | default (dict "matchLabels" $setLabels))) . | toJson }}
        {{- end }}
      {{- end }}
      containers:
        - name: kavka
          {{- include "kavka.container" $ | nindent 10 }}
          command: [bash, /mnt/chart/start.sh, {{ quote $set.key }}]
          env:
            - name: NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- include "kavka.env" $ | nindent 12 }}
            {{- if $isExternal }}
            - {name: EXTERNAL_HOST, value: {{ quote $values.external.host }}}
            {{- if eq $values.external.type "NodePort" }}
            - {name: FIRST_NODE_PORT, value: {{ int $values.external.firstNodePort | quote }}}
            {{- else }}
            - {name: EXTERNAL_PORT, value: {{ int $values.external.port | quote }}}
            {{- end }}
            {{- end }}
          {{- with and $set.isBroker ($values.tieredStorage).secretName }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          ports:
            {{- if $set.isBroker }}
            - {name: internal, containerPort: 9092}
            {{- end }}
            {{- if $set.isController }}
            - {name: controller, containerPort: 9093}
            {{- end }}
            {{- if $isExternal }}
            - {name: external, containerPort: 9094}
            {{- end }}
            {{- if and $set.isBroker (include "kavka.registryScheme" $) }}
            - {name: registry, containerPort: 8081}
            {{- end }}
            - {name: ticket, containerPort: 9099}
            {{- if $values.metrics.enabled }}
            - {name: metrics, containerPort: 9404}
            {{- end }}
          # A pod becomes ready when it is in sync and votes, however long that takes. From then on only its
          # own process counts, so that one lost pod does not make the others unready.
          startupProbe:
            exec: {command: [kavka, health, --ready]}
            periodSeconds: 2
            timeoutSeconds: 20
            failureThreshold: 1000000000
          readinessProbe:
            tcpSocket: {port: {{ $port }}}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            # The kernel accepts connections for a process that hangs, but only the process closes them.
            exec: {command: [nc, -N, localhost, {{ ternary "9093" "9092" $set.isController | quote }}]}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
            # A process that hangs would use up the pod's whole grace period.
            terminationGracePeriodSeconds: 60
          lifecycle:
            preStop:
              exec:
                command:
                  - bash
                  - /mnt/chart/before-stop.sh
                  - {{ int $values.restarts.maxWaitSeconds | quote }}
                  - {{ int $values.restarts.settleSeconds | quote }}
          resources: {{ toJson $set.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            - {name: properties, mountPath: /mnt/shared/config}
            - {name: applied, mountPath: /mnt/applied, readOnly: true}
            {{- include "kavka.mounts" $ | nindent 12 }}
      volumes:
        - {name: properties, emptyDir: {medium: Memory}}
        {{- include "kavka.appliedVolume" $ | nindent 8 }}
        {{- include "kavka.volumes" (list $ false) | nindent 8 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $set.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote $set.storage.size }}}
{{- end }}
