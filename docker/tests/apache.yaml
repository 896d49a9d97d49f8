# In the manner of apache/kafka: a controller and two brokers, a mounted folder of settings, a listener with SASL,
# health checks through a shell, and a container that creates the topics.
x-environment: &environment
  CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@controller:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER

x-broker-environment: &broker-environment
  <<: *environment
  KAFKA_PROCESS_ROLES: broker
  KAFKA_LISTENERS: PLAINTEXT://:19092,APP_LOGIN://:9092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,APP_LOGIN:SASL_PLAINTEXT
  KAFKA_NUM_PARTITIONS: 3
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 2
  KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS: 2
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
  KAFKA_SASL_ENABLED_MECHANISMS: PLAIN
  KAFKA_LISTENER_NAME_APP__LOGIN_PLAIN_SASL_JAAS_CONFIG: |
    org.apache.kafka.common.security.plain.PlainLoginModule required \
      user_app="app-secret";
  KAFKA_HEAP_OPTS: -Xmx512m

x-broker: &broker
  image: ${KAVKA_IMAGE}
  volumes: ["${SECRETS}/config:/mnt/shared/config:ro"]
  healthcheck:
    test: /opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server $$(hostname -i):19092 | grep -q Produce
    interval: 1s
    retries: 60

services:
  controller:
    image: ${KAVKA_IMAGE}
    command: /etc/kafka/docker/run
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: controller
      KAFKA_LISTENERS: CONTROLLER://:9093
    healthcheck:
      test: [CMD, bash, -c, "</dev/tcp/localhost/9093"]
      interval: 1s
      retries: 60
  broker-1:
    <<: *broker
    environment:
      <<: *broker-environment
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker-1:19092,APP_LOGIN://broker-1:9092
  broker-2:
    <<: *broker
    environment:
      <<: *broker-environment
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker-2:19092,APP_LOGIN://broker-2:9092
  set-up:
    image: ${KAVKA_IMAGE}
    profiles: [set-up]
    working_dir: /opt/kafka/bin
    command:
      - sh
      - -ec
      - |
        for topic in orders payments; do
          ./kafka-topics.sh --bootstrap-server broker-1:19092 --create --if-not-exists --topic $$topic \
            --partitions 3 --replication-factor 2
        done
        until ./kafka-topics.sh --bootstrap-server broker-2:19092 --list | grep -q payments; do sleep 0.1; done
        ./kafka-topics.sh --bootstrap-server broker-2:19092 --list | awk '{ print $$1 }' | xargs
