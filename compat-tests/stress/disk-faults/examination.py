"""What clients write to the sample cluster and ask of it. A fault must change none of the answers."""

import contextlib
import dataclasses
import time
from collections.abc import Iterable, Iterator
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

import wire
from cluster import PATIENCE_SECONDS, Cluster, Struct

ORDERS, LATEST = "orders", "latest"
OFFSETS, TRANSACTIONS = "__consumer_offsets", "__transaction_state"
# Each cell that one trial judges needs a partition to itself.
PARTITION_COUNTS = {ORDERS: 16, LATEST: 3, OFFSETS: 3, TRANSACTIONS: 3}
GROUPS = [f"group-{number}" for number in range(3)]
WRITERS = [f"writer-{number}" for number in range(6)]
LOG_START = 11
CLIENT_SECONDS = min(60.0, PATIENCE_SECONDS)
QUICK = {"log_level": 0, "reconnect.backoff.max.ms": 500, "retry.backoff.max.ms": 200}

Partition = tuple[str, int]
PARTITIONS = [(topic, index) for topic, count in PARTITION_COUNTS.items() for index in range(count)]
WRITTEN = [partition for partition in PARTITIONS if partition[0] in (ORDERS, LATEST)]
# An offset, a key and a value.
Record = tuple[int, bytes, bytes]
Records = dict[Partition, list[Record]]
Answers = dict[Partition, dict[str, object]]


@dataclasses.dataclass
class Questions:
    offsets: list[int]
    times_ms: list[int]
    epochs: list[int]
    producer_ids: set[int]


def by_topic(partitions: Iterable[Partition]) -> dict[str, list[int]]:
    topics: dict[str, list[int]] = {}
    for topic, index in partitions:
        topics.setdefault(topic, []).append(index)
    return topics


def states(cluster: Cluster) -> dict[Partition, Struct]:
    """The leaders and replicas, as the last node knows them. That node never has a fault."""
    topics = cluster.brokers[-1].ask("Metadata", 12, topics=None)["topics"]
    return {(topic["name"], each["partitionIndex"]): each for topic in topics for each in topic["partitions"]}


def new_producer(cluster: Cluster, settings: Struct | None = None) -> Any:
    usual = {"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True}
    producer = Producer(usual | QUICK | (settings or {}))
    # Otherwise it would look for its topics and its id only after a second.
    with contextlib.suppress(Exception):
        for topic in (ORDERS, LATEST):
            producer.list_topics(topic, 5)
    return producer


def write(producer: Any, partitions: Iterable[Partition], keys: list[str]) -> Records:
    """Writes a record for each key to each partition. Returns those that were acknowledged in time."""
    acknowledged: Records = {partition: [] for partition in partitions}

    def note(error: object, message: Any) -> None:
        if error is None:
            record = (message.offset(), message.key(), message.value())
            acknowledged[message.topic(), message.partition()].append(record)

    for topic, index in acknowledged:
        for key in keys:
            value = f"{topic}-{index} at {time.monotonic_ns()} ".ljust(300, ".")
            producer.produce(topic, value, key, index, on_delivery=note)
    producer.flush(CLIENT_SECONDS)
    return acknowledged


def read(cluster: Cluster, expected: Records) -> Records:
    """What a consumer gets until it has reached the last expected offsets, or until its time is over."""
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": "reader", "enable.auto.commit": False}
    consumer = Consumer(settings | QUICK | {"fetch.wait.max.ms": 50, "fetch.error.backoff.ms": 100})
    consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in expected])
    found: Records = {partition: [] for partition in expected}
    unfinished, deadline = set(expected), time.monotonic() + CLIENT_SECONDS
    while unfinished and time.monotonic() < deadline:
        for message in consumer.consume(1000, 0.05):
            if not message.error():
                partition = (message.topic(), message.partition())
                found[partition].append((message.offset(), message.key(), message.value()))
                if message.offset() >= expected[partition][-1][0]:
                    unfinished.discard(partition)
    consumer.close()
    return found


def coordinator_index(name: str, topic: str) -> int:
    code = 0
    for letter in name:
        code = (31 * code + ord(letter)) % 2**32
    return min(code, 2**32 - code) % PARTITION_COUNTS[topic]


# A partition, a question, the error code and the answer.
Reply = tuple[Partition, str, int, object]


