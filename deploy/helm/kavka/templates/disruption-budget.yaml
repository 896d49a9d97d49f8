apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "kavka.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "kavka.labels" . | nindent 4 }}
spec:
  # One budget covers all sets, because a partition has replicas in several of them.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "kavka.nodeLabels" . | nindent 6 }}
