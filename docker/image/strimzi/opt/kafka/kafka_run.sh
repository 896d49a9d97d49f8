#!/bin/bash
# Strimzi's pods start with this script. kavka reads system properties and the JMX exporter from the JVM's options.
export KAFKA_OPTS="${KAFKA_OPTS:-} ${STRIMZI_JAVA_SYSTEM_PROPERTIES:-}"
if [ "${KAFKA_JMX_EXPORTER_ENABLED:-}" = true ]; then
  KAFKA_OPTS+=" -javaagent:jmx_prometheus_javaagent.jar=9404:/opt/kafka/custom-config/metrics-config.json"
fi
exec /usr/local/bin/kavka strimzi-run
