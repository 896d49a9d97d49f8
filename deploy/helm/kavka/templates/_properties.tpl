{{/* The files of properties. scripts/start.sh adds what differs between pods, and the passwords. */}}

{{/* Takes a map. Helm reads numbers as floats, and only JSON writes large ones without an exponent. */}}
{{- define "kavka.properties" -}}
{{- range $key, $value := . }}
{{- $text := kindIs "string" $value | ternary (toString $value) (toJson $value) }}
{{ $key }}={{ $text | replace "\\" "\\\\" | replace "\n" "\\n" | replace "\r" "\\r" }}
{{- end }}
{{- end }}

{{/* The defaults that `config` may override, as JSON. */}}
{{- define "kavka.defaults" -}}
{{- $replicas := min 3 (include "kavka.brokers" . | fromJsonArray | len) }}
{{- $inSync := eq $replicas 3 | ternary 2 1 }}
{{- dict
  "default.replication.factor" $replicas
  "offsets.topic.replication.factor" $replicas
  "transaction.state.log.replication.factor" $replicas
  "share.coordinator.state.topic.replication.factor" $replicas
  "min.insync.replicas" $inSync
  "transaction.state.log.min.isr" $inSync
  "share.coordinator.state.topic.min.isr" $inSync
  "initial.broker.registration.timeout.ms" 2147483647
  "leader.imbalance.check.interval.seconds" 30
  | toJson }}
{{- end }}

{{/* The mode that the user has chosen, or nothing. YAML reads on and off without quotes as true and false. */}}
{{- define "kavka.selfHealing" -}}
{{- $mode := .Values.selfHealing }}
{{- if kindIs "bool" $mode }}{{ ternary "on" "off" $mode }}{{ else }}{{ $mode | default "" }}{{ end }}
{{- end }}

{{/* The settings that tieredStorage stands for, as JSON. */}}
{{- define "kavka.storeSettings" -}}
{{- $settings := dict }}
{{- $store := .Values.tieredStorage | default dict }}
{{- with $store.url }}
  {{- $_ := set $settings "kavka.remote.storage.url" . }}
  {{- $backend := get (dict "s3" "s3" "gs" "gcs" "az" "azure") (splitList "://" . | first) }}
  {{- range $value, $key := dict "region" "region" "account" "account.name" "endpoint" "endpoint.url" }}
    {{- with get $store $value }}{{ $_ := set $settings (printf "rsm.config.storage.%s.%s" $backend $key) . }}{{ end }}
  {{- end }}
{{- end }}
{{- toJson $settings }}
{{- end }}

{{/* The keys of config that have a secret itself, and not a reference to a config provider. */}}
{{- define "kavka.clearCredentials" -}}
{{- $ends := list
  "password" "passphrase" "secret" "jaas\\.config" "user\\.info" "(secret|secret\\.access|keystore|account)\\.key"
  "(session|sas)\\.token" "connection\\.string" "credentials\\.json" }}
{{- $secret := printf "(^|\\.)(%s)$" (join "|" $ends) }}
{{- $keys := list }}
{{- range $key, $value := .Values.config }}
  {{- $hasSasToken := and (hasSuffix "storage.azure.endpoint.url" $key) (regexMatch "[?&]sig=[^$]" (toString $value)) }}
  {{- $hasPassword := regexMatch "://[^/?#@]*:[^/?#@$][^/?#@]*@" (toString $value) }}
  {{- if or $hasSasToken $hasPassword (and $value (regexMatch $secret $key) (not (contains "${" (toString $value)))) }}
    {{- $keys = append $keys $key }}
  {{- end }}
{{- end }}
{{- join ", " $keys }}
{{- end }}

