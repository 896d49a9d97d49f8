"""The topics on which the bench `cloud` makes the nodes work, and the requests that do so."""

import contextlib
import time
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

import wire
from cluster import Cluster, Node, wait_for
from harness.cloud_clients import TIMEOUT_SECONDS, Client, Partition, State, by_topic

TOPICS = 10
DAY_MS = 86_400_000
# A segment rolls when it gets a record that is a week newer than its first.
ROLL_MS = 8 * DAY_MS
RETRY_SECONDS = 0.02
TOPIC_RESOURCE = 2


def replicas_of(index: int) -> list[int]:
    """The nodes take turns as the leader, and the partitions of each go to both others if it stops."""
    step = 1 + index // 3 % 2
    return [1 + (index + step * place) % 3 for place in range(3)]


def require_success(what: str, results: Iterable[Mapping[str, Any]]) -> None:
    if failed := [result for result in results if result["errorCode"]]:
        raise RuntimeError(f"{what} failed: {failed[0]}")


class Topics:
    def __init__(self, cluster: Cluster, prefix: str, partitions: int) -> None:
        self.cluster = cluster
        self.names = [f"{prefix}-{number}" for number in range(TOPICS)]
        self.indexes = range(max(3, partitions // TOPICS))
        self.partitions = [(name, index) for name in self.names for index in self.indexes]
        # The timestamp of the next records.
        self.time_ms = wire.START_MS - 100 * ROLL_MS
        # For each roll so far, the offsets at which the new segments begin.
        self.rolls: list[dict[Partition, int]] = []

    def ask(self, name: str, version: int, /, **fields: Any) -> dict[str, Any]:
        with wire.Connection(self.cluster.live_brokers()[0].address, timeout=TIMEOUT_SECONDS) as connection:
            return dict(connection.ask(name, version, **fields))

    def create(self) -> None:
        """Returns when each partition has taken records."""
        shape = {
            "numPartitions": -1,
            "replicationFactor": -1,
            "assignments": [
                {"partitionIndex": each, "brokerIds": replicas_of(each)} for each in self.indexes
            ],
            "configs": [{"name": "retention.ms", "value": "-1"}],
        }
        answer = self.ask("CreateTopics", 4, topics=[{"name": name, **shape} for name in self.names])
        require_success("CreateTopics", answer["topics"])
        self.write(self.partitions)

    def configure(self, names: list[str], key: str, value: object) -> None:
        change = {"resourceType": TOPIC_RESOURCE, "configs": [{"name": key, "value": str(value)}]}
        resources = [{"resourceName": name, **change} for name in names]
        answer = self.ask("IncrementalAlterConfigs", 1, resources=resources)
        require_success(f"setting {key}", answer["responses"])

    def write(
        self, partitions: list[Partition], size: int = 100, acks: int = -1, without: Node | None = None
    ) -> dict[Partition, int]:
        """Gives each partition a batch of two records with one key, and returns the offsets.

        Each topic has a producer of its own. They wait until `without` leads none of the partitions.
        """
        batch = wire.batch([(b"key", bytes(size // 2))] * 2, timestamp=self.time_ms)
        nodes = [node for node in self.cluster.live_brokers() if node is not without]
        offsets: dict[Partition, int] = {}
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            states = self.states(nodes[0])
            left = [each for each in partitions if each not in offsets and each in states]
            with contextlib.ExitStack() as stack:
                sent = []
                for node in nodes:
                    led = by_topic(each for each in left if states[each].leader == node.id)
                    for topic, indexes in led.items():
                        client = stack.enter_context(contextlib.closing(Client(node)))
                        client.send_batch(topic, indexes, batch, acks)
                        sent.append((client, topic))
                for client, topic in sent:
                    offsets |= client.receive_offsets(topic)
            if len(offsets) == len(partitions):
                return offsets
            time.sleep(RETRY_SECONDS)
        raise RuntimeError(f"{len(partitions) - len(offsets)} partitions take no records")

    def roll(self, partitions: list[Partition]) -> None:
        self.time_ms += ROLL_MS
        offsets = self.write(partitions)
        self.rolls.append(offsets)
        self.wait_for_replicas(
            "a new segment", partitions, lambda each, folder: (folder / f"{offsets[each]:020}.log").exists()
        )

    def prefer(self, replicas: Mapping[Partition, list[int]]) -> None:
        """Puts the replicas into that order. The leaders stay until `elect` is called."""
        topics = [
            {
                "name": name,
                "partitions": [{"partitionIndex": at, "replicas": replicas[name, at]} for at in some],
            }
            for name, some in by_topic(replicas).items()
        ]
        answer = self.ask("AlterPartitionReassignments", 0, topics=topics)
        require_success("reordering", (each for topic in answer["responses"] for each in topic["partitions"]))

    def elect(self) -> None:
        self.ask("ElectLeaders", 1, topicPartitions=None)

    def states(self, node: Node) -> dict[Partition, State]:
        with contextlib.closing(Client(node)) as client:
            return client.states()

    def wait_for_states(self, what: str, holds: Callable[[Partition, State], bool]) -> None:
        """Waits until each live node says so of all partitions of the cluster."""

        def holds_everywhere() -> bool:
            views = map(self.states, self.cluster.live_brokers())
            return all(holds(*each) for view in views for each in view.items())

        wait_for(what, holds_everywhere, TIMEOUT_SECONDS)

    def restore_leaders(self) -> None:
        """Afterwards all replicas are in sync, and each partition has its first leader again."""
        self.wait_for_states("all replicas to be in sync", lambda _, state: state.in_sync == 3)
        self.elect()
        self.wait_for_states("the first leaders", lambda each, state: state.leader == replicas_of(each[1])[0])

    def led_by(self, node: Node) -> list[Partition]:
        return [each for each in self.partitions if replicas_of(each[1])[0] == node.id]

    def folder(self, node: Node, partition: Partition) -> Path:
        return node.data / f"{partition[0]}-{partition[1]}"

    def wait_for_replicas(
        self, what: str, partitions: list[Partition], holds: Callable[[Partition, Path], bool]
    ) -> None:
        """Waits until `holds` has been true of the folder of each replica."""
        left = [(each, self.folder(node, each)) for each in partitions for node in self.cluster.brokers]

        def is_done() -> bool:
            while left and holds(*left[-1]):
                left.pop()
            return not left

        wait_for(f"{what} in each replica", is_done, TIMEOUT_SECONDS)
