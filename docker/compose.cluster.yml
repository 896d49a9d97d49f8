# Three nodes, each of them a broker and a controller. Any one of them may fail.
#
#     docker compose -f docker/compose.cluster.yml up --build --wait
#
# Clients on this machine connect to localhost:9092,localhost:9192,localhost:9292, and clients in the compose
# network to kavka-1:19092,kavka-2:19092,kavka-3:19092.
name: kavka-cluster

x-node: &node
  image: ${KAVKA_IMAGE:-kavka}
  # The first service builds the image for all three.
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  healthcheck:
    test: [CMD, kavka, health]
    interval: 1s
    timeout: 10s
    retries: 30

x-environment: &environment
  CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kavka-1:9093,2@kavka-2:9093,3@kavka-3:9093
  KAFKA_LISTENERS: PLAINTEXT://:19092,PLAINTEXT_HOST://:9092,CONTROLLER://:9093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  # No request may delete these topics or their records.
  KAFKA_KAVKA_PROTECTED_TOPICS: __consumer_offsets,__transaction_state,__share_group_state,__remote_log_metadata,_schemas,_kavka_mirrors

services:
  kavka-1:
    <<: *node
    build:
      context: ..
      dockerfile: docker/Dockerfile
    hostname: kavka-1
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kavka-1:19092,PLAINTEXT_HOST://localhost:9092
    ports: ["127.0.0.1:${KAVKA_PUBLISHED_PORT:-9092}:9092"]
    volumes: ["data-1:/var/lib/kafka/data"]
  kavka-2:
    <<: *node
    hostname: kavka-2
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kavka-2:19092,PLAINTEXT_HOST://localhost:9192
    ports: ["127.0.0.1:${KAVKA_PUBLISHED_PORT:-9192}:9092"]
    volumes: ["data-2:/var/lib/kafka/data"]
  kavka-3:
    <<: *node
    hostname: kavka-3
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kavka-3:19092,PLAINTEXT_HOST://localhost:9292
    ports: ["127.0.0.1:${KAVKA_PUBLISHED_PORT:-9292}:9092"]
    volumes: ["data-3:/var/lib/kafka/data"]

volumes:
  data-1: {}
  data-2: {}
  data-3: {}
