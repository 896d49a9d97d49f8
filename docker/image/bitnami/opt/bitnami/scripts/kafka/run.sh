#!/bin/bash
# The command of the bitnami/kafka image. Its arguments are those of kafka-server-start.sh after the file.
set -e
# shellcheck source=/dev/null
. /opt/bitnami/scripts/kafka-env.sh
read -r -a flags <<<"${KAFKA_EXTRA_FLAGS:-}"
exec kavka-entrypoint docker-run "${flags[@]}" "$@"
