#!/bin/bash
# The entry point of the bitnami/kafka image. It sets the node up only if the command starts one.
set -e
# shellcheck source=/dev/null
. /opt/bitnami/scripts/kafka-env.sh
if [[ $* == */run.sh* ]]; then /opt/bitnami/scripts/kafka/setup.sh; fi
exec kavka-entrypoint "$@"
