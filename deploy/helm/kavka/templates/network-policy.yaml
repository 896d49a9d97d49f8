{{- /* The keys are missing after `helm upgrade --reuse-values` from a chart without them. */}}
{{- $policy := .Values.networkPolicy | default dict }}
{{- if dig "enabled" true $policy }}
{{- $name := include "kavka.name" . }}
{{- $nodeLabels := include "kavka.nodeLabels" . | fromYaml }}

{{- /* Policies add up, so this one must not open the ports that another one has closed. */}}
{{- if not $policy.clients }}
  {{- $labels := merge (dict) $nodeLabels (.Values.podLabels | default dict) }}
  {{- range (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace "").items }}
    {{- $mayApply := and (ne .metadata.name $name) (has "Ingress" .spec.policyTypes) }}
    {{- range $key, $value := (.spec.podSelector).matchLabels }}
      {{- if and (not (hasPrefix "kavka/" $key)) (ne (get $labels $key) $value) }}{{ $mayApply = false }}{{ end }}
    {{- end }}
    {{- if $mayApply }}
      {{- fail (printf "The NetworkPolicy %s may limit who reaches the nodes, and the chart's own would let every pod in. Set networkPolicy.clients, or networkPolicy.enabled=false." .metadata.name) }}
    {{- end }}
  {{- end }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "kavka.labels" . | nindent 4 }}
spec:
  podSelector: {matchLabels: {{ toJson $nodeLabels }}}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {matchLabels: {{ toJson $nodeLabels }}}}]
    # These are the chart's jobs, backups and mirrors.
    - from: [{podSelector: {matchLabels: {{ include "kavka.labels" . | fromYaml | toJson }}}}]
      ports: [{port: 9092}, {port: 8081}]
    # The ranges are for a console, an agent or a sidecar. Some network plugins know only single ports.
    - ports:
        - {port: 9092}
        - {port: 8081}
        - {port: 9404}
        - {port: 1, endPort: 9091}
        - {port: 9094, endPort: 9098}
        - {port: 9100, endPort: 65535}
      {{- with $policy.clients }}
      from: {{ toJson . }}
      {{- end }}
    {{- if .Values.external.enabled }}
    - ports: [{port: 9094}]
    {{- end }}
{{- end }}
