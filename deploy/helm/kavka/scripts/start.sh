#!/bin/bash
# start.sh SET: completes the set's properties for this pod, and becomes the node.
# shellcheck source-path=SCRIPTDIR source=common.sh
source /mnt/chart/common.sh

shared=/mnt/chart/$1.properties
host=$POD_NAME.$NODES_DOMAIN
roles=$(grep '^process\.roles=' "$shared")

advertised=()
if [[ $roles == *broker* ]]; then advertised+=("INTERNAL://$host:9092"); fi
if [[ $roles == *controller* ]]; then advertised+=("CONTROLLER://$host:9093"); fi
if [ -n "${EXTERNAL_HOST:-}" ]; then
  advertised+=("EXTERNAL://${EXTERNAL_HOST//'{id}'/$NODE_ID}:${EXTERNAL_PORT:-$((FIRST_NODE_PORT + NODE_ID))}")
fi

# `kavka health` reads this file too.
{
  cat "$shared"
  echo
  echo "node.id=$NODE_ID"
  (IFS=, && echo "advertised.listeners=${advertised[*]}")
  if [[ $SECURITY_PROTOCOL == SASL* ]]; then
    login=$(nodes_login)
    printf '%s\n' listener.name.{internal,external,controller}.scram-sha-512.sasl.jaas.config="$login"
  fi
} >/mnt/shared/config/server.properties

if [[ $roles == *broker* ]]; then write_profile "$host"; else write_profile "$BOOTSTRAP_HOST"; fi

# The node reads a key store again when it changes.
for secret in tls external-tls; do
  if [ -d "/mnt/$secret" ]; then
    join_key_store "$secret"
    while true; do
      sleep 5 || true
      join_key_store "$secret" || true
    done &
  fi
done

# A container that was killed while it waited to stop has left its ticket.
rm -rf /run/kavka/queue

# A new controller is formatted with the SCRAM user of its own login, so no argument has a password.
exec kavka docker-run
