{{- /* Refuses values that are unsafe or cannot work. It renders nothing. */}}
{{- $values := .Values }}
{{- $brokers := include "kavka.brokers" . | fromJsonArray }}
{{- $isSecured := or $values.tls.enabled $values.scram.enabled }}

{{- if not $values.image }}
  {{- fail "Set image. Build it with `docker build -f docker/Dockerfile -t REGISTRY/kavka:TAG .`, and push it." }}
{{- end }}
{{- if kindIs "map" $values.image }}
  {{- fail "image is one text, as in --set image=REGISTRY/kavka:TAG." }}
{{- end }}

{{- /* Names and ids */}}
{{- if not (regexMatch "^[a-z][a-z0-9-]*$" .Release.Name) }}
  {{- fail "The release's name must begin with a letter and have no dot, because Services are named after it." }}
{{- end }}
{{- if hasKey $values.brokerSets "controllers" }}
  {{- fail "A broker set cannot be named controllers, because that is the name of the first set." }}
{{- end }}
{{- $owners := dict }}
{{- range include "kavka.nodes" . | fromJsonArray }}
  {{- if hasKey $owners .id }}
    {{- fail (printf "The sets %s and %s both have the node id %s. Change a firstId." (get $owners .id) .key .id) }}
  {{- end }}
  {{- $_ := set $owners .id .key }}
  {{- if gt (len .pod) 50 }}
    {{- fail (printf "The pod name %s has over 50 characters, which leaves no room for suffixes. Shorten the name of the release or the set." .pod) }}
  {{- end }}
{{- end }}

{{- /* The quorum and the replicas */}}
{{- if eq (mod $values.controllers.replicas 2) 0 }}
  {{- fail "controllers.replicas must be odd. An even number survives no more failures than one controller less." }}
{{- end }}
{{- if and (eq (int $values.controllers.replicas) 1) $values.brokerSets }}
  {{- fail "Broker sets need at least 3 controllers. A single one that lost its volume would found a second quorum beside the brokers' data." }}
{{- end }}
{{- if and (eq (int $values.controllers.replicas) 1) (not $values.controllers.mayFound) }}
  {{- fail "controllers.mayFound=false needs at least 3 controllers, because a single one has no quorum to join." }}
{{- end }}
{{- /* Such an install would wait in vain, because scripts/start.sh founds no cluster twice. */}}
{{- $applied := printf "%s-applied" (include "kavka.name" .) }}
{{- $foundedId := dig "data" "cluster-id" "" (lookup "v1" "ConfigMap" .Release.Namespace $applied) }}
{{- if and .Release.IsInstall (eq $foundedId (include "kavka.clusterId" .)) }}
  {{- $hasVolume := false }}
  {{- range include "kavka.nodes" . | fromJsonArray }}
    {{- if and .isController (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (print "data-" .pod)) }}
      {{- $hasVolume = true }}
    {{- end }}
  {{- end }}
  {{- if not $hasVolume }}
    {{- fail (printf "The cluster %s has run here before, but its controllers' volumes are gone. Restore them. For a new, empty cluster, set another clusterId, or run `kubectl -n %s delete configmap %s`." $foundedId .Release.Namespace $applied) }}
  {{- end }}
{{- end }}
{{- if not $brokers }}
  {{- fail "The cluster has no broker. Add one to brokerSets, or turn controllers.dedicated off." }}
{{- end }}
{{- $settings := mergeOverwrite (include "kavka.defaults" . | fromJson) $values.config }}
{{- range $factor, $inSync := dict
  "default.replication.factor" "min.insync.replicas"
  "offsets.topic.replication.factor" "min.insync.replicas"
  "transaction.state.log.replication.factor" "transaction.state.log.min.isr"
  "share.coordinator.state.topic.replication.factor" "share.coordinator.state.topic.min.isr" }}
  {{- if gt (int (get $settings $factor)) (len $brokers) }}
    {{- fail (printf "config: %s is above the number of brokers, which is %d." $factor (len $brokers)) }}
  {{- end }}
  {{- if gt (int (get $settings $inSync)) (int (get $settings $factor)) }}
    {{- fail (printf "config: %s is above %s, so that many replicas can never be in sync." $inSync $factor) }}
  {{- end }}
{{- end }}

