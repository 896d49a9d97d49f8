"""Draws the nodes' files and a sequence of steps from a seed.

Each age of a record is at least half an hour away from each limit of time, so it stays on one side of that
limit for the whole run.
"""

import dataclasses
import random

from twin_records import DAY_MS, HOUR_MS, MINUTE_MS, Record

FOREVER = (1 << 63) - 1
TOPICS = ("a", "b", "c")
ASSIGNMENTS = ([1], [2], [1, 2], [2, 1], [1, 2], [2, 1])
AGES_MS = (20 * DAY_MS, 10 * DAY_MS, 3 * DAY_MS, 30 * HOUR_MS, 8 * HOUR_MS, 3 * HOUR_MS, 10 * MINUTE_MS)
FUTURE_AGE_MS = -3 * HOUR_MS

# For each key of a topic, the key of its default and some values. A few values and combinations are invalid.
SETTINGS: dict[str, tuple[str | None, list[object]]] = {
    "cleanup.policy": ("log.cleanup.policy", ["delete", "compact", "compact", "compact,delete", "", "keep"]),
    "retention.ms": ("log.retention.ms", [-1, HOUR_MS, DAY_MS, 7 * DAY_MS, FOREVER]),
    "retention.bytes": ("log.retention.bytes", [-1, -1, -5, 0, 1500, 5000]),
    "segment.ms": ("log.roll.ms", [HOUR_MS, DAY_MS, FOREVER]),
    "internal.segment.bytes": (None, [1500, 3000]),
    "min.compaction.lag.ms": ("log.cleaner.min.compaction.lag.ms", [0, HOUR_MS, DAY_MS, -1]),
    "max.compaction.lag.ms": ("log.cleaner.max.compaction.lag.ms", [HOUR_MS, DAY_MS, FOREVER, 0]),
    "min.cleanable.dirty.ratio": ("log.cleaner.min.cleanable.ratio", [0, 0, 1]),
    "delete.retention.ms": ("log.cleaner.delete.retention.ms", [0, DAY_MS]),
    "min.insync.replicas": ("min.insync.replicas", [1, 2, 3, 0]),
    "max.message.bytes": ("message.max.bytes", [400, 1 << 20]),
    "message.timestamp.type": ("log.message.timestamp.type", ["CreateTime", "CreateTime", "LogAppendTime"]),
    "message.timestamp.before.max.ms": ("log.message.timestamp.before.max.ms", [7 * DAY_MS, FOREVER]),
    "message.timestamp.after.max.ms": ("log.message.timestamp.after.max.ms", [0, FOREVER]),
    "index.interval.bytes": ("log.index.interval.bytes", [0, 4096]),
    "flush.messages": ("log.flush.interval.messages", [1, FOREVER]),
}
# The keys that decide which records remain are drawn more often.
KEYS = [*SETTINGS, *["cleanup.policy", "retention.ms"] * 3, "segment.ms", "max.compaction.lag.ms"]

Partition = tuple[str, int]


@dataclasses.dataclass
class Write:
    partition: Partition
    records: list[Record]


@dataclasses.dataclass
class Configure:
    """Without a topic, it changes the defaults of the cluster. A value of None deletes its key."""

    topic: str | None
    values: dict[str, object]


@dataclasses.dataclass
class DeleteRecords:
    partition: Partition
    offset: int


@dataclasses.dataclass
class CreateTopic:
    """It first deletes any topic of that name."""

    topic: str
    replicas: list[int]
    configs: dict[str, object]


@dataclasses.dataclass
class AutoCreateTopic:
    broker: int


@dataclasses.dataclass
class AddPartition:
    partition: Partition
    replicas: list[int]


@dataclasses.dataclass
class Reassign:
    partition: Partition
    replicas: list[int]


@dataclasses.dataclass
class MoveToOtherDisk:
    """A throttle holds the leader's move up until the other step is done."""

    partition: Partition
    meanwhile: Write | Configure


@dataclasses.dataclass
class Restart:
    broker: int
    meanwhile: Write | Configure | None


