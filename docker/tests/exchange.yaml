# A node that names no data folder, with a volume where apache/kafka then keeps its data. Only IMAGE changes.
services:
  kafka:
    image: ${IMAGE:-none}
    environment:
      CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
    volumes:
      - data:/tmp/kafka-logs
      - ${APACHE_LIBS}:/opt/kafka/libs:ro
  # Its data is in the anonymous volume that the image declares.
  anonymous:
    image: ${IMAGE:-none}
volumes:
  data: {}
