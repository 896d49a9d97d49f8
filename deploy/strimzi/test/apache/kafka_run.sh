#!/bin/bash
# Treats the volumes as Strimzi's image does, and starts Apache Kafka.
set -euo pipefail
shopt -s nullglob
files=/opt/kafka/custom-config
# The short memory for addresses lets a roll go on sooner.
java=(java -Xmx384m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData
  -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote
  -cp '/opt/kafka/libs/*' -Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=1
  "-Dlog4j2.configurationFile=$files/log4j2.properties")

"${java[@]}" kafka.tools.StorageTool format -g -c="$files/server.config" \
  -t="$(<$files/cluster.id)" -r="$(<$files/metadata.version)"
wanted=$(sed -n 's/^metadata\.log\.dir=//p' $files/server.config)/__cluster_metadata-0
for found in /var/lib/kafka/data-*/kafka-log*/__cluster_metadata-0; do
  if [ "$found" = "$wanted" ]; then rm -f "$found/quorum-state"; else rm -r "$found"; fi
done
exec "${java[@]}" kafka.Kafka $files/server.config
