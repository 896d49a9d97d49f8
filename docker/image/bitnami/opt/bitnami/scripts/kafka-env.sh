# shellcheck shell=bash
# The variables that scripts for the bitnami/kafka image expect, and those whose values come from a command.
export KAFKA_HOME=/opt/bitnami/kafka KAFKA_VOLUME_DIR=/bitnami/kafka KAFKA_DATA_DIR=/bitnami/kafka/data
export KAFKA_CONF_DIR=$KAFKA_HOME/config KAFKA_CONF_FILE=$KAFKA_HOME/config/server.properties
if [ -n "${KAFKA_NODE_ID_COMMAND:-}" ]; then
  KAFKA_CFG_NODE_ID=$(eval "$KAFKA_NODE_ID_COMMAND")
  export KAFKA_CFG_NODE_ID
fi
if [ -n "${KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND:-}" ]; then
  KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=$(eval "$KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND")
  export KAFKA_CFG_CONTROLLER_QUORUM_VOTERS
fi
