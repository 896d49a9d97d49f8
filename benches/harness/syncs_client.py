"""The librdkafka clients of the bench `syncs`: syncs_client.py LOAD BOOTSTRAP TOPIC COUNT SECONDS.

It is a program, because only a virtual environment has confluent-kafka. It prints the seconds that one
record, commit or transaction takes. Records and commits end after SECONDS, even if they are fewer than COUNT.
"""

import os
import statistics
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition

LOAD, BOOTSTRAP, TOPIC, COUNT, SECONDS = *sys.argv[1:4], int(sys.argv[4]), float(sys.argv[5])
CONFIG, NAME = {"bootstrap.servers": BOOTSTRAP, "log_level": 3}, f"client-{os.getpid()}"
VALUE, WAVE_RECORDS = bytes(100), 1000
# A consumer that closes would wait for all its commits, so the process ends without closing it.
UNCLOSED: list[object] = []


def produce() -> float:
    errors: list[object] = []
    reports = {"delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)}
    producer = Producer(CONFIG | reports)
    partitions = len(producer.list_topics(TOPIC).topics[TOPIC].partitions)

    def wave() -> None:
        for number in range(WAVE_RECORDS):
            producer.produce(TOPIC, VALUE, partition=number % partitions)
        producer.flush()
        assert not errors, errors[0]

    # The first wave also waits for the connections.
    wave()
    began, sent = time.monotonic(), 0
    while sent < COUNT and time.monotonic() < began + SECONDS:
        wave()
        sent += WAVE_RECORDS
    return (time.monotonic() - began) / sent


def commit() -> float:
    confirmed, sent, began = 0, 0, 0.0

    def on_commit(error: object, partitions: list[Any]) -> None:
        nonlocal confirmed
        assert not error and not partitions[0].error, (error, partitions)
        confirmed += 1

    group = {"group.id": NAME, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer(CONFIG | group | {"on_commit": on_commit})
    UNCLOSED.append(consumer)
    consumer.subscribe([TOPIC])
    while not confirmed or (confirmed < COUNT and time.monotonic() < began + SECONDS):
        if (record := consumer.poll(0.005)) is not None and sent < COUNT:
            began, sent = began or time.monotonic(), sent + 1
            consumer.commit(record, asynchronous=True)
    return (time.monotonic() - began) / confirmed


def transact(has_offsets: bool) -> float:
    producer, consumer = Producer(CONFIG | {"transactional.id": NAME}), Consumer(CONFIG | {"group.id": NAME})
    producer.init_transactions()
    group, seconds = consumer.consumer_group_metadata(), []
    for offset in range(COUNT):
        began = time.monotonic()
        producer.begin_transaction()
        producer.produce(TOPIC, VALUE, partition=0)
        if has_offsets:
            # Kafka Streams also waits for its records before it sends their offsets.
            producer.flush()
            producer.send_offsets_to_transaction([TopicPartition(TOPIC, 0, offset)], group)
        producer.commit_transaction()
        seconds.append(time.monotonic() - began)
    return statistics.median(seconds)


LOADS: dict[str, Callable[[], float]] = {"produce": produce, "commit": commit}
LOADS |= {"one record": partial(transact, False), "with offsets": partial(transact, True)}
print(LOADS[LOAD](), flush=True)
os._exit(0)
