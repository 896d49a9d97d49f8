"""Rolls a running cluster from the last release to this kavka and back, under the load of a takeover.

Its mirror, the mirror's destination and its backup change their version too.
KAVKA_RELEASED_BIN names the release's binary. Without it, the release is built from git's history.
"""

import contextlib

import replicas
from clients import Clients
from cluster import KAVKA, TEST_PROPERTIES, Cluster, Kind, Node
from history import history_binary
from programs import released_binary
from results import check, finish
from rolled_copies import RolledCopies

RELEASE = "45adf4c"
PROPERTIES = {
    **TEST_PROPERTIES,
    "leader.imbalance.check.interval.seconds": 1,
    "log.cleaner.backoff.ms": 1000,
    # Each version then starts from snapshots that the other has written.
    "metadata.log.max.snapshot.interval.ms": 5000,
    "min.insync.replicas": 2,
}


def roll(cluster: Cluster, clients: Clients, kind: Kind, name: str) -> None:
    """The last node is killed instead of stopped, so that the other version has to recover its logs."""
    for node in cluster.brokers:
        is_killed = node is cluster.brokers[-1]
        clients.begin_step(f"node {node.id} to {name}", kills=is_killed)
        if is_killed:
            cluster.kill(node.id)
        cluster.exchange(node.id, kind)
        cluster.wait_for_metadata()
        for topic in node.ask("Metadata", 12, topics=None)["topics"]:
            if topic["name"].startswith(("load-", "__")):
                cluster.wait_for_full_isr(topic["name"])
        cluster.wait_for_partitions(
            "load-none",
            "to have its preferred leaders",
            lambda each: each["leaderId"] == each["replicaNodes"][0],
        )
        clients.wait_for_progress()


def there_and_back() -> None:
    released = Kind(kavka_binary=released_binary(RELEASE))
    history_binary()
    with (
        Cluster([Node(node_id, released) for node_id in (1, 2, 3)], properties=PROPERTIES) as cluster,
        Cluster([Node(1, released)]) as standby,
    ):
        copies = RolledCopies(cluster, standby)
        try:
            with contextlib.closing(Clients(cluster, ["classic", "consumer"])) as clients:
                clients.wait_for_progress()
                with copies.running(released):
                    roll(cluster, clients, KAVKA, "this version")
                    standby.exchange(1, KAVKA)
                with copies.running(KAVKA):
                    roll(cluster, clients, released, RELEASE)
                    standby.exchange(1, released)
                with copies.running(released):
                    clients.wait_for_progress()
                    report = clients.judge()
            copies.expect_complete(released)
            replicas.compare_topics(cluster)
            replicas.compare_metadata_logs(cluster)
            for node in cluster.brokers:
                assert "panicked" not in node.log(), f"node {node.id} has panicked"
        except Exception:
            print(f"The cluster in {cluster.directory}:\n{cluster.log_tail()}")
            raise
    for line in [f"from {RELEASE} and back: nothing is lost, doubled or reordered", *report]:
        print(f"REPORT\t{line}", flush=True)


if __name__ == "__main__":
    check("released", f"roll from {RELEASE} and back", there_and_back)
    finish()