{{/* Takes the root and a set. */}}
{{- define "kavka.serverProperties" -}}
{{- $root := first . }}
{{- $set := last . }}
{{- $values := $root.Values }}
{{- $roles := list }}
{{- $listeners := list }}
{{- $quorum := list }}
{{- range include "kavka.nodes" $root | fromJsonArray }}
  {{- if .isController }}{{ $quorum = append $quorum (printf "%s:9093" .host) }}{{ end }}
{{- end }}
{{- $protocol := include "kavka.protocol" $root }}
{{- $own := dict
  "log.dirs" "/var/lib/kafka/data"
  "controller.listener.names" "CONTROLLER"
  "controller.quorum.bootstrap.servers" (join "," $quorum)
  "listener.security.protocol.map" (printf "INTERNAL:%s,EXTERNAL:%s,CONTROLLER:%s" $protocol $protocol $protocol) }}
{{- if $set.isBroker }}
  {{- $roles = append $roles "broker" }}
  {{- $listeners = append $listeners "INTERNAL://:9092" }}
  {{- $_ := set $own "inter.broker.listener.name" "INTERNAL" }}
  {{- with $set.rack }}{{ $_ := set $own "broker.rack" . }}{{ end }}
  {{- with include "kavka.registryScheme" $root }}
    {{- $_ := set $own "kavka.schema.registry.listener" (printf "%s://:8081" .) }}
    {{- if $values.scram.enabled }}{{ $_ := set $own "kavka.schema.registry.broker.listener.name" "INTERNAL" }}{{ end }}
  {{- end }}
  {{- if $values.external.enabled }}
    {{- $listeners = append $listeners "EXTERNAL://:9094" }}
    {{- if $values.external.tlsSecretName }}
      {{- $_ := set $own "listener.name.external.ssl.keystore.location" "/run/kavka/external-tls.pem" }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if $set.isController }}
  {{- $roles = append $roles "controller" }}
  {{- $listeners = append $listeners "CONTROLLER://:9093" }}
  {{- $_ := set $own "controller.quorum.auto.join.enable" true }}
  {{- $_ := set $own "kavka.quorum.auto.found.enable" $set.mayFound }}
{{- end }}
{{- $_ := set $own "process.roles" (join "," $roles) }}
{{- $_ := set $own "listeners" (join "," $listeners) }}
{{- if $values.metrics.enabled }}{{ $_ := set $own "kavka.metrics.listener" ":9404" }}{{ end }}
{{- /* A prefix such as __* would also lock the topics of Debezium and Cruise Control. */}}
{{- if ne (toString $values.protectInternalTopics) "false" }}
  {{- $topics := list
    "__consumer_offsets" "__transaction_state" "__share_group_state" "__remote_log_metadata" "_schemas" "_kavka_mirrors"
    (get $values.config "kavka.protected.topics") }}
  {{- $_ := set $own "kavka.protected.topics" (compact $topics | join ",") }}
{{- end }}
{{- $store := include "kavka.storeSettings" $root | fromJson }}
{{- include "kavka.properties" (mergeOverwrite (include "kavka.defaults" $root | fromJson) $values.config $store $own) }}
{{- include "kavka.securityProperties" $root }}
{{- end }}

{{- define "kavka.securityProperties" -}}
{{- if .Values.tls.enabled }}
ssl.keystore.type=PEM
ssl.keystore.location=/run/kavka/tls.pem
ssl.truststore.type=PEM
ssl.truststore.location=/mnt/tls/ca.crt
{{- if not .Values.scram.enabled }}
ssl.client.auth=required
{{- end }}
{{- end }}
{{- if .Values.scram.enabled }}
sasl.enabled.mechanisms=SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512
sasl.mechanism.controller.protocol=SCRAM-SHA-512
{{- end }}
{{- if or .Values.tls.enabled .Values.scram.enabled }}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
{{- $nodes := .Values.scram.enabled | ternary .Values.scram.nodes.user .Values.tls.nodeSubject }}
{{- include "kavka.properties" (dict "super.users" (prepend .Values.acls.superUsers (print "User:" $nodes) | join ";")) }}
{{- end }}
{{- end }}
