"""Moves clusters of Apache Kafka to kavka and back under load, with the commands of docs/guides/takeover.md.

TAKEOVER=all runs the long form; any other value is a regular expression that selects from its scenarios.
"""

import contextlib
import functools
import os
import re
from collections.abc import Callable, Iterator, Sequence

import fixtures
import group_loads
import interrupted_swap
import jvm
import manual
import recreated_topic
import refusals
import replicas
import servers
from clients import Clients
from cluster import APACHE, BROKER, CONTROLLER, KAVKA, TEST_PROPERTIES, Cluster, Kind, Node, apache
from results import check, expect, finish
from secured import SecuredCluster

PROPERTIES = {
    **TEST_PROPERTIES,
    "broker.heartbeat.interval.ms": 1000,
    "leader.imbalance.check.interval.seconds": 1,
    "log.cleaner.backoff.ms": 1000,
    # Each program then starts from snapshots that the other has written.
    "metadata.log.max.snapshot.interval.ms": 5000,
    "min.insync.replicas": 2,
    "share.coordinator.state.topic.num.partitions": 1,
}


def is_enabled(cluster: Cluster, feature: str) -> bool:
    answer = cluster[1].ask("ApiVersions", 3, clientSoftwareName="test", clientSoftwareVersion="1")
    return any(each["name"] == feature for each in answer["finalizedFeatures"])


class Takeover:
    """A cluster of Apache Kafka under load, with an operator's shell on each node."""

    def __init__(self, cluster: Cluster, clients: Clients, old_disks: fixtures.OldDisks | None) -> None:
        self.cluster, self.clients, self.old_disks = cluster, clients, old_disks
        self.stock = cluster[1].kind
        self.shells = {node.id: manual.Shell(cluster, node) for node in cluster.nodes.values()}
        clients.wait_for_progress()
        # The check must say these before the takeover, and again after the way back.
        self.findings = [
            *fixtures.store_quota_user_and_subscription(cluster),
            *(old_disks.FINDINGS if old_disks else ()),
        ]
        cluster.wait_for_metadata()
        if old_disks:
            self.shells[1].expect_findings(1, self.findings)
            self.accept("offline")

    def accept(self, subjects: str) -> None:
        for shell in self.shells.values():
            shell.flags += ["--accept", subjects]

    def there_and_back(self, ids: Sequence[int], killed: Sequence[int] = ()) -> None:
        """Each program has to finish the transaction and the moves that the other has begun."""
        for way, kind, order in (("there", KAVKA, ids), ("back", self.stock, ids[::-1])):
            self.clients.begin_step(f"begin a transaction and moves ({way})")
            transaction = fixtures.OpenTransaction(self.cluster, f"open-{way}")
            moves = fixtures.SlowMoves(self.cluster, f"moving-{way}")
            for node_id in order:
                moves.expect_unfinished_on(self.cluster[node_id])
                self.move(self.cluster[node_id], kind, node_id in killed)
            # A starting Apache Kafka may finish a move before it has applied its throttle.
            if kind == KAVKA:
                for node in self.cluster.brokers:
                    moves.expect_unfinished_on(node)
            self.clients.begin_step(f"finish the transaction and moves ({way})")
            transaction.finish()
            moves.finish()
            if self.old_disks:
                self.old_disks.verify()
        self.shells[1].expect_findings(0, self.findings)

    def move(self, node: Node, kind: Kind, is_killed: bool) -> None:
        """With `is_killed`, the old program is killed instead of stopped, and kavka again as it starts."""
        shell, is_killed_twice = self.shells[node.id], is_killed and kind == KAVKA
        *checks, stop, start, wait = manual.COMMANDS[
            "Take over a node" if kind == KAVKA else "Give a node back"
        ]
        self.clients.begin_step(f"{node.roles} {node.id} to {kind}", kills=is_killed + is_killed_twice)
        for command in checks:
            shell.run(command)
        if is_killed:
            self.cluster.kill(node.id)
        else:
            shell.run(stop)
        node.kind = kind
        shell.run(start)
        if is_killed_twice:
            self.cluster.wait_until_ready(node.id)
            self.cluster.kill(node.id)
            shell.run(start)
        shell.run(wait)
        if node.is_broker:
            assert all(node.id in each["isrNodes"] for each in self.cluster.partitions("load-none", node))
        self.cluster.wait_for_partitions(
            "load-none",
            "to have its preferred leaders",
            lambda each: each["leaderId"] == each["replicaNodes"][0],
        )
        self.clients.wait_for_progress()


@contextlib.contextmanager
def under_load(title: str, cluster: Cluster, has_old_disks: bool = False) -> Iterator[Takeover]:
    for node in cluster.brokers:
        log_dirs = ",".join(str(node.directory / name) for name in fixtures.LOG_DIRS)
        node.properties |= {"log.dirs": log_dirs, "broker.rack": f"rack-{node.id}"}
    with cluster:
        try:
            old_disks = fixtures.OldDisks(cluster) if has_old_disks else None
            protocols = ["classic", "consumer"] if is_enabled(cluster, "group.version") else ["classic"]
            with contextlib.closing(Clients(cluster, protocols)) as clients:
                yield Takeover(cluster, clients, old_disks)
                report = clients.judge()
            replicas.compare_topics(cluster)
            replicas.compare_metadata_logs(cluster)
            for node in cluster.nodes.values():
                assert "panicked" not in node.log(), f"node {node.id} has panicked"
        except Exception:
            print(f"The cluster in {cluster.directory}:\n{cluster.log_tail()}")
            raise
    for line in [f"{title}: nothing is lost, doubled or reordered", *report]:
        print(f"REPORT\t{line}", flush=True)


