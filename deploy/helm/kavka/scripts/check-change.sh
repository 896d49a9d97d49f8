#!/bin/bash
# check-change.sh NODES SECONDS MIN_ISR STORE PROPERTIES...: refuses a change that would harm the running cluster.
#
# NODES has a line of `ID HOST ROLES` for each node that is to remain. Unless SECONDS is empty, each node must be
# able to stop within that time. MIN_ISR is empty, or a test such as `-ge 2` for the cluster's stored value.
# If STORE is true, tiered topics must keep their store.
# PROPERTIES are the new ones of each set. /mnt/chart has those that the nodes run with.
# shellcheck source-path=SCRIPTDIR source=common.sh
source /mnt/chart/common.sh

remaining=$1
patience=$2
min_isr_test=$3
keeps_store=$4
shift 4
refusals=()
# shellcheck disable=SC2016
repair='Then run `kubectl delete pod --now` on each broken pod, because Kubernetes would begin with a healthy one.'
# shellcheck disable=SC2016
repair+=' If one is Terminating already, run `kubectl exec POD -- rm /run/kavka/waiting` instead.'

# Argo CD also runs this hook before the first install. The relative name finds the pods even if clusterDomain is wrong.
if release_is_absent && ! getent ahosts "$(cut -d . -f 1-3 <<<"$NODES_DOMAIN")" >/dev/null; then
  echo "The release has no pods, so there is nothing to check."
  exit 0
fi

# Each set would lose a pod to properties or a Secret with which no node starts.
for volume in /mnt/required/*; do
  if [[ -d $volume && -z $(find "$volume" -type f) ]]; then
    echo "Refused: the Secret or ConfigMap for ${volume##*/} is missing or empty."
    exit 1
  fi
done
for properties in "$@"; do
  printf '%s\n' "$properties" node.id=0 "log.dirs=$(mktemp -d)" >/tmp/new.properties
  flags=()
  if grep -q '^process\.roles=.*controller' /tmp/new.properties; then flags=(--no-initial-controllers); fi
  # Of all that `kavka check` says, only the safeguards count, because this pod lacks a node's files.
  if ! kavka format -c /tmp/new.properties -t "$CLUSTER_ID" "${flags[@]}" >/dev/null ||
    grep -B 1 -E 'would not start(\. Correct the key|: .*possessive)' <(kavka check /tmp/new.properties 2>&1); then
    echo "Refused: no node would start with the new config."
    exit 1
  fi
done
for secret in /mnt/{tls,external-tls}; do
  if [[ -d $secret && ! (-s $secret/tls.key && -s $secret/tls.crt) ]]; then
    echo "Refused: the Secret for $secret is missing, or lacks tls.key or tls.crt."
    exit 1
  fi
done

write_profile "$BOOTSTRAP_HOST"
if ! { present_id=$(kavka cluster cluster-id) &&
  endpoints=$(kavka cluster list-endpoints --include-fenced-brokers) &&
  defaults=$(kavka configs --describe --broker-defaults) &&
  topics=$(kavka topics --describe) &&
  quorum=$(kavka metadata-quorum describe --replication); }; then
  echo "Refused: the cluster cannot be asked with the new values. TLS, SCRAM, the nodes' Secret and" \
    "clusterDomain cannot change. If the cluster is down, skip all checks with --no-hooks. $repair"
  exit 1
fi

if [ "${present_id##* }" != "$CLUSTER_ID" ]; then
  refusals+=("the cluster has the id ${present_id##* }, which cannot change to $CLUSTER_ID.")
fi

# The nodes' own principal is the first super user. During a roll, old and new nodes must accept each other.
old_users=$(sed -n 's/^super\.users=//p' /mnt/chart/controllers.properties)
new_users=$(sed -n 's/^super\.users=//p' <<<"$1")
if [[ ";$new_users;" != *";${old_users%%;*};"* || ";$old_users;" != *";${new_users%%;*};"* ]]; then
  refusals+=("the nodes would change from ${old_users%%;*} to ${new_users%%;*}. Put both into acls.superUsers, and let that roll end.")
fi

# The value that a cluster has stored since its founding overrules the properties.
min_isr=$(sed -n 's/^ *min\.insync\.replicas=\([0-9]*\) .*/\1/p' <<<"$defaults")
if [[ -n $min_isr && -n $min_isr_test ]] && ! test "$min_isr" "${min_isr_test% *}" "${min_isr_test#* }"; then
  cure="kavka configs --alter --broker-defaults --add-config min.insync.replicas=${min_isr_test#* }"
  refusals+=("the cluster has stored min.insync.replicas=$min_isr, which overrules the chart. Run \`$cure\` first.")
fi

# Prints those of the properties that say where the store is. An endpoint's query is a token, which may change.
store_location() {
  local keys='url|root|backend\.class|[a-z0-9]+\.(endpoint\.url|(bucket|container|account)\.name)'
  sed -En -e '/^[^=]*endpoint\.url=/s,/*(\?.*)?$,,' -e "/^[^=]*\.(key\.prefix|storage\.($keys))=./p"
}

# The store may have the only copy of a tiered topic's older records. After tiering is switched off, the
# replicas still get records back from it.
old_store=$(store_location </mnt/chart/controllers.properties)
if [[ $keeps_store == true && -n $old_store && $(store_location <<<"$1") != "$old_store" &&
  $topics =~ remote\.(storage\.enable|log\.delete\.on\.disable)=true ]]; then
  cure="If the new values reach the same objects, set upgradeCheck.store=false, or roll back with --no-hooks."
  refusals+=("topics still need the store with ${old_store//$'\n'/, }. $cure")
fi

# Prints the host of the node with this id and role, if it is to remain.
remaining_host() {
  awk -v id="$1" -v role="$2" '$1 == id && ($3 == role || $4 == role) { print $2 }' <<<"$remaining"
}

holders=$(sed -n 's/.*\tLeader: [^\t]*\tReplicas: \([0-9,]*\).*/\1/p' <<<"$topics" | tr , '\n' | sort -nu)
for id in $holders; do
  host=$(remaining_host "$id" broker)
  # A pod with another name has another volume, even if it has the same id.
  present_host=$(awk -v id="$id" '$1 == id { print $2 }' <<<"$endpoints")
  if [[ -z $host || (-n $present_host && $present_host != "$host") ]]; then
    refusals+=("broker $id would be removed, but holds replicas. Run \`kavka drain --broker $id --execute\` first.")
  fi
done

voters=$(awk '$NF == "Leader" || $NF == "Follower" { print $1 }' <<<"$quorum")
for id in $voters; do
  if [ -z "$(remaining_host "$id" controller)" ]; then
    refusals+=("controller $id would be removed, but is a voter. Stop it and take its vote first.")
  fi
done

if ((${#refusals[@]} > 0)); then
  printf 'Refused: %s\n' "${refusals[@]}"
  exit 1
fi

if [ -z "$patience" ]; then exit 0; fi
deadline=$((SECONDS + patience))
for id in $(printf '%s\n' "$holders" "$voters" | sort -u); do
  # The exit code 2 speaks only of the pod's present files, which the upgrade replaces.
  kavka restart-check --node "$id" --accept-no-spare --wait $((deadline > SECONDS ? deadline - SECONDS : 0)) &&
    code=0 || code=$?
  if ((code != 0 && code != 2)); then
    echo "Refused: node $id could not restart now. If this upgrade is the cure, set upgradeCheck.restart=false. $repair"
    exit 1
  fi
done
