"""Writes and reads the two sides of a mirror with clients that share no code with it."""

import contextlib
import itertools
import struct
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import wire
from cluster import PATIENCE_SECONDS, wait_for
from results import expect

ISOLATIONS = ("read_committed", "read_uncommitted")
LATEST, EARLIEST = -1, -2


class Record(NamedTuple):
    partition: int
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes
    headers: object


def write_segment(folder: Path, base: int, offsets: Sequence[int]) -> None:
    """Makes a segment with one record at each of the offsets, in leader epoch 0."""
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / f"{base:020}.log").open("wb") as segment:
        for offset in offsets:
            batch = wire.batch([(b"%d" % offset, b"planted")])
            segment.write(struct.pack(">qii", offset, len(batch) - 12, 0) + batch[16:])


class Side:
    """A cluster of any version. Offsets are asked of the one broker at `address`, so that must lead."""

    def __init__(self, address: str) -> None:
        self.address = address
        self._config = {"bootstrap.servers": address, "log_level": 0}

    def producer(self, config: Mapping[str, object]) -> Any:
        return Producer({**self._config, **config})

    def consumer(self, group: str, config: Mapping[str, object]) -> contextlib.closing[Any]:
        usual = {"group.id": group, "enable.auto.commit": False, "fetch.wait.max.ms": 50, "check.crcs": True}
        return contextlib.closing(Consumer({**self._config, **usual, **config}))

    def create(self, topic: str, partitions: int = 1, configs: Mapping[str, str] | None = None) -> None:
        admin = AdminClient(self._config)
        wanted = NewTopic(topic, partitions, 1, config=dict(configs or {}))
        # With ZooKeeper, the name of a deleted topic stays taken for a moment.
        wait_for(f"{topic} to be created", lambda: not admin.create_topics([wanted])[topic].exception())
        wait_for(f"{topic} to be served", lambda: min(self.offsets(topic), default=-1) >= 0)

    def delete(self, topic: str) -> None:
        admin = AdminClient(self._config)
        admin.delete_topics([topic], operation_timeout=30)[topic].result()
        wait_for(f"{topic} to be gone", lambda: topic not in self.topics())

    def topics(self) -> dict[str, range]:
        with wire.Connection(self.address) as broker:
            topics = broker.ask("Metadata", 4, topics=None)["topics"]
        return {it["name"]: range(len(it["partitions"])) for it in topics if not it["isInternal"]}

    def offsets(self, topic: str, which: int = LATEST) -> list[int]:
        """A partition that is not served has -1."""
        wanted = [{"partitionIndex": index, "timestamp": which} for index in self.topics().get(topic, ())]
        with wire.Connection(self.address) as broker:
            answer = broker.ask(
                "ListOffsets", 2, replicaId=-1, topics=[{"name": topic, "partitions": wanted}]
            )
        found = {it["partitionIndex"]: it["offset"] for each in answer["topics"] for it in each["partitions"]}
        return [found[index] for index in sorted(found)]

    def positions(self, group: str, topic: str) -> list[int]:
        wanted = [TopicPartition(topic, index) for index in self.topics().get(topic, ())]
        with self.consumer(group, {}) as consumer:
            return [it.offset for it in consumer.committed(wanted, PATIENCE_SECONDS)]

    def write(self, topics: Sequence[str], count: int, codec: str = "none") -> None:
        producer, errors = self.producer({"compression.type": codec, "linger.ms": 1000}), []
        for topic in topics:
            producer.list_topics(topic, PATIENCE_SECONDS)
            for number in range(count):
                key, value = str(number), f"{time.time_ns()} " * 10
                producer.produce(topic, value, key, on_delivery=lambda error, _: errors.append(error))
        producer.flush(PATIENCE_SECONDS)
        expect(errors, [None] * count * len(topics), "the errors of the producer")

    def read(self, topic: str, isolation: str = "read_committed") -> tuple[list[Record], dict[int, int]]:
        """Returns all records, and the offset that the consumer has reached in each partition."""
        partitions, records = self.topics()[topic], []
        reached: dict[int, int] = {}
        with self.consumer("witness", {"isolation.level": isolation, "enable.partition.eof": True}) as reader:
            reader.list_topics(topic, PATIENCE_SECONDS)
            reader.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in partitions])
            while len(reached) < len(partitions):
                it = reader.poll(PATIENCE_SECONDS)
                assert it is not None, f"the consumer of {topic} at {self.address} is stuck"
                if it.error():
                    assert it.error().code() == KafkaError._PARTITION_EOF, f"{topic}: {it.error()}"
                    reached[it.partition()] = it.offset()
                else:
                    has_time, millis = it.timestamp()
                    content = millis if has_time else -1, it.key(), it.value(), it.headers()
                    records.append(Record(it.partition(), it.offset(), *content))
        return sorted(records, key=lambda it: it.partition), reached

    def contents(self, topic: str) -> list[object]:
        found: list[object] = [self.offsets(topic, EARLIEST), self.offsets(topic)]
        for isolation in ISOLATIONS:
            records, reached = self.read(topic, isolation)
            assert records, f"{topic} is empty at {self.address}"
            found += [*records, reached]
        return found

    def expect_contents(self, topic: str, contents: Sequence[object]) -> None:
        def has_the_offsets() -> bool:
            return [self.offsets(topic, EARLIEST), self.offsets(topic)] == contents[:2]

        wait_for(f"{topic} to have the starts and ends {contents[:2]}", has_the_offsets)
        for found, wanted in itertools.zip_longest(self.contents(topic), contents):
            expect(found, wanted, topic)

    def expect_copy_of(self, source: Side, *topics: str) -> None:
        for topic in topics:
            self.expect_contents(topic, source.contents(topic))
