# In the manner of confluentinc/cp-kafka: stores and their passwords in /etc/kafka/secrets, a JAAS file, a start script
# that formats the node itself, and a container that waits with cub.
services:
  broker:
    image: ${KAVKA_IMAGE}
    hostname: broker
    command:
      - bash
      - -c
      - |
        echo 'kafka-storage format -g -t MkU3OEVBNTcwNTJENDM2Qk -c /etc/kafka/kafka.properties' >>/etc/confluent/docker/ensure
        exec /etc/confluent/docker/run
    environment:
      KAFKA_BROKER_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@broker:29093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: PLAINTEXT://broker:29092,CONTROLLER://broker:29093,SSL://:9093,SASL_SSL://:9094
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker:29092,SSL://broker:9093,SASL_SSL://broker:9094
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      KAFKA_SSL_KEYSTORE_FILENAME: broker.keystore.jks
      KAFKA_SSL_KEYSTORE_CREDENTIALS: credentials
      KAFKA_SSL_KEY_CREDENTIALS: credentials
      KAFKA_SSL_TRUSTSTORE_FILENAME: broker.truststore.jks
      KAFKA_SSL_TRUSTSTORE_CREDENTIALS: credentials
      KAFKA_SSL_CLIENT_AUTH: required
      KAFKA_SASL_ENABLED_MECHANISMS: PLAIN
      KAFKA_OPTS: -Djava.security.auth.login.config=/etc/kafka/secrets/jaas.conf
      KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE: "false"
      KAFKA_CONFLUENT_LICENSE_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_JMX_PORT: 9101
      KAFKA_JMX_HOSTNAME: localhost
      KAFKA_LOG4J_LOGGERS: kafka.controller=INFO,state.change.logger=INFO
    volumes:
      - ${SECRETS}/confluent:/etc/kafka/secrets:ro
      - data:/var/lib/kafka/data
    healthcheck:
      test: nc -z broker 29092 || exit 1
      interval: 1s
      retries: 60
  set-up:
    image: ${KAVKA_IMAGE}
    profiles: [set-up]
    depends_on: [broker]
    entrypoint: [/bin/bash, -c]
    environment:
      KAFKA_BROKER_ID: ignored
      KAFKA_ZOOKEEPER_CONNECT: ignored
    command:
      - |
        cub kafka-ready -b broker:29092 1 60 &&
        kafka-topics --bootstrap-server broker:29092 --create --if-not-exists --topic orders &&
        echo first-order | timeout 60 /usr/bin/kafka-console-producer --bootstrap-server broker:29092 --topic orders &&
        kafka-configs --bootstrap-server broker:29092 --alter --topic orders --add-config retention.ms=86400000 &&
        kafka-cluster cluster-id --bootstrap-server broker:29092
volumes:
  data: {}
