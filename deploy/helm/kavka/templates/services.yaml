apiVersion: v1
kind: Service
metadata:
  name: {{ include "kavka.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "kavka.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "kavka.nodeLabels" . | nindent 4 }}
    kavka/broker: "true"
  ports:
    - {name: tcp-internal, port: 9092, targetPort: internal}
    {{- with include "kavka.registryScheme" . }}
    - {name: {{ . }}-registry, port: 8081, targetPort: registry}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "kavka.name" . }}-nodes
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "kavka.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other to become ready, and a pod that waits to stop still leads partitions.
  publishNotReadyAddresses: true
  selector: {{- include "kavka.nodeLabels" . | nindent 4 }}
  ports:
    - {name: tcp-internal, port: 9092}
    - {name: tcp-controller, port: 9093}
    - {name: http-ticket, port: 9099}
{{- $external := .Values.external }}
{{- if $external.enabled }}
{{- range $broker := include "kavka.brokers" . | fromJsonArray }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $broker.pod }}-external
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "kavka.labels" $ | nindent 4 }}
  {{- with $external.annotations }}
  annotations:
    {{- range $key, $value := . }}
    {{ quote $key }}: {{ replace "{id}" $broker.id $value | quote }}
    {{- end }}
  {{- end }}
spec:
  type: {{ $external.type }}
  # A broker may lead partitions before its pod is ready.
  publishNotReadyAddresses: true
  {{- if eq $external.type "LoadBalancer" }}
  allocateLoadBalancerNodePorts: {{ ne (toString $external.allocateLoadBalancerNodePorts) "false" }}
  {{- end }}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "kavka.nodeLabels" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $broker.pod }}
  ports:
    - name: tcp-external
      port: {{ int $external.port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ include "kavka.externalPort" (list $ $broker.id) }}
      {{- end }}
{{- end }}
{{- end }}
