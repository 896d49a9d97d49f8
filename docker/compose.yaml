# One node, and the official Java clients against it over the compose network:
#
#     docker compose -f docker/compose.yaml up --build --exit-code-from clients
#
# `docker/test` runs it under a project name of its own.
name: kavka
services:
  kavka:
    build:
      context: ..
      dockerfile: docker/Dockerfile
    image: ${KAVKA_IMAGE:-kavka}
    # The voter's address is this container's own.
    hostname: kavka
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: PLAINTEXT://:19092,PLAINTEXT_HOST://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kavka:19092,PLAINTEXT_HOST://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kavka:9093
      KAFKA_NUM_PARTITIONS: &num_partitions ${KAVKA_NUM_PARTITIONS:-1}
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      CLUSTER_ID: &cluster_id 4L6g3nShT-eMCtK--X86sw
    volumes:
      - data:/var/lib/kafka/data
    read_only: true
    cap_drop: [ALL]
    healthcheck:
      test: [CMD, kavka, health]
      interval: 1s
      timeout: 10s
      retries: 10
  clients:
    build:
      context: ..
      dockerfile: docker/clients/Dockerfile
    environment:
      BOOTSTRAP: kavka:19092
      CLUSTER_ID: *cluster_id
      NUM_PARTITIONS: *num_partitions
    depends_on:
      kavka:
        condition: service_healthy
volumes:
  data: {}
