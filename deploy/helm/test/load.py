"""Writes numbered records with librdkafka and acks=all, and reads them back."""

import contextlib
import threading
import time
from collections.abc import Iterator
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition

PARTITIONS = 6


class Ledger:
    """The acknowledged records of one topic."""

    def __init__(self, topic: str, client: dict[str, Any], record_bytes: int = 0) -> None:
        self.topic, self._record_bytes = topic, record_bytes
        self.client = client | {"log_level": 0, "reconnect.backoff.max.ms": 500}
        self.acknowledged: dict[tuple[int, int], bytes] = {}
        self._failures: list[str] = []
        self._sent = 0

    def _producer(self) -> Any:
        return Producer(
            self.client | {"acks": "all", "enable.idempotence": True, "message.timeout.ms": 30_000}
        )

    def _send(self, producer: Any) -> None:
        def note(error: Any, record: Any) -> None:
            if error:
                self._failures.append(str(error))
            elif self.acknowledged.setdefault((record.partition(), record.offset()), value) != value:
                self._failures.append(f"offset {record.offset()} was acknowledged twice")

        self._sent += 1
        value = str(self._sent).encode().ljust(self._record_bytes)
        producer.produce(self.topic, value, partition=self._sent % PARTITIONS, on_delivery=note)
        producer.poll(0)

    def _finish(self, producer: Any) -> None:
        producer.flush()
        assert not self._failures, f"{len(self._failures)} produces failed: {set(self._failures)}"
        assert len(self.acknowledged) == self._sent

    def write(self, count: int = 600) -> None:
        producer = self._producer()
        for _ in range(count):
            self._send(producer)
        self._finish(producer)

    @contextlib.contextmanager
    def under_load(self) -> Iterator[None]:
        """No produce may fail. Retries would hide two replicas that stop together, so the ISRs count too."""
        producer, is_over, isr_sizes = self._producer(), threading.Event(), set[int]()

        def write() -> None:
            while not is_over.wait(0.01):
                self._send(producer)

        def watch() -> None:
            while not is_over.wait(0.1):
                with contextlib.suppress(KafkaException):
                    partitions = producer.list_topics(self.topic, timeout=1).topics[self.topic].partitions
                    isr_sizes.update(len(partition.isrs) for partition in partitions.values())

        threads = [threading.Thread(target=task) for task in (write, watch)]
        before = self._sent
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            is_over.set()
            for thread in threads:
                thread.join()
        self._finish(producer)
        assert self._sent > before
        assert isr_sizes == {2, 3}, f"The ISRs had the sizes {isr_sizes}."
        print(f"  {self._sent - before} records were acknowledged meanwhile, and none failed.")

    def verify(self) -> None:
        """The topic has exactly the acknowledged records, each at its offset."""
        consumer = Consumer(
            self.client | {"group.id": self.topic, "enable.auto.commit": False, "enable.partition.eof": True}
        )
        consumer.assign([TopicPartition(self.topic, index, OFFSET_BEGINNING) for index in range(PARTITIONS)])
        found, ended, deadline = {}, set[int](), time.monotonic() + 60
        while len(ended) < PARTITIONS:
            assert time.monotonic() < deadline, f"Only the partitions {ended} could be read."
            for record in consumer.consume(10_000, 0.2):
                if not record.error():
                    found[record.partition(), record.offset()] = record.value()
                elif record.error().code() == KafkaError._PARTITION_EOF:
                    ended.add(record.partition())
        consumer.close()
        assert found == self.acknowledged, f"Read {len(found)} of {len(self.acknowledged)} records."

    def leaders(self) -> set[str]:
        metadata = self._producer().list_topics(self.topic, timeout=30)
        brokers = [metadata.brokers[each.leader] for each in metadata.topics[self.topic].partitions.values()]
        return {f"{broker.host}:{broker.port}" for broker in brokers}
