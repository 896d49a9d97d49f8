"""Nodes of kavka that tier to a directory."""

import contextlib
import re
import urllib.request
from collections.abc import Iterator, Mapping
from pathlib import Path

import servers
import tiering
from asking import ask_any
from cluster import BROKER, COMBINED, CONTROLLER, Cluster, Node, wait_for


class Tiered(Cluster):
    """One broker is also the controller. Several brokers get a controller of their own."""

    def __init__(self, brokers: int = 1, properties: Mapping[str, object] | None = None) -> None:
        nodes = [Node(id, roles=COMBINED if brokers == 1 else BROKER) for id in range(1, brokers + 1)]
        for node in nodes:
            node.properties["kavka.metrics.listener"] = f"127.0.0.1:{servers.free_ports(1)[0]}"
        nodes += [Node(9, roles=CONTROLLER)] * (brokers > 1)
        super().__init__(nodes, properties={**tiering.QUICK, **(properties or {})})
        self.bucket: Path = self.directory / "bucket"
        self.bucket.mkdir()
        self.properties["kavka.remote.storage.url"] = self.bucket

    def __enter__(self) -> Tiered:
        super().__enter__()
        return self

    def fill(self, topic: str, count: int, replicas: list[int] | None = None, **configs: object) -> None:
        """Creates a topic, and returns when its records are only in the bucket, except for the last few."""
        own = {key.replace("_", "."): value for key, value in configs.items()}
        self.create_topic(topic, replicas=[replicas or [1]], configs={**tiering.TIERED, **own})
        tiering.write(self, topic, count)
        tiering.wait_until_remote_only(self, topic, count - 20)

    @contextlib.contextmanager
    def dead_store(self) -> Iterator[None]:
        self.bucket.rename(self.directory / "away")
        yield
        (self.directory / "away").rename(self.bucket)

    def elect(self, topic: str, node_id: int, others: list[int]) -> None:
        topics = [{"name": topic, "partitions": [{"partitionIndex": 0, "replicas": [node_id, *others]}]}]
        ask_any(self.live_brokers(), "AlterPartitionReassignments", 0, topics=topics)

        def is_elected() -> bool:
            wanted = [{"topic": topic, "partitions": [0]}]
            self.live_brokers()[0].ask("ElectLeaders", 2, topicPartitions=wanted)
            return all(self.partitions(topic, it)[0]["leaderId"] == node_id for it in self.live_brokers())

        wait_for(f"broker {node_id} to lead {topic}", is_elected)

    def metric(self, name: str, node_id: int = 1) -> float:
        """The largest value of the series whose name holds this text."""
        url = f"http://{self[node_id].properties['kavka.metrics.listener']}/metrics"
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url) as response:
            found = re.findall(rf"^\w*{name}\S* (\S+)$", response.read().decode(), re.MULTILINE)
        assert found, f"no metric is called {name}"
        return max(map(float, found))
