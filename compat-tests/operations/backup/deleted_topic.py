"""A topic of three nodes is deleted while librdkafka writes and reads it, and is then restored."""

import contextlib
import threading
import time
from typing import Any

from confluent_kafka import KafkaException

from application import thread
from backup_tool import Backup
from cluster import KAVKA, uniform_cluster, wait_for
from results import expect
from witness import Side

PARTITIONS = range(3)
# The values of a topic, by their partition and offset.
Values = dict[tuple[int, int], bytes]


class Load:
    """A producer of one topic, and a member of the group that has the topic's name."""

    def __init__(self, side: Side, topic: str) -> None:
        self._side, self._topic = side, topic
        self.acknowledged: Values = {}
        self.consumed: Values = {}

    def _acknowledge(self, error: object, it: Any) -> None:
        if not error:
            self.acknowledged[it.partition(), it.offset()] = it.value()

    def run(self, end: threading.Event) -> None:
        producer = self._side.producer({"enable.idempotence": True, "on_delivery": self._acknowledge})
        config = {"auto.offset.reset": "earliest", "enable.auto.commit": True, "auto.commit.interval.ms": 200}
        with self._side.consumer(self._topic, config) as consumer:
            consumer.subscribe([self._topic])
            while not end.wait(0.02):
                for _ in range(10):
                    # It refuses records once it knows that the topic is gone.
                    with contextlib.suppress(KafkaException):
                        producer.produce(self._topic, str(time.monotonic_ns()), str(time.monotonic_ns()))
                producer.poll(0)
                for it in consumer.consume(1000, 0):
                    if not it.error():
                        self.consumed[it.partition(), it.offset()] = it.value()
        producer.purge()
        producer.poll(0)

    def wait_for_progress(self) -> None:
        goal = len(self.acknowledged) + 300
        wait_for(f"{self._topic} to grow", lambda: len(self.acknowledged) >= goal)
        written = set(self.acknowledged.copy())
        wait_for(f"{self._topic} to be read", lambda: written <= self.consumed.keys())


def values_of(side: Side, topic: str) -> Values:
    return {(it.partition, it.offset): it.value for it in side.read(topic)[0]}


def expect_no_gap(values: Values, starts: list[int], what: str) -> None:
    for index, start in enumerate(starts):
        offsets = [offset for partition, offset in values if partition == index]
        assert offsets and offsets == [*range(start, start + len(offsets))], f"{what} from {start}: {offsets}"


def restore_and_go_on(side: Side, backup: Backup, before: Load, committed: list[int]) -> None:
    backup.restore(side, "--topics", "orders")
    restored, positions = values_of(side, "orders"), side.positions("orders", "orders")
    lost = before.acknowledged.keys() - restored.keys()
    print(f"REPORT\tThe deletion has cost {len(lost)} of {len(before.acknowledged)} acknowledged records.")
    expect_no_gap(restored, [0 for _ in PARTITIONS], "the restored offsets")
    assert all(restored.get(place, it) == it for place, it in before.acknowledged.items())
    assert all(new >= old for new, old in zip(positions, committed, strict=True)), (positions, committed)
    after = Load(side, "orders")
    with thread(after.run):
        after.wait_for_progress()
    expect_no_gap(after.consumed, positions, "the offsets that the group has read")
    expect(restored.items() - before.consumed.items() - after.consumed.items(), set(), "the unread records")


def undo() -> None:
    with uniform_cluster(KAVKA, 3, {"auto.create.topics.enable": "false"}) as cluster:
        side, backup = Side(cluster[1].address), Backup(cluster.directory)
        for topic in ("orders", "beside"):
            cluster.create_topic(topic, len(PARTITIONS))
        orders, beside = Load(side, "orders"), Load(side, "beside")
        with thread(beside.run), contextlib.ExitStack() as stack:
            with thread(orders.run):
                orders.wait_for_progress()
                wait_for("the first positions", lambda: min(side.positions("orders", "orders")) > 0)
                committed = side.positions("orders", "orders")
                stack.enter_context(backup.running(side))
                orders.wait_for_progress()
                side.delete("orders")
            backup.wait_until_it_says("orders was deleted")
            restore_and_go_on(side, backup, orders, committed)
            beside.wait_for_progress()
        expect([len(it["replicaNodes"]) for it in cluster.partitions("orders")], [3] * 3, "the replicas")
        cluster.wait_for_full_isr("orders")
        # The backup may have been stopped in its first copy of the restored topic, which fails `verify`.
        backup.take(side)
        backup.verify()
