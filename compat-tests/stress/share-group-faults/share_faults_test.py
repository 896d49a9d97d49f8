"""Kills and moves the three parts of a share group under load.

SHARE_KILL_SECONDS is how long the kills go on. SHARE_FAULTS is a regular expression that selects scenarios.
Against Apache Kafka, it takes the place of each kavka node.
"""

import contextlib
import os
import re
import time
from collections.abc import Iterator

import planted_faults

import share_groups
from asking import reassign
from cluster import APACHE, BROKER, TEST_PROPERTIES, Cluster, Node, uniform_cluster, wait_for
from results import check, finish
from share_load import LETTERS, PARTITIONS, QUEUE, ShareLoad
from transcript import KIND

KILL_SECONDS = float(os.environ.get("SHARE_KILL_SECONDS", 25))
# Each part is played by the leaders of a topic.
PARTS = {
    "partition leader": QUEUE,
    "group coordinator": "__consumer_offsets",
    "share coordinator": share_groups.STATE_TOPIC,
}
PROPERTIES = {
    "offsets.topic.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "auto.leader.rebalance.enable": "false",
}


@contextlib.contextmanager
def under_load(title: str, cluster: Cluster) -> Iterator[ShareLoad]:
    with cluster, contextlib.closing(ShareLoad(cluster)) as load:
        try:
            load.wait_for_progress()
            yield load
            print(f"REPORT\t{title}: {load.judge()}", flush=True)
            cluster.check_running()
            for node in cluster.nodes.values():
                assert "panicked" not in node.log(), f"node {node.id} has panicked"
        except Exception:
            print(f"The cluster in {cluster.directory}:\n{cluster.log_tail()}")
            raise


def wait_for_replicas(cluster: Cluster) -> None:
    for topic in (*PARTS.values(), LETTERS):
        cluster.wait_for_full_isr(topic)


def lead(cluster: Cluster, topic: str, partition: int, leader: int) -> None:
    if cluster.leader(topic, partition) == leader:
        return
    reassign(cluster, topic, [leader, *(node.id for node in cluster.brokers if node.id != leader)], partition)

    def elect() -> bool:
        partitions = [{"topic": topic, "partitions": [partition]}]
        cluster[leader].ask("ElectLeaders", 2, topicPartitions=partitions)
        views = [cluster.partitions(topic, broker)[partition] for broker in cluster.brokers]
        return all(view["leaderId"] == leader for view in views)

    wait_for(f"node {leader} to lead {topic}-{partition}", elect)


def kills() -> None:
    quick = {"broker.heartbeat.interval.ms": 500, "broker.session.timeout.ms": 3000}
    cluster = uniform_cluster(KIND, 3, share_groups.properties(3) | PROPERTIES | quick)
    parts = list(PARTS.items())
    with under_load("kills", cluster) as load:
        count, end = 0, time.monotonic() + KILL_SECONDS
        while count < len(parts) or time.monotonic() < end:
            wait_for_replicas(cluster)
            # Fail-overs gather the parts on one node. Apart, each must outlive the death of the others.
            nodes = [(count // len(parts) + step) % 3 + 1 for step in range(3)]
            for (_, topic), node_id in zip(parts, nodes, strict=True):
                lead(cluster, topic, 0, node_id)
            load.wait_for_progress()
            part, topic = parts[count % len(parts)]
            victim = cluster.leader(topic)
            print(time.strftime("%T"), f"kill node {victim}, the {part}", flush=True)
            cluster.kill(victim)
            load.wait_for_progress()
            cluster.start(victim)
            count += 1
        print(f"REPORT\tkills: {count} nodes were killed", flush=True)


def mixed() -> None:
    properties = {**TEST_PROPERTIES, **share_groups.properties(2), **PROPERTIES}
    cluster = Cluster([Node(1, KIND), Node(2, APACHE, BROKER)], properties=properties)
    with under_load("mixed", cluster) as load:
        wait_for_replicas(cluster)
        # In this Gray code each step moves one part. The last returns to the first combination.
        for combination in (0b000, 0b001, 0b011, 0b010, 0b110, 0b111, 0b101, 0b100, 0b000):
            places = {part: cluster[1 + (combination >> bit & 1)] for bit, part in enumerate(PARTS)}
            print(time.strftime("%T"), {part: str(node.kind) for part, node in places.items()}, flush=True)
            wanted = [
                (topic, partition, places[part].id)
                for part, topic in PARTS.items()
                for partition in range(PARTITIONS if topic == QUEUE else 1)
            ]
            for topic, partition, leader in wanted:
                lead(cluster, topic, partition, leader)
            load.wait_for_progress()
            for topic, partition, leader in wanted:
                assert cluster.leader(topic, partition) == leader, f"{topic}-{partition} has moved by itself"


def main() -> None:
    for name, scenario in {"checker": planted_faults.are_found, "kills": kills, "mixed": mixed}.items():
        if re.search(os.environ.get("SHARE_FAULTS", ""), name):
            check("share faults", name, scenario)
    finish()


if __name__ == "__main__":
    main()
