"""Reads a topic from its first record, as a new consumer would."""

from types import TracebackType
from typing import Any

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    IsolationLevel,
    KafkaError,
    KafkaException,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, OffsetSpec

from cluster import wait_for
from verdicts import Record


class TopicReader:
    def __init__(self, login: dict[str, Any], topic: str) -> None:
        self.records: list[Record] = []
        self._topic, self._admin = topic, AdminClient(login | {"log_level": 0})
        own = {"group.id": "judge", "enable.auto.commit": False, "enable.partition.eof": True, "log_level": 0}
        self._consumer = Consumer(login | own | {"fetch.wait.max.ms": 100})
        self._positions = dict.fromkeys(wait_for(f"the partitions of {topic}", self._ends), 0)
        self._consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in self._positions])

    def __enter__(self) -> TopicReader:
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self._consumer.close()

    def _ends(self) -> dict[int, int]:
        """The high watermarks, which lie beyond each acknowledged record even if a transaction is open."""
        try:
            indexes = self._admin.list_topics(self._topic, 10).topics[self._topic].partitions
            wanted = {TopicPartition(self._topic, index): OffsetSpec.latest() for index in indexes}
            ends = self._admin.list_offsets(
                wanted, isolation_level=IsolationLevel.READ_UNCOMMITTED, request_timeout=10
            )
            return {partition.partition: end.result().offset for partition, end in ends.items()}
        except (KafkaException, ValueError) as error:
            raise OSError(error) from None

    def read_to_the_end(self) -> list[Record]:
        ends = wait_for(f"the end offsets of {self._topic}", self._ends)

        def has_arrived() -> bool:
            for each in self._consumer.consume(100_000, 0.1):
                if not each.error():
                    key = (each.key() or each.value()).decode()
                    self.records.append(Record(each.partition(), each.offset(), key, each.value()))
                    self._positions[each.partition()] = each.offset() + 1
                elif each.error().code() == KafkaError._PARTITION_EOF:
                    self._positions[each.partition()] = each.offset()
                else:
                    raise AssertionError(f"reading {self._topic}: {each.error()}")
            if any(self._positions[index] < end for index, end in ends.items()):
                raise OSError(f"it is at {self._positions} of {ends}")
            return True

        wait_for(f"a reader of {self._topic}", has_arrived)
        return self.records
