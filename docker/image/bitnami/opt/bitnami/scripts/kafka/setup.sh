#!/bin/bash
# Fills the folder of settings, and runs the user's scripts once for each volume.
set -e
shopt -s nullglob
config=/opt/bitnami/kafka/config
# shellcheck source=/dev/null
. /opt/bitnami/scripts/kafka-env.sh

# On a read-only file system, the node reads the variables and the mounted files itself.
if [ -w $config ]; then
  for file in "${KAFKA_MOUNTED_CONF_DIR:-/bitnami/kafka/config}"/*; do
    cp -RL --remove-destination "$file" $config/ || echo "$file was not copied to $config." >&2
  done
  [ -e $config/server.properties ] || kavka docker-run --write-config $config/server.properties
fi

scripts=(/docker-entrypoint-initdb.d/*.sh)
if [ ${#scripts[@]} != 0 ] && [ ! -e /bitnami/kafka/.user_scripts_initialized ]; then
  for script in "${scripts[@]}"; do
    # shellcheck source=/dev/null
    if [ -x "$script" ]; then "$script"; else . "$script"; fi
  done
  touch /bitnami/kafka/.user_scripts_initialized
fi
