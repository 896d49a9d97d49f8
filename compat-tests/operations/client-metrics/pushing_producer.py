"""A producer of librdkafka that sends a record, and stays until its input ends."""

import sys

from confluent_kafka import Producer

producer = Producer({"bootstrap.servers": sys.argv[1], "client.id": "real-librdkafka"})
producer.produce("pushed", b"x")
producer.flush()
sys.stdin.read()
