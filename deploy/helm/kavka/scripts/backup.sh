# shellcheck shell=bash
# Writes the files that `kavka backup` and `kavka restore` need in a backup's pod, and runs its arguments.
# shellcheck source-path=SCRIPTDIR source=common.sh
source /mnt/chart/common.sh

if [ -d /mnt/tls ]; then cat /mnt/tls/*.crt >/run/kavka/certificates; fi
write_profile "$BOOTSTRAP_HOST"
if [ -n "$REGISTRY_SCHEME" ]; then
  echo "schema.registry.url=$REGISTRY_SCHEME://$BOOTSTRAP_HOST:8081"
  if [ "$REGISTRY_SCHEME" = https ]; then
    printf '%s\n' schema.registry.ssl.truststore.{type=PEM,location=/mnt/tls/ca.crt} \
      "basic.auth.user.info=$NODES_USER:$(escaped_password /mnt/nodes-password/password)"
  fi
fi >>/run/kavka/default.properties
echo "$STORE_CONFIG" >/run/kavka/store.properties
exec "$@"
