#!/bin/bash
# grant-access.sh HEALING [FLAG... ;]...: sets the password of each user in /mnt/users, and adds an ACL for each
# list of flags.
# Then it removes the users and ACLs that /mnt/applied has from the last install or upgrade, and that are gone now.
# It stores the mode of self-healing last, unless HEALING is empty, so that a failure there leaves no access behind.
# shellcheck source-path=SCRIPTDIR source=common.sh
source /mnt/chart/common.sh
shopt -s nullglob

write_profile "$BOOTSTRAP_HOST"
until kavka metadata-quorum describe --status >/dev/null; do sleep 2; done

# The pods may be rolling meanwhile.
echo default.api.timeout.ms=120000 >>/run/kavka/default.properties

healing=$1
shift

finish() {
  if [ -n "$healing" ]; then store_healing_mode "$healing"; fi
  exit 0
}

# add_acls MODE [FLAG... ;]...: adds the ACLs unless MODE is --dry-run. It prints a line of flags for each single
# one, separated by tabs.
add_acls() {
  local mode=$1 flags=() flag output line resource
  shift
  local resource_text='resourceType=([A-Z_]+), name=(.*), patternType=([A-Z]+)\)'
  local entry_text='\(principal=(.*), host=(.*), operation=([A-Z_]+), permissionType=([A-Z]+)\)'
  local -A flag_of=([TOPIC]=topic [GROUP]=group [TRANSACTIONAL_ID]=transactional-id [USER]=user-principal
    [DELEGATION_TOKEN]=delegation-token)
  for flag in "$@"; do
    if [ "$flag" != ';' ]; then
      flags+=("$flag")
      continue
    fi
    output=$(kavka acls --add "$mode" "${flags[@]}")
    flags=()
    while IFS= read -r line; do
      if [[ $line =~ $resource_text ]]; then
        resource=--cluster
        if [ "${BASH_REMATCH[1]}" != CLUSTER ]; then resource="--${flag_of[${BASH_REMATCH[1]}]}=${BASH_REMATCH[2]}"; fi
        resource+=$'\t'"--resource-pattern-type=${BASH_REMATCH[3]}"
      fi
      if [[ $line =~ $entry_text ]]; then
        printf '%s\t' "$resource" "--${BASH_REMATCH[4],,}-principal=${BASH_REMATCH[1]}" \
          "--${BASH_REMATCH[4],,}-host=${BASH_REMATCH[2]}"
        echo "--operation=${BASH_REMATCH[3]//_/}"
      fi
    done <<<"$output"
  done
}

# What a failed job has granted is on no record, and no rollback would take it back. So all is tried first.
add_acls --dry-run "$@" >/tmp/wanted
for file in /mnt/users/*; do escaped_password "$file" >/dev/null; done

for file in /mnt/users/*; do
  password=$(escaped_password "$file")
  printf 'SCRAM-SHA-512=password=%s\n' "$password" >/run/kavka/credential.properties
  kavka configs --alter --user "${file##*/}" --add-config-file /run/kavka/credential.properties
done
add_acls --force "$@" >/dev/null
echo "The values have $(sort -u /tmp/wanted | wc -l) ACLs."
if ! was_founded; then finish; fi

# Lists of flags overlap, so single ACLs are compared. One that stays is never missing, not even for a moment.
mapfile -t old_flags </mnt/applied/acls
if [ "${old_flags[*]}" != "$*" ]; then
  add_acls --dry-run "${old_flags[@]}" >/tmp/applied
  sort -u /tmp/applied | while IFS= read -r line; do
    if grep -qFx -e "$line" /tmp/wanted; then continue; fi
    IFS=$'\t' read -r -a flags <<<"$line"
    echo "Removing the ACL ${flags[*]}"
    kavka acls --remove --force "${flags[@]}" </dev/null
  done
fi

# A user that has moved to scram.nodes stays.
mapfile -t old_users </mnt/applied/users
for user in "${old_users[@]}"; do
  if [[ -e /mnt/users/$user || $user == "${NODES_USER:-}" ]]; then continue; fi
  credentials=$(kavka configs --describe --user "$user")
  if [[ $credentials == *SCRAM-SHA-512* ]]; then kavka configs --alter --user "$user" --delete-config SCRAM-SHA-512; fi
done
finish
