# shellcheck shell=bash
# What the scripts of nodes and of jobs share. Passwords pass only through the shell's builtins and pipes.
set -euo pipefail

# Prints the text with the escapes that both a properties file and a quoted JAAS value understand.
escaped() {
  local text=${1//\\/\\\\}
  text=${text//\"/\\\"}
  text=${text//$'\n'/\\n}
  printf %s "${text//$'\r'/\\r}"
}

# Prints all of the file, with its last line breaks. `read` succeeds only if it meets a zero byte.
escaped_password() {
  local text
  if IFS= read -r -d '' text <"$1" || [ -z "$text" ]; then
    echo "The password in $1 is empty or has a zero byte." >&2
    return 1
  fi
  escaped "$text"
}

# Prints the nodes' JAAS line as a value of a properties file.
nodes_login() {
  local password module=org.apache.kafka.common.security.scram.ScramLoginModule
  password=$(escaped_password /mnt/nodes-password/password) || return
  # A node refuses a password that looks like a config provider's variable, so `$` gets its octal escape.
  password=${password//\$/\\044}
  escaped "$module required username=\"$NODES_USER\" password=\"$password\";"
}

# A key store is one file, but a Secret has two. Both are read from one version of the Secret.
join_key_store() {
  local store=/run/kavka/$1.pem
  (cd -P "/mnt/$1/..data" && cat tls.key && echo && cat tls.crt) >"$store.new" || return
  cmp -s "$store.new" "$store" || mv "$store.new" "$store"
}

# Makes the tools ask this host, with the nodes' credentials.
write_profile() {
  local login
  {
    echo "bootstrap.servers=$1:9092"
    echo "security.protocol=$SECURITY_PROTOCOL"
    if [[ $SECURITY_PROTOCOL == *SSL ]]; then
      join_key_store tls
      printf '%s\n' ssl.{key,trust}store.type=PEM ssl.keystore.location=/run/kavka/tls.pem \
        ssl.truststore.location=/mnt/tls/ca.crt
    fi
    if [[ $SECURITY_PROTOCOL == SASL* ]]; then
      login=$(nodes_login)
      printf '%s\n' sasl.mechanism=SCRAM-SHA-512 "sasl.jaas.config=$login"
    fi
  } >/run/kavka/default.properties
}

store_healing_mode() {
  kavka configs --alter --broker-defaults --add-config "kavka.self.healing=$1"
}

# Prints the addresses of all pods, as far as this pod's name server knows them.
pod_addresses() {
  getent ahosts "$NODES_DOMAIN." | awk '$2 == "STREAM" { print $1 }' | sort
}

# True if the release has no pods. A name server that does not answer says nothing.
release_is_absent() {
  [[ $(LC_ALL=C nc -z -w 1 "$NODES_DOMAIN." 9092 2>&1) == *'Name or service not known'* ]]
}

# True if an earlier install or upgrade has found this very cluster running.
was_founded() {
  [[ -e /mnt/applied/cluster-id && $(</mnt/applied/cluster-id) == "$CLUSTER_ID" ]]
}