{{- /* Settings that would undo those of the chart */}}
{{- $ownKeys := list
  "(node|broker)\\.id" "process\\.roles" "broker\\.rack" "(metadata\\.)?log\\.dirs?" "(advertised\\.)?listeners"
  "listener\\.security\\.protocol\\.map" "controller\\.listener\\.names" "inter\\.broker\\.listener\\.name"
  "security\\.inter\\.broker\\.protocol" "controller\\.quorum\\.(voters|bootstrap\\.servers|auto\\.join\\.enable)"
  "kavka\\.(quorum\\.auto\\.found\\.enable|auto\\.format\\.enable|metrics\\.listener)"
  "kavka\\.schema\\.registry\\.(listener|broker\\.listener\\.name|allow\\.insecure)"
  "authorizer\\.class\\.name" "super\\.users" "ssl\\.(client\\.auth|keystore\\..*|truststore\\..*)"
  "sasl\\.(enabled\\.mechanisms|mechanism\\..*|jaas\\.config)" }}
{{- range $key, $value := $values.config }}
  {{- if kindIs "map" $value }}
    {{- fail "config: write each key whole. With --set, escape its dots, as in --set 'config.num\\.partitions=6'." }}
  {{- end }}
  {{- if regexMatch (printf "^(listener\\.name\\..*\\.)?(%s)$" (join "|" $ownKeys)) $key }}
    {{- fail (printf "config: the chart sets %s itself, from its other values." $key) }}
  {{- end }}
  {{- if eq $key "kavka.self.healing" }}
    {{- fail "config: the cluster's stored value would overrule kavka.self.healing. Set selfHealing instead." }}
  {{- end }}
  {{- if and (kindIs "float64" $value) (gt (float64 $value) 9007199254740991.0) }}
    {{- fail (printf "config: put the value of %s in quotes, because Helm rounds so large a number." $key) }}
  {{- end }}
{{- end }}
{{- if and $values.controllers.dedicated (get $settings "kavka.console.listener" | toString | trim) }}
  {{- fail "config: dedicated controllers would not start with kavka.console.listener. Run `kavka console` as a client." }}
{{- end }}
{{- range $values.env }}
  {{- if and (regexMatch "^(KAFKA_|CLUSTER_ID$)" .name) (not (regexMatch "^KAFKA_(OPTS$|LOG4J_)" .name)) }}
    {{- fail (printf "env: %s would override the chart's settings. Use config or clusterId." .name) }}
  {{- end }}
{{- end }}
{{- range $key, $_ := $values.podLabels }}
  {{- if regexMatch "^(app\\.kubernetes\\.io/(name|instance|component)|kavka/.*)$" $key }}
    {{- fail (printf "podLabels: the chart selects its pods by %s." $key) }}
  {{- end }}
{{- end }}

{{- /* Security */}}
{{- with include "kavka.clearCredentials" . }}
  {{- fail (printf "config: %s would stand in a ConfigMap and in the arguments of jobs. Keep it in a Secret, and refer to that with a config provider. A store's keys may also come from tieredStorage.secretName or serviceAccount." .) }}
{{- end }}
{{- if ne $values.tls.enabled (not (empty $values.tls.secretName)) }}
  {{- fail "tls.enabled and tls.secretName must be set together." }}
{{- end }}
{{- if and $values.tls.enabled (not $values.scram.enabled) (not $values.tls.nodeSubject) }}
  {{- fail "Set tls.nodeSubject to the subject of the nodes' certificate, such as CN=kavka. Without SCRAM, only that tells a node from a client." }}
{{- end }}
{{- if ne $values.scram.enabled (not (empty $values.scram.nodes.secretName)) }}
  {{- fail "scram.enabled and scram.nodes.secretName must be set together." }}
{{- end }}
{{- if and $values.scram.users (not $values.scram.enabled) }}
  {{- fail "scram.users needs scram.enabled. Without it, nobody is asked for a password." }}
{{- end }}
{{- if hasKey $values.scram.users $values.scram.nodes.user }}
  {{- fail "scram.users must not name scram.nodes.user, because a new password would lock the nodes out." }}
{{- end }}
{{- if and (or $values.acls.superUsers $values.acls.add) (not $isSecured) }}
  {{- fail "acls needs tls.enabled or scram.enabled. Without them, everybody may do everything." }}
{{- end }}

{{- /* The schema registry */}}
{{- if include "kavka.registryScheme" . }}
  {{- if and $values.tls.enabled (not $values.scram.enabled) }}
    {{- fail "With tls, schemaRegistry needs scram too. Without a password to ask for, it could not obey the ACLs." }}
  {{- end }}
  {{- if and $values.scram.enabled (not $values.tls.enabled) }}
    {{- fail "With scram, schemaRegistry needs tls too. Its clients send their passwords as they are." }}
  {{- end }}
  {{- $level := dig "kavka.schema.registry.compatibility.level" "NONE" $settings | toString }}
  {{- if not (regexMatch "^(NONE|(BACKWARD|FORWARD|FULL)(_TRANSITIVE)?)$" (upper $level)) }}
    {{- fail (printf "config: %s is no level of compatibility, so no broker would start." $level) }}
  {{- end }}
{{- end }}

