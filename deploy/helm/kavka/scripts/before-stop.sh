#!/bin/bash
# before-stop.sh MAX_WAIT SETTLE: keeps the node serving until the cluster can do without it, but for at most
# MAX_WAIT seconds. If a pod may have restarted lately, that must hold for SETTLE seconds in a row.
#
# Kubernetes rolls all StatefulSets at once, and does not ask the disruption budget. `kavka restart-check`
# reserves nothing, so two pods could pass it together. They therefore take turns by Lamport's bakery algorithm.
# A pod serves its ticket on port 9099 until its container ends, and by then the next check misses the node.
# shellcheck source-path=SCRIPTDIR source=common.sh
source /mnt/chart/common.sh

# Kubernetes drops the output of a hook, so it goes to the node's log.
exec >/proc/1/fd/1 2>&1

deadline=$1
settle=$2
queue=/run/kavka/queue
# An operator ends the wait by removing this file. Each wait makes it anew, so a removal never counts for a
# later one. A file that ended the wait by its presence could be left over, or be put into the wrong pod.
waiting=/run/kavka/waiting

# Prints `TICKET ID` for each other pod that has a ticket.
other_tickets() {
  local id host
  while read -r id host _; do
    if [ "$id" != "$NODE_ID" ]; then
      nc -w 3 "$host." 9099 <<<$'GET /ticket HTTP/1.0\r\n\r' 2>/dev/null | grep -E '^[0-9]{1,9} [0-9]+$' &
    fi
  done </mnt/chart/nodes
  wait
}

show_ticket() {
  echo "$1 $NODE_ID" >"$queue.new"
  mv "$queue.new" "$queue/ticket"
}

wait_for_turn() {
  local highest first
  # The ticket 0 makes the others wait while this pod chooses its number.
  show_ticket 0
  highest=$(other_tickets | sort -n | tail -n 1)
  highest=${highest:-0}
  show_ticket $((${highest% *} + 1))
  while true; do
    first=$({ cat "$queue/ticket" && other_tickets; } | sort -k1,1n -k2,2n | sed -n 1p)
    if [ "${first#* }" = "$NODE_ID" ]; then return; fi
    stop_if_waiting_is_useless
    sleep 1
  done
}

# Sets `verdict` to the reason. A partition without a spare replica pauses whenever its node stops. The exit
# code 2 speaks only of this pod's files, and the next pod gets new ones.
can_stop() {
  verdict=$(kavka restart-check --node "$NODE_ID" --accept-no-spare 2>&1) || (($? == 2))
}

# True if the pods have had the same addresses for SETTLE seconds. This pod's own cache of DNS may still have
# the old address of a pod that has just restarted, so a node must also answer at each of them.
addresses_are_settled() {
  local seen=/run/kavka/addresses address
  if [[ ! -s $seen || $(pod_addresses) != "$(<"$seen")" ]]; then return 1; fi
  while read -r address; do
    nc -z -w 1 "$address" 9092 || nc -z -w 1 "$address" 9093 || return
  done <"$seen"
  (($(date +%s) - $(stat -c %Y "$seen") > settle))
}

# Caches of DNS need time to learn the address of the pod that has restarted before this one. Otherwise no time
# is spent, because a machine that shuts down may leave its pods only seconds.
can_stop_steadily() {
  local settled=$((SECONDS + settle))
  if [ -z "$told" ] && addresses_are_settled; then
    settled=0
  else
    echo "Waiting to stop. A pod may have restarted lately, so the restart check must pass for $settle s."
  fi
  while can_stop; do
    if ((SECONDS >= settled)); then return; fi
    stop_if_waiting_is_useless
    sleep 1
  done
  return 1
}

stop_if_waiting_is_useless() {
  if ((SECONDS >= deadline)); then
    echo "Node $NODE_ID stops although it may be needed, because restarts.maxWaitSeconds has passed."
    exit 0
  fi
  if [ ! -e "$waiting" ]; then
    echo "Node $NODE_ID stops although it may be needed, because $waiting was removed."
    exit 0
  fi
  if release_is_absent; then exit 0; fi
}

# A node that has opened no port is of no use to the others.
if ! nc -z -w 5 localhost 9092 && ! nc -z -w 5 localhost 9093; then exit 0; fi

touch "$waiting"
mkdir -p "$queue"
busybox httpd -p 9099 -h "$queue" </dev/null >/dev/null 2>&1

# The last reason to wait that the log has. It is empty as long as no check has failed.
told=
while true; do
  stop_if_waiting_is_useless
  if can_stop; then
    wait_for_turn
    if can_stop_steadily; then break; fi
    # The pod that this one waits for may itself have to restart first.
    rm "$queue/ticket"
  fi
  if [ "$verdict" != "$told" ]; then echo "Waiting to stop. $verdict"; fi
  told=$verdict
  sleep 1
done
echo "$verdict"
