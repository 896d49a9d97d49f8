#!/bin/bash
# start.sh SET: completes the set's properties for this pod, and runs the node.
# shellcheck source-path=SCRIPTDIR source=common.sh
source /mnt/chart/common.sh

# Process 1 gets only the signals that it handles.
trap 'exit 143' TERM

# /run/kavka outlives a container, and what before-stop.sh knew in the last one is no longer true.
rm -rf /run/kavka/{queue,waiting,addresses}

shared=/mnt/chart/$1.properties
host=$POD_NAME.$NODES_DOMAIN
roles=$(grep '^process\.roles=' "$shared")
data=/var/lib/kafka/data
has_new_volume=true
if [ -e "$data/meta.properties" ]; then has_new_volume=false; fi

advertised=()
if [[ $roles == *broker* ]]; then advertised+=("INTERNAL://$host:9092"); fi
if [[ $roles == *controller* ]]; then advertised+=("CONTROLLER://$host:9093"); fi
if [ -n "${EXTERNAL_HOST:-}" ]; then
  advertised+=("EXTERNAL://${EXTERNAL_HOST//'{id}'/$NODE_ID}:${EXTERNAL_PORT:-$((FIRST_NODE_PORT + NODE_ID))}")
fi

# If all controllers have lost their volumes, an empty cluster must not pass for the old one.
print_shared() {
  if [[ $roles != *controller* ]] || ! was_founded; then
    cat "$shared"
    return
  fi
  if $has_new_volume; then
    echo "This volume is new, but the cluster $CLUSTER_ID is not, so this controller founds no quorum. For a new," \
      "empty cluster, delete the ConfigMap ${BOOTSTRAP_HOST%%.*}-applied, and then all volumes and pods." >&2
  fi
  sed 's/^\(kavka\.quorum\.auto\.found\.enable\)=.*/\1=false/' "$shared"
  # A single controller founds its quorum by formatting.
  if [ "$(grep -c ' controller$' /mnt/chart/nodes)" = 1 ]; then printf '\nkavka.auto.format.enable=false'; fi
}

# `kavka health` reads this file too.
{
  print_shared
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

# The age of this file tells before-stop.sh how long ago a pod last came or went.
while true; do
  pod_addresses >/run/kavka/addresses.new || true
  cmp -s /run/kavka/addresses{.new,} || mv /run/kavka/addresses{.new,} || true
  sleep 5 || true
done &

# Self-healing begins only in a new cluster. The templates cannot tell that from an old one, because Argo CD renders
# each upgrade as an install. So the pod that founds the quorum stores the mode in the cluster, where it stays.
store_first_healing_mode() {
  local mark=$data/.kavka_just_founded stored
  local checkpoint=$data/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint
  if $has_new_volume; then
    until [ -e "$data/meta.properties" ]; do sleep 1 || true; done
    # A controller that joins a quorum is formatted without voters. The image's `grep -F` stops at a zero byte.
    if [[ $(tr -d '\0' 2>/dev/null <"$checkpoint") == *"$host"* ]]; then
      touch "$mark"
    fi
  fi
  while [ -e "$mark" ]; do
    if stored=$(kavka configs --describe --broker-defaults 2>/dev/null) &&
      { [[ $stored == *' kavka.self.healing='* ]] || store_healing_mode "$(</mnt/chart/self-healing)"; }; then
      rm "$mark"
    else
      sleep 2 || true
    fi
  done
}
if [ "$NODE_ID" = 0 ]; then store_first_healing_mode & fi

# A new controller is formatted with the SCRAM user of its own login, so no argument has a password.
kavka docker-run &
node=$!

# The node is not process 1, because nothing in the container could then kill it when it hangs.
trap 'kill -TERM "$node" || true' TERM INT HUP
trap 'kill -KILL "$node" || true' ABRT
# Each signal interrupts `wait`. The last one returns the node's exit code.
while kill -0 "$node" 2>/dev/null; do wait "$node" || true; done
wait "$node"
