"""The way back from a cluster that heals itself, and self-healing under a controller of Apache Kafka."""

import contextlib
import subprocess
from collections.abc import Mapping

import servers
import wire
from cluster import APACHE, BROKER, CONTROLLER, KAVKA, PATIENCE_SECONDS, Cluster, Node, wait_for
from last_copy import expect_values, write
from network import Network
from results import expect

SURVIVOR, SERVICED, STOCK, DESTROYED, CONTROLLER_ID = 1, 2, 3, 4, 10
RATE = "follower.replication.throttled.rate"
VALUES = [f"value-{number}" for number in range(40)]


def kavka(cluster: Cluster, arguments: str) -> str:
    command = [servers.kavka_binary(), *arguments.split(), "--bootstrap-server", cluster[SURVIVOR].address]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
    assert done.returncode == 0, f"kavka {arguments}: {done.stdout}{done.stderr}"
    return done.stdout


def is_moving(cluster: Cluster) -> bool:
    return bool(cluster[SURVIVOR].ask("ListPartitionReassignments", 0, topics=None)["topics"])


def wait_until_rebuilt(cluster: Cluster, topic: str) -> None:
    """Also waits until no throttle is left."""
    cluster.wait_for_partitions(
        topic,
        "to be rebuilt",
        lambda each: {*each["replicaNodes"]} == {*each["isrNodes"]} == {SURVIVOR, STOCK},
    )

    def configs() -> str:
        return "".join(
            kavka(cluster, f"configs --describe {it}") for it in ("--broker-defaults", f"--topic {topic}")
        )

    wait_for("the throttle to be removed", lambda: "replication.throttled" not in configs(), pause_max=1)


def goes_on_under_apache_kafka(properties: Mapping[str, object]) -> None:
    nodes = [Node(n, APACHE if n == STOCK else KAVKA, BROKER) for n in (SURVIVOR, SERVICED, STOCK, DESTROYED)]
    nodes.append(Node(CONTROLLER_ID, KAVKA, CONTROLLER, {"metadata.log.max.snapshot.interval.ms": 1000}))
    # Each fetch of a follower gets one batch, so that a throttle can hold up a small partition.
    own = {"min.insync.replicas": 1, "replica.fetch.max.bytes": 1}
    with contextlib.closing(Network(nodes)), Cluster(nodes, properties={**properties, **own}) as cluster:
        try:
            hand_over_a_running_move(cluster)
            rebuild_under_apache_kafka(cluster)
        except Exception:
            print(cluster.log_tail())
            raise


def hand_over_a_running_move(cluster: Cluster) -> None:
    cluster.create_topic("early", replicas=[[DESTROYED, SURVIVOR]])
    cluster.create_topic("late", replicas=[[SERVICED, STOCK]])
    for value in VALUES:
        write(cluster, "early", value)
    kavka(cluster, f"maintenance --node {SERVICED}")
    cluster.wait_for_partitions("late", "to have another leader", lambda each: each["leaderId"] == STOCK)
    write(cluster, "late", "first")

    # A broker's own rate overrides the default that self-healing sets.
    kavka(cluster, f"configs --alter --broker {STOCK} --add-config {RATE}=1")
    healing = "kavka.self.healing=on,kavka.self.healing.delay.ms=10000"
    kavka(cluster, f"configs --alter --broker-defaults --add-config {healing}")
    cluster.kill(DESTROYED)
    wait_for("self-healing to start a move", lambda: is_moving(cluster))
    cluster.exchange(CONTROLLER_ID, APACHE)
    wait_for("Apache Kafka's controller to list the move", lambda: is_moving(cluster))
    kavka(cluster, f"configs --alter --broker {STOCK} --delete-config {RATE}")
    wait_until_rebuilt(cluster, "early")
    expect_values(cluster, "early", VALUES)


def rebuild_under_apache_kafka(cluster: Cluster) -> None:
    kavka(cluster, f"retire --node {DESTROYED} --execute")
    kavka(cluster, f"maintenance --node {SERVICED} --end")
    cluster.kill(SERVICED)
    wait_until_rebuilt(cluster, "late")
    # With the last broker of kavka gone, only Apache Kafka's nodes are left.
    cluster.stop(SURVIVOR)
    for topic, values in (("early", [*VALUES, "last"]), ("late", ["first"])):
        cluster.wait_for_partitions(
            topic, "to be led by Apache Kafka", lambda each: each["leaderId"] == STOCK
        )
        with cluster[STOCK].connect() as connection:
            expect(wire.committed_values(connection, topic), values, f"the records of {topic}")