def ask_of_logs(
    leader: wire.Connection, partitions: list[Partition], questions: Questions
) -> Iterator[Reply]:
    indexes = by_topic(partitions)

    def topics(name: str, index: str, **fields: int) -> list[Struct]:
        return [
            {name: topic, "partitions": [{index: each, **fields} for each in indexes[topic]]}
            for topic in indexes
        ]

    def entries(answers: list[Struct], name: str, index: str) -> list[tuple[Partition, Struct]]:
        return [((topic[name], each[index]), each) for topic in answers for each in topic["partitions"]]

    for time_ms in questions.times_ms:
        answer = leader.ask(
            "ListOffsets", 7, replicaId=-1, topics=topics("name", "partitionIndex", timestamp=time_ms)
        )
        for partition, each in entries(answer["topics"], "name", "partitionIndex"):
            yield partition, f"the offset of time {time_ms}", each["errorCode"], each["offset"]
    for epoch in questions.epochs:
        answer = leader.ask("OffsetForLeaderEpoch", 4, topics=topics("topic", "partition", leaderEpoch=epoch))
        for partition, each in entries(answer["topics"], "topic", "partition"):
            # A replica that has copied a compacted log rightly starts an epoch at its first remaining batch.
            if partition[0] != LATEST:
                yield partition, f"the end of epoch {epoch}", each["errorCode"], each["endOffset"]
    for offset in questions.offsets:
        wanted = topics("topic", "partition", fetchOffset=offset, partitionMaxBytes=2000)
        answer = leader.ask("Fetch", 12, maxBytes=1 << 20, sessionEpoch=-1, topics=wanted)
        for partition, each in entries(answer["responses"], "topic", "partitionIndex"):
            # These bytes are the base offset, the length, the epoch, the magic and the checksum.
            header = (each["records"] or b"")[:21].hex()
            yield partition, f"the batch at offset {offset}", each["errorCode"] or not header, header
    wanted = [{"name": topic, "partitionIndexes": indexes[topic]} for topic in indexes]
    answer = leader.ask("DescribeProducers", 0, topics=wanted)
    for partition, each in entries(answer["topics"], "name", "partitionIndex"):
        producers = [
            (it["producerId"], it["producerEpoch"], it["lastSequence"], it["currentTxnStartOffset"])
            for it in each["activeProducers"]
            if not questions.producer_ids or it["producerId"] in questions.producer_ids
        ]
        yield partition, "the producers", each["errorCode"], sorted(producers)
    resources = [
        {"resourceType": 2, "resourceName": topic, "configurationKeys": ["retention.ms"]} for topic in indexes
    ]
    for each in leader.ask("DescribeConfigs", 4, resources=resources)["results"]:
        for index in indexes[each["resourceName"]]:
            values = [config["value"] for config in each["configs"]]
            yield (each["resourceName"], index), "the retention", each["errorCode"], values


def ask_of_coordinators(leader: wire.Connection, partitions: list[Partition]) -> Iterator[Reply]:
    for group in GROUPS:
        if (partition := (OFFSETS, coordinator_index(group, OFFSETS))) in partitions:
            answer = leader.ask("OffsetFetch", 7, groupId=group, topics=None)
            offsets = [
                (topic["name"], each["partitionIndex"], each["committedOffset"], each["metadata"])
                for topic in answer["topics"]
                for each in topic["partitions"]
            ]
            yield partition, f"the offsets of {group}", answer["errorCode"], sorted(offsets)
    for writer in WRITERS:
        if (partition := (TRANSACTIONS, coordinator_index(writer, TRANSACTIONS))) in partitions:
            [each] = leader.ask("DescribeTransactions", 0, transactionalIds=[writer])["transactionStates"]
            state = [each[field] for field in ("producerId", "producerEpoch", "transactionState")]
            yield partition, f"the state of {writer}", each["errorCode"], state


def ask(cluster: Cluster, partitions: Iterable[Partition], questions: Questions) -> Answers:
    """Asks the leaders until each question has an answer without an error, or until the time is over."""
    answers: Answers = {partition: {} for partition in partitions}
    unfinished, deadline = set(answers), time.monotonic() + CLIENT_SECONDS
    while unfinished and time.monotonic() < deadline:
        now = states(cluster)
        for node in cluster.brokers:
            led = [each for each in sorted(unfinished) if now.get(each, {}).get("leaderId") == node.id]
            if not led:
                continue
            with contextlib.suppress(OSError), wire.Connection(node.address, timeout=10) as leader:
                written = [partition for partition in led if partition in WRITTEN]
                replies = list(ask_of_logs(leader, written, questions)) if written else []
                replies += ask_of_coordinators(leader, led)
                for partition, question, error, answer in replies:
                    if not error:
                        answers[partition].setdefault(question, answer)
                unfinished -= set(led) - {partition for partition, _, error, _ in replies if error}
        time.sleep(0.2 if unfinished else 0)
    return answers
