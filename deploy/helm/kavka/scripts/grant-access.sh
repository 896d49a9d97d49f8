#!/bin/bash
# grant-access.sh [FLAG... ;]...: sets the password of each user in /mnt/users, and adds an ACL for each list of flags.
# shellcheck source-path=SCRIPTDIR source=common.sh
source /mnt/chart/common.sh
shopt -s nullglob

write_profile "$BOOTSTRAP_HOST"
until kavka metadata-quorum describe --status >/dev/null; do sleep 2; done

# The pods may be rolling meanwhile.
echo default.api.timeout.ms=120000 >>/run/kavka/default.properties

for file in /mnt/users/*; do
  password=$(escaped_password "$file")
  printf 'SCRAM-SHA-512=password=%s\n' "$password" >/run/kavka/credential.properties
  kavka configs --alter --user "${file##*/}" --add-config-file /run/kavka/credential.properties
done

flags=()
for flag in "$@"; do
  if [ "$flag" = ';' ]; then
    kavka acls --add --force "${flags[@]}"
    flags=()
  else
    flags+=("$flag")
  fi
done