def dedicated_nodes(controllers: Sequence[int]) -> Cluster:
    nodes = [Node(node_id, APACHE, BROKER) for node_id in (1, 2, 3)]
    return Cluster(nodes + [Node(each, APACHE, CONTROLLER) for each in controllers], properties=PROPERTIES)


def brokers() -> None:
    cluster = dedicated_nodes([11])
    cluster.properties |= group_loads.PROPERTIES
    with under_load("brokers", cluster) as takeover, group_loads.at_work(cluster, takeover.clients):
        takeover.there_and_back([1, 2, 3])


def six_nodes() -> None:
    cluster = dedicated_nodes([11, 12, 13])
    with under_load("six nodes", cluster, has_old_disks=True) as takeover:
        active = cluster.active_controller()
        standbys = [node.id for node in cluster.controllers if node.id != active]
        takeover.there_and_back([1, 2, 3, *standbys, active], killed=[2, active])


def from_3_9() -> None:
    version, jmx_ports = "3.9.1", dict(enumerate(servers.free_ports(3), 1))
    nodes = []
    for node_id, port in jmx_ports.items():
        jmx = (f"port={port}", "host=127.0.0.1", "authenticate=false", "ssl=false")
        flags = [
            "-Djava.rmi.server.hostname=127.0.0.1",
            *(f"-Dcom.sun.management.jmxremote.{x}" for x in jmx),
        ]
        nodes.append(Node(node_id, apache(version), jvm_flags=[*jvm.quick_flags(version), *flags]))
    cluster = Cluster(nodes, properties=PROPERTIES, static_quorum=True)
    with under_load("from 3.9", cluster, has_old_disks=True) as takeover:
        takeover.shells[1].expect_findings(1, ["OBSTACLE  requests", "log.message.timestamp.after.max.ms="])
        for node_id, shell in takeover.shells.items():
            shell.variables["JMX_PORT"] = str(jmx_ports[node_id])
            shell.follow("Look for old clients")
            shell.flags += ["--request-metrics", "requests.txt"]
        takeover.there_and_back([1, 2, 3])


def from_release(title: str, version: str) -> None:
    cluster = Cluster([Node(node_id, apache(version)) for node_id in (1, 2, 3)], properties=PROPERTIES)
    with under_load(title, cluster) as takeover:
        takeover.there_and_back([1, 2, 3], killed=[3])


def secured() -> None:
    # Only the JVM's second compiler uses the processor's AES instructions.
    flags = [flag for flag in jvm.quick_flags() if "TieredStopAtLevel" not in flag]
    nodes = [Node(node_id, APACHE, jvm_flags=flags) for node_id in (1, 2, 3)]
    with under_load("secured", SecuredCluster(nodes, properties=PROPERTIES)) as takeover:
        takeover.there_and_back([1, 2, 3])


def given_up() -> None:
    nodes = [Node(node_id, APACHE) for node_id in (1, 2, 3)]
    cluster = Cluster(nodes, properties=PROPERTIES, static_quorum=True, format_arguments=["-r", "3.9-IV0"])
    with under_load("given up", cluster) as takeover:
        # On a busy machine, Apache Kafka creates 2,000 logs more slowly than a single wait allows.
        topics = [f"wide-{number}" for number in range(8)]
        for topic in topics:
            cluster.create_topic(topic, replicas=[[1, 2]] * 250, configs={"min.insync.replicas": 1})
        takeover.there_and_back([2, 3])
        for topic in topics:
            cluster.wait_for_full_isr(topic)


def main() -> None:
    scenarios: dict[str, Callable[[], None]] = {
        "refused": refusals.hidden_authorizer,
        "killed before a swap": interrupted_swap.give_back,
        "topic made anew meanwhile": recreated_topic.there_and_back,
    }
    if selection := os.environ.get("TAKEOVER", ""):
        scenarios |= {
            "refused on 3.9": refusals.features_of_3_9,
            "refused metadata.version": refusals.old_metadata_version,
            "brokers": brokers,
            "six nodes": six_nodes,
            "from 3.9": from_3_9,
            "given up": given_up,
            "secured": secured,
        }
        for version in ("4.0.0", "4.1.2", "4.2.2", "4.3.2"):
            title = f"from {version[:3]}"
            scenarios[title] = functools.partial(from_release, title, version)
    chosen = [name for name in scenarios if selection == "all" or re.search(selection, name)]
    for name in chosen:
        check("takeover", name, scenarios[name])
    # The releases of 4.x need no command of their own.
    if selection and all(name in chosen or name.startswith("from 4") for name in scenarios):
        check("takeover", "every command of the page", lambda: expect(manual.never_run, set(), "not run"))
    finish()


if __name__ == "__main__":
    main()
