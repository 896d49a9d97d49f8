"""All topics of a cluster are restored into an empty one, and librdkafka compares the two."""

import re
import time

from confluent_kafka import TopicPartition

import moving
import oldest_source
import tiering
from asking import ask_any
from backup_tool import Backup
from cluster import APACHE, KAVKA, PATIENCE_SECONDS, Cluster, uniform_cluster, wait_for
from nodes import Tiered
from old_kafka import OldKafka
from results import expect
from tiering_stores import S3
from witness import Side, write_segment

CLEANING = {"log.cleaner.backoff.ms": 100}
COMPACTED = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "segment.ms": "1"}
TOPICS, POSITIONS = ("orders", "prices"), [5, 7]


def fill(cluster: Cluster) -> None:
    """Leaves commits, aborts, gaps, a tombstone, a group, and a log start in the middle of a batch."""
    side = Side(cluster.bootstrap)
    side.create("orders", len(POSITIONS))
    side.create("prices", 1, COMPACTED)
    producer = side.producer({"transactional.id": "shop", "compression.type": "zstd"})
    producer.init_transactions(PATIENCE_SECONDS)
    for turn in range(5):
        producer.begin_transaction()
        for number in range(20):
            producer.produce("orders", f"{turn} {number} " * 9, partition=number % 2, headers={"a": "b"})
            producer.produce("prices", f"{turn} " * 9 if number else None, str(number * (turn + 1)))
        producer.flush(PATIENCE_SECONDS)
        (producer.abort_transaction if turn % 2 else producer.commit_transaction)(PATIENCE_SECONDS)
    plain = side.producer({})

    def is_compacted() -> bool:
        # A new record closes the segment before it. Once each key is single, no cleaner changes the topic.
        plain.produce("prices", "new", str(time.time_ns()))
        plain.flush(PATIENCE_SECONDS)
        records = side.read("prices", "read_uncommitted")[0]
        return len({it.key for it in records}) == len(records)

    wait_for("the compaction", is_compacted)
    cut = [{"name": "orders", "partitions": [{"partitionIndex": 0, "offset": 3}]}]
    ask_any(cluster.brokers, "DeleteRecords", 2, topics=cut, timeoutMs=20_000)
    side.positions("readers", "orders")
    with side.consumer("readers", {}) as consumer:
        offsets = [TopicPartition("orders", *it) for it in enumerate(POSITIONS)]
        consumer.commit(offsets=offsets, asynchronous=False)


def expect_restored(copy: Side, contents: dict[str, list[object]]) -> None:
    for topic, wanted in contents.items():
        copy.expect_contents(topic, wanted)
    expect(copy.positions("readers", "orders"), POSITIONS, "the positions")


def of_kavka() -> None:
    with uniform_cluster(KAVKA, 1) as empty:
        with S3() as store, Tiered(1, CLEANING) as cluster:
            source, copy, backup = (
                Side(cluster.bootstrap),
                Side(empty.bootstrap),
                Backup(empty.directory, store),
            )
            with (
                moving.registry(source, empty.directory / "old-registry.log") as old,
                moving.registry(copy, empty.directory / "new-registry.log") as new,
            ):
                fill(cluster)
                cluster.fill("archive", 200)
                moving.register_schemas(old)
                moving.rest(old, moving.ORDER_VERSIONS, moving.order_schema(2))
                backup.take(source, "--schema-registry", old)
                backup.verify()
                wait_for("the new registry", lambda: moving.rest(new, "config"))
                assert "remote.storage.enable is left out" in backup.restore(copy, "--schema-registry", new)
                moving.expect_schemas(old, new)
            contents = {topic: source.contents(topic) for topic in (*TOPICS, "archive")}
        expect_restored(copy, contents)
        contents["_schemas"] = copy.contents("_schemas")
        # A clean stop saves the log starts. After the kill, Apache Kafka checks each batch.
        empty.exchange(1, KAVKA)
        empty.kill()
        empty.exchange(1, APACHE)
        expect_restored(copy, contents)
        tiering.write(empty, "archive", 5)
        tiering.check_all_records(empty, "archive", range(205))


def of_apache() -> None:
    with uniform_cluster(KAVKA, 1) as empty:
        copy, backup = Side(empty.bootstrap), Backup(empty.directory)
        with uniform_cluster(APACHE, 1, CLEANING) as cluster:
            source = Side(cluster.bootstrap)
            fill(cluster)
            backup.take(source)
            source.write(["orders"], 20, "lz4")
            assert "--at" not in backup.take(source), "a topic was taken for a new one"
            contents = {topic: source.contents(topic) for topic in TOPICS}
        backup.restore(copy)
        expect_restored(copy, contents)


def of_oldest() -> None:
    """Kafka 2.1 has no topic ids, so only the records tell the second run which topic was made anew."""
    with uniform_cluster(KAVKA, 1) as empty:
        kafka, backup = OldKafka("2.1.1", empty.directory / "source"), Backup(empty.directory)
        source, copy = Side(kafka.bootstrap), Side(empty.bootstrap)
        write_segment(kafka.data / "gap-0", 0, oldest_source.KEPT_OFFSETS)
        write_segment(kafka.data / "gap-0", oldest_source.GAP_END, [])
        with kafka.running():
            oldest_source.fill(kafka, source)
            backup.take(source, *oldest_source.ACCEPT_GAP)
            first_life = source.contents("anew")
            source.delete("anew")
            source.create("anew")
            source.write(["anew", "gap"], 30)
            oldest_source.write_and_commit(source, 270)
            (advice,) = re.findall("`(--topics .*)`", backup.take(source))
            backup.verify()
            backup.restore(copy)
            copy.expect_copy_of(source, *oldest_source.FORMATS, "gap", "anew")
        expect(copy.positions("readers", "format-1"), [270], "the position")
        backup.restore(copy, *advice.split(), "--rename", "anew=first")
        copy.expect_contents("first", first_life)
