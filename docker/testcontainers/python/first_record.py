"""Starts the image with the Kafka module of Testcontainers, and writes and reads a record."""

import sys
import time

from confluent_kafka import Consumer, Producer
from testcontainers.community.kafka import KafkaContainer


def main(image: str) -> None:
    began = time.monotonic()
    with KafkaContainer(image).with_kraft() as kafka:
        started = time.monotonic()
        settings = {"bootstrap.servers": kafka.get_bootstrap_server(), "log_level": 4}
        producer = Producer(settings)
        producer.produce("orders", b"first")
        assert producer.flush(60) == 0
        consumer = Consumer(settings | {"group.id": "shop", "auto.offset.reset": "earliest"})
        consumer.subscribe(["orders"])
        record = consumer.poll(60)
        assert record is not None and record.value() == b"first"
        start_ms, record_ms = (1000 * (end - began) for end in (started, time.monotonic()))
        print(f"Python: started after {start_ms:.0f} ms, first record after {record_ms:.0f} ms")
        consumer.close()


if __name__ == "__main__":
    main(sys.argv[1])
