{{/* Names, labels, and the lists of sets and nodes from which all other templates are made. */}}

{{- define "kavka.name" -}}
{{ .Release.Name }}{{ if not (contains "kavka" .Release.Name) }}-kavka{{ end }}
{{- end }}

{{/*
It is empty for the namespace's default account. `helm upgrade --reuse-values` brings no defaults for keys that
the installed chart lacks, so keys such as serviceAccount may be missing. Parentheses allow for that.
*/}}
{{- define "kavka.serviceAccount" -}}
{{ (.Values.serviceAccount).name | default ((.Values.serviceAccount).create | empty | ternary "" (include "kavka.name" .)) }}
{{- end }}

{{- define "kavka.bootstrapHost" -}}
{{ include "kavka.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* A pod's host name is its name in this domain. */}}
{{- define "kavka.domain" -}}
{{ include "kavka.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Hex digits are also base64, and the 22nd character of an id has only two bits. */}}
{{- define "kavka.clusterId" -}}
{{ .Values.clusterId | default (printf "%sA" (printf "%s/%s" .Release.Namespace .Release.Name | sha256sum | trunc 21)) }}
{{- end }}

{{- define "kavka.labels" -}}
app.kubernetes.io/name: kavka
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* It selects the nodes of all sets, and no pod of a job. */}}
{{- define "kavka.nodeLabels" -}}
{{ include "kavka.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "kavka.protocol" -}}
{{ if .Values.scram.enabled }}SASL_{{ end }}{{ ternary "SSL" "PLAINTEXT" .Values.tls.enabled }}
{{- end }}

{{/* It is empty if the schema registry is off. */}}
{{- define "kavka.registryScheme" -}}
{{ if (.Values.schemaRegistry).enabled }}{{ ternary "https" "http" .Values.tls.enabled }}{{ end }}
{{- end }}

{{/* A JSON list with the values of each StatefulSet. The controllers come first. */}}
{{- define "kavka.sets" -}}
{{- $name := include "kavka.name" . }}
{{- $shared := pick .Values "resources" "nodeSelector" "tolerations" "affinity" }}
{{- $controllers := dict "key" "controllers" "name" $name "firstId" 0 "isController" true }}
{{- $_ := set $controllers "isBroker" (not .Values.controllers.dedicated) }}
{{- $sets := list (merge $controllers .Values.controllers) }}
{{- range $key, $set := .Values.brokerSets }}
  {{- $brokers := dict "key" $key "name" (printf "%s-%s" $name $key) "isController" false "isBroker" true }}
  {{- $sets = append $sets (merge $brokers $set) }}
{{- end }}
{{- range $set := $sets }}
  {{- range $key, $value := $shared }}
    {{- if not (hasKey $set $key) }}{{ $_ := set $set $key $value }}{{ end }}
  {{- end }}
  {{- $_ := set $set "storage" (merge (dict) ($set.storage | default dict) $.Values.storage) }}
{{- end }}
{{- toJson $sets }}
{{- end }}

{{/* A JSON list of all nodes. The ids are text, because JSON would turn them into floats. */}}
{{- define "kavka.nodes" -}}
{{- $nodes := list }}
{{- range $set := include "kavka.sets" . | fromJsonArray }}
  {{- range $index := until (int $set.replicas) }}
    {{- $id := add $set.firstId $index | toString }}
    {{- $pod := printf "%s-%s" $set.name $id }}
    {{- $node := dict "id" $id "pod" $pod "host" (printf "%s.%s" $pod (include "kavka.domain" $)) }}
    {{- $nodes = append $nodes (merge $node (pick $set "key" "isController" "isBroker")) }}
  {{- end }}
{{- end }}
{{- toJson $nodes }}
{{- end }}

{{- define "kavka.brokers" -}}
{{- $brokers := list }}
{{- range include "kavka.nodes" . | fromJsonArray }}
  {{- if .isBroker }}{{ $brokers = append $brokers . }}{{ end }}
{{- end }}
{{- toJson $brokers }}
{{- end }}

{{/* Takes the root and a broker's id. */}}
{{- define "kavka.externalPort" -}}
{{- $external := (first .).Values.external }}
{{- eq $external.type "NodePort" | ternary (add $external.firstNodePort (last .)) (int $external.port) }}
{{- end }}
