#!/bin/bash
# check-change.sh NODES [SECONDS]: refuses a change of the release that would harm the running cluster.
#
# NODES has a line of `ID HOST ROLES` for each node that is to remain. With SECONDS, each node must also be
# able to stop within that time.
# shellcheck source-path=SCRIPTDIR source=common.sh
source /mnt/chart/common.sh

remaining=$1
refusals=()

# Argo CD also runs this hook before the first install.
if release_is_absent; then
  echo "The release has no pods, so there is nothing to check."
  exit 0
fi

write_profile "$BOOTSTRAP_HOST"
if ! { present_id=$(kavka cluster cluster-id) &&
  endpoints=$(kavka cluster list-endpoints --include-fenced-brokers) &&
  topics=$(kavka topics --describe) &&
  quorum=$(kavka metadata-quorum describe --replication); }; then
  echo "Refused: the cluster cannot be asked with the new values. TLS and SCRAM cannot be switched on or off" \
    "later, and the nodes' Secret must stay the same. If the cluster is down, --no-hooks skips all checks."
  exit 1
fi

if [ "${present_id##* }" != "$CLUSTER_ID" ]; then
  refusals+=("the cluster has the id ${present_id##* }, which cannot change to $CLUSTER_ID.")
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

if [ -z "${2:-}" ]; then exit 0; fi
deadline=$((SECONDS + $2))
for id in $(printf '%s\n' "$holders" "$voters" | sort -u); do
  if ! kavka restart-check --node "$id" --accept-no-spare --wait $((deadline > SECONDS ? deadline - SECONDS : 0)); then
    echo "Refused: node $id could not restart now. If this upgrade is the cure, set upgradeCheck.restart=false."
    exit 1
  fi
done
