# shellcheck shell=bash
# make_secrets FOLDER: writes what the compose files mount. One certificate serves nodes and clients alike.
make_secrets() (
  umask 022
  mkdir -p "$1"/{confluent,bitnami,config,registry}
  cd "$1" || exit
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=shop \
    -addext subjectAltName=DNS:localhost,DNS:broker,DNS:kafka-0,DNS:kafka-1,DNS:kafka-2 \
    -keyout bitnami/kafka.keystore.key -out bitnami/kafka.keystore.pem 2>/dev/null
  cp bitnami/kafka.{keystore,truststore}.pem
  echo first-secret,second-secret >passwords
  echo "echo log.retention.hours=7 >>\$KAFKA_CONF_FILE" >init.sh

  openssl pkcs12 -export -inkey bitnami/kafka.keystore.key -in bitnami/kafka.keystore.pem -passout pass:store-secret \
    -out confluent/broker.keystore.jks
  keytool -importcert -noprompt -file bitnami/kafka.keystore.pem -storetype JKS -storepass store-secret \
    -keystore confluent/broker.truststore.jks 2>/dev/null
  echo store-secret >confluent/credentials
  echo 'KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_app="app-secret"; };' \
    >confluent/jaas.conf
  echo 'KafkaClient { org.apache.kafka.common.security.plain.PlainLoginModule required username=app password="app-secret"; };' \
    >registry/jaas.conf

  printf '%s\n' log.retention.hours=7 num.partitions=9 >config/server.properties
  echo 'Configuration: {Loggers: {Root: {level: WARN}}}' >config/log4j2.yaml
  chmod -R a+rX .
)