Step = (
    Write
    | Configure
    | DeleteRecords
    | CreateTopic
    | AutoCreateTopic
    | AddPartition
    | Reassign
    | MoveToOtherDisk
    | Restart
)


class Script:
    def __init__(self, seed: int, length: int) -> None:
        self._random = random.Random(seed)
        self._replicas: dict[Partition, list[int]] = {}
        self._records_sent: dict[Partition, int] = {}
        shared = self._some({"log.retention.hours": [-1, -1, 24], "log.roll.hours": [1, 24]})
        own: dict[str, list[object]] = {"num.partitions": [1, 2, 3], "default.replication.factor": [1, 2]}
        self.files = {node: shared | self._some(own) for node in (1, 2)}
        self.steps: list[Step] = [self._create_topic(topic) for topic in TOPICS]
        # A restart of Apache Kafka takes as long as dozens of other steps.
        restart_at = self._random.randrange(length // 4, length)
        self.steps += [self._restart() if index == restart_at else self._step() for index in range(length)]

    def _some(self, choices: dict[str, list[object]]) -> dict[str, object]:
        return {key: self._random.choice(values) for key, values in choices.items() if self._chance(0.6)}

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _partition(self) -> Partition:
        return self._random.choice(sorted(self._replicas))

    def _step(self) -> Step:
        partition, roll = self._partition(), self._random.randrange(100)
        topic = partition[0]
        if roll < 63:
            return self._write(partition)
        if roll < 82:
            return self._configure(topic if self._chance(0.6) else None)
        if roll < 86:
            return DeleteRecords(partition, self._random.randint(-2, self._records_sent[partition] + 1))
        if roll < 90:
            return self._create_topic(topic)
        if roll < 92:
            return AutoCreateTopic(self._random.choice((1, 2)))
        if roll < 94 and (topic, 1) not in self._replicas:
            return AddPartition((topic, 1), self._place((topic, 1), self._replicas[topic, 0][::-1]))
        if roll < 96:
            self._replicas[partition] = self._random.choice(ASSIGNMENTS)
            return Reassign(partition, self._replicas[partition])
        meanwhile = self._configure(None) if self._chance(0.7) else self._write(partition)
        return MoveToOtherDisk(partition, meanwhile)

    def _restart(self) -> Restart:
        # Node 1 is the only controller, so nothing can change while it is down.
        if self._chance(0.3):
            return Restart(1, None)
        return Restart(2, self._configure(None) if self._chance(0.5) else self._write(self._partition()))

    def _place(self, partition: Partition, replicas: list[int]) -> list[int]:
        self._replicas[partition], self._records_sent[partition] = replicas, 0
        return replicas

    def _create_topic(self, topic: str) -> CreateTopic:
        self._replicas.pop((topic, 1), None)
        configs = self._some({"cleanup.policy": ["compact"], "internal.segment.bytes": [1500, 3000]})
        if self._chance(0.3):
            configs["max.compaction.lag.ms"] = DAY_MS
        return CreateTopic(topic, self._place((topic, 0), self._random.choice(ASSIGNMENTS)), configs)

    def _write(self, partition: Partition) -> Write:
        # As in real logs, later records are mostly younger.
        usual_age_ms = AGES_MS[min(self._records_sent[partition] // 5, len(AGES_MS) - 1)]
        records = [
            Record(
                None if self._chance(0.03) else self._random.choice("klmn"),
                None if self._chance(0.1) else self._random.choice((0, 10, 100, 300)),
                self._random.choice((*AGES_MS, FUTURE_AGE_MS)) if self._chance(0.08) else usual_age_ms,
            )
            for _ in range(self._random.randint(1, 4))
        ]
        self._records_sent[partition] += len(records)
        return Write(partition, records)

    def _configure(self, topic: str | None) -> Configure:
        values = {}
        for key in self._random.sample(KEYS, self._random.randint(1, 3)):
            default_key, choices = SETTINGS[key]
            if name := key if topic else default_key:
                values[name] = None if self._chance(0.25) else self._random.choice(choices)
        return Configure(topic, values)
