# In the manner of bitnami/kafka: three nodes of a dynamic quorum, SASL on every listener, TLS from PEM files, passwords
# from a file, a script for the first start, and volumes at /bitnami.
x-environment: &environment
  KAFKA_KRAFT_CLUSTER_ID: abcdefghijklmnopqrstug
  KAFKA_NODE_ID_COMMAND: hostname | cut -d- -f2
  KAFKA_INITIAL_CONTROLLERS: 0@kafka-0:9093:JEXY6aqzQY-32P5TStzaFg,1@kafka-1:9093:MvDxzVmcRsaTz33bUuRU6A,2@kafka-2:9093:07R5amHmR32VDA6jHkGbTA
  KAFKA_CFG_PROCESS_ROLES: controller,broker
  KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: kafka-0:9093,kafka-1:9093,kafka-2:9093
  KAFKA_CFG_LISTENERS: CLIENT://:9092,CONTROLLER://:9093,INTERNAL://:9094
  KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CLIENT:SASL_SSL,CONTROLLER:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT
  KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CFG_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL: PLAIN
  KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL: SCRAM-SHA-256
  KAFKA_CFG_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
  KAFKA_CLIENT_USERS: app,report
  KAFKA_CLIENT_PASSWORDS_FILE: /run/secrets/passwords
  KAFKA_INTER_BROKER_USER: broker
  KAFKA_INTER_BROKER_PASSWORD: broker-secret
  KAFKA_CONTROLLER_PASSWORD: controller-secret
  KAFKA_TLS_TYPE: PEM
  ALLOW_PLAINTEXT_LISTENER: "yes"

x-node: &node
  image: ${KAVKA_IMAGE}-bitnami
  environment: *environment
  secrets: [passwords]

x-certificates: &certificates ${SECRETS}/bitnami:/opt/bitnami/kafka/config/certs:ro

services:
  # The image's own health check.
  kafka-0:
    <<: *node
    hostname: kafka-0
    volumes: ["data-0:/bitnami", *certificates, "${SECRETS}/init.sh:/docker-entrypoint-initdb.d/init.sh:ro"]
  kafka-1:
    <<: *node
    hostname: kafka-1
    volumes: ["data-1:/bitnami/kafka", "${SECRETS}/bitnami:/bitnami/kafka/config/certs:ro"]
    healthcheck:
      test: kafka-topics.sh --bootstrap-server localhost:9092 --command-config /opt/bitnami/kafka/config/producer.properties --list
      interval: 1s
      retries: 60
  kafka-2:
    <<: *node
    hostname: kafka-2
    command: [/opt/bitnami/scripts/kafka/run.sh, --override, log.retention.hours=8]
    volumes: [*certificates]
    healthcheck:
      test: [CMD, pgrep, -f, kafka]
      interval: 1s
      retries: 60

secrets:
  passwords:
    file: ${SECRETS}/passwords
volumes:
  data-0: {}
  data-1: {}