{{- /* The service account and further volumes */}}
{{- with $values.serviceAccount }}
  {{- if and .annotations (not .create) }}
    {{- fail "serviceAccount.annotations needs serviceAccount.create. The chart does not change an existing account." }}
  {{- end }}
  {{- if and .create (eq (toString .name) "default") }}
    {{- fail "Kubernetes creates the account default itself. Choose another serviceAccount.name." }}
  {{- end }}
{{- end }}
{{- $volumes := dict }}
{{- range $values.extraVolumes }}
  {{- $own := list "data" "properties" "run" "tmp" "chart" "tls" "external-tls" "nodes-password" "users" "tiered-storage" "applied" }}
  {{- if or (has .name $own) (hasKey $volumes .name) }}
    {{- fail (printf "extraVolumes: the name %s is taken." .name) }}
  {{- end }}
  {{- $_ := set $volumes .name . }}
{{- end }}
{{- range $values.extraVolumeMounts }}
  {{- if not (hasKey $volumes .name) }}
    {{- fail (printf "extraVolumeMounts: extraVolumes has no volume named %s." .name) }}
  {{- end }}
  {{- $own := "var/lib/kafka/data|run/kavka|mnt/(chart|shared/config|tls|external-tls|nodes-password|users|required|applied)" }}
  {{- if regexMatch (printf "^/(tmp$|(%s)(/|$))" $own) (clean .mountPath) }}
    {{- fail (printf "extraVolumeMounts: the chart uses %s itself." .mountPath) }}
  {{- end }}
{{- end }}

{{- /* Tiered storage */}}
{{- with $store := $values.tieredStorage }}
  {{- $url := .url | default "" }}
  {{- if and .region (not (hasPrefix "s3://" $url)) }}
    {{- fail "tieredStorage.region needs a tieredStorage.url that begins with s3://." }}
  {{- end }}
  {{- if and .account (not (hasPrefix "az://" $url)) }}
    {{- fail "tieredStorage.account needs a tieredStorage.url that begins with az://." }}
  {{- end }}
  {{- if and (or .endpoint .secretName) (not (regexMatch "^(s3|gs|az)://" $url)) }}
    {{- fail "tieredStorage.endpoint and tieredStorage.secretName need a tieredStorage.url that names a bucket." }}
  {{- end }}
  {{- range $key, $_ := include "kavka.storeSettings" $ | fromJson }}
    {{- if hasKey ($values.config | default dict) $key }}
      {{- fail (printf "config: the chart sets %s itself, from tieredStorage." $key) }}
    {{- end }}
  {{- end }}
  {{- if regexMatch "^(file://)?/" $url }}
    {{- $folder := trimPrefix "file://" $url | clean }}
    {{- $holder := dict "mountPath" "" }}
    {{- range $values.extraVolumeMounts }}
      {{- if and (hasPrefix (print (clean .mountPath) "/") (print $folder "/")) (gt (len .mountPath) (len $holder.mountPath)) }}
        {{- $holder = . }}
      {{- end }}
    {{- end }}
    {{- $volume := get $volumes ($holder.name | default "") }}
    {{- if or (not $volume) (hasKey $volume "emptyDir") (hasKey $volume "ephemeral") }}
      {{- fail "tieredStorage.url must be in one of extraVolumeMounts, on a volume that all brokers share and that outlives their pods." }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Access from outside */}}
{{- with $values.external }}
  {{- if and .tlsSecretName (not $values.tls.enabled) }}
    {{- fail "external.tlsSecretName needs tls.enabled." }}
  {{- end }}
  {{- if .enabled }}
    {{- if not (or $isSecured .allowUnauthenticated) }}
      {{- fail "external would let everybody in. Turn on tls or scram, or set external.allowUnauthenticated." }}
    {{- end }}
    {{- if and $values.scram.enabled (not $values.tls.enabled) (not .allowUnencrypted) }}
      {{- fail "external would carry records in clear text. Turn on tls, or set external.allowUnencrypted." }}
    {{- end }}
    {{- if not .host }}
      {{- fail "Set external.host to the name under which clients reach a broker, such as kafka-{id}.example.com." }}
    {{- end }}
    {{- if and (eq .type "LoadBalancer") (gt (len $brokers) 1) (not (contains "{id}" .host)) }}
      {{- fail "external.host must contain {id}, because each broker has a LoadBalancer of its own." }}
    {{- end }}
    {{- if and (eq .type "NodePort") .loadBalancerSourceRanges }}
      {{- fail "external.loadBalancerSourceRanges would not protect a NodePort." }}
    {{- end }}
    {{- if and .loadBalancerSourceRanges (not (kindIs "bool" .allocateLoadBalancerNodePorts)) }}
      {{- fail "external.loadBalancerSourceRanges would not protect the node port of a LoadBalancer. Set external.allocateLoadBalancerNodePorts to false, or to true if your load balancer needs that port." }}
    {{- end }}
    {{- range $brokers }}
      {{- if gt (include "kavka.externalPort" (list $ .id) | int) 65535 }}
        {{- fail (printf "external.firstNodePort plus the id %s is above 65535." .id) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if and $values.metrics.podMonitor.enabled (not $values.metrics.enabled) }}
  {{- fail "metrics.podMonitor needs metrics.enabled." }}
{{- end }}
