"""Runs clusters of kavka and Apache Kafka nodes through faults while Load.java writes to them.

Nothing acknowledged may be lost, and the replicas of all topics and of the metadata log must end up equal
byte for byte. In the names of scenarios, K is a kavka node and A is an Apache Kafka node. MIXED=all runs
every scenario in full; any other value is a regular expression that selects scenarios by name. After the
prefix `short:` it selects among the short scenarios, which run by default. One that fails keeps its folder.
"""

import contextlib
import functools
import os
import re
import select
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

import healing
import jvm
import last_copy
import replicas
from cluster import (
    APACHE,
    BROKER,
    CONTROLLER,
    KAVKA,
    KINDS,
    TEST_PROPERTIES,
    Cluster,
    Kind,
    Node,
    apache,
    wait_for,
)
from history import History, history_binary
from network import Network
from results import Absent, check, finish
from secured import SecuredCluster

TESTED = KINDS[os.environ.get("COMPAT_AGAINST", "kavka")]
SELECTION = os.environ.get("MIXED") or "short:"
IS_SHORT = SELECTION.startswith("short:")
# A stall is described this early too, because the transaction times out when the load gives up.
STALL_SECONDS = 60
# As in Load.java: the transactional id, and the topics that its transactions write to.
TRANSACTIONAL_ID = "load"
TRANSACTION_TOPICS = ("load-transactions", "__consumer_offsets")
OLDER_VERSIONS = ("3.9.1", "4.0.0")
PROPERTIES = {
    **TEST_PROPERTIES,
    "broker.heartbeat.interval.ms": 500,
    "broker.session.timeout.ms": 4000,
    "replica.socket.timeout.ms": 4000,
    "request.timeout.ms": 4000,
    "log.cleaner.backoff.ms": 1000,
    "min.insync.replicas": 2,
}


class Trial:
    """A cluster under load."""

    def __init__(self, cluster: Cluster, network: Network) -> None:
        self.cluster = cluster
        self.network = network
        source = Path(__file__).with_name("Load.java")
        # The producers log their retries as warnings.
        command = jvm.command(source, cluster.bootstrap, flags=cluster.client_jvm_flags, log_level="warn")
        self._log_path = cluster.directory / "load.log"
        with self._log_path.open("w") as log:
            self._load = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )

    def expect(self, command: str) -> None:
        """Runs a command of Load.java."""
        assert self._load.stdin and self._load.stdout
        print(command, file=self._load.stdin, flush=True)
        if not select.select([self._load.stdout], [], [], STALL_SECONDS)[0]:
            self.cluster.keep_directory()
            print(f"REPORT\t`{command}` takes over {STALL_SECONDS} s; see {self.cluster.directory}")
            self.describe_transactions()
        answer = self._load.stdout.readline()
        self.cluster.check_running()
        assert answer == "ok\n", f"the load failed at `{command}`"

    def log_tail(self, lines: int = 30) -> str:
        tail = self._log_path.read_text(errors="replace").splitlines()[-lines:]
        return "\n".join(["--- the load", *(line[:300] for line in tail)])

    def describe_transactions(self) -> None:
        """Prints what each broker knows of the transactional producer, and adds it to transactions.log."""
        lines = [f"--- the transactions at {time.strftime('%T')}"]
        for node in self.cluster.live_brokers():
            try:
                for line in self._transactions_at(node):
                    lines.append(f"node {node.id}: {line}")
            except (OSError, ValueError) as error:
                lines.append(f"node {node.id} does not answer: {error!r}")
        print(*lines, sep="\n", flush=True)
        with (self.cluster.directory / "transactions.log").open("a") as log:
            print(*lines, sep="\n", file=log)

    def _transactions_at(self, node: Node) -> Iterator[str]:
        answer = node.ask("DescribeTransactions", 0, transactionalIds=[TRANSACTIONAL_ID])
        yield f"DescribeTransactions {answer['transactionStates']}"
        for name in TRANSACTION_TOPICS:
            indexes = [each["partitionIndex"] for each in self.cluster.partitions(name, node)]
            answer = node.ask("DescribeProducers", 0, topics=[{"name": name, "partitionIndexes": indexes}])
            yield f"DescribeProducers {answer['topics']}"

    def survive(self, fault: Fault, node: Node) -> None:
        """Demands progress during the fault, and that the node leads its partitions again after it."""
        print(f"{time.strftime('%T')} {fault.__name__}: node {node.id} ({node.kind})", flush=True)
        with fault(self, node):
            if node.is_broker:
                self.expect("isr 2")
                self.expect("progress")
        self.expect("isr 3")
        wait_for("the preferred leaders to lead", self._elect_preferred_leaders)
        self.expect("progress")

    def _elect_preferred_leaders(self) -> bool:
        self.cluster.brokers[0].ask("ElectLeaders", 2, topicPartitions=None)
        return all(
            each["leaderId"] == each["replicaNodes"][0] for each in self.cluster.partitions("load-none")
        )

    def close(self) -> None:
        self._load.kill()
        self._load.wait()


Fault = Callable[[Trial, Node], contextlib.AbstractContextManager[None]]


@contextlib.contextmanager
def kill(trial: Trial, node: Node) -> Iterator[None]:
    trial.cluster.kill(node.id)
    yield
    trial.cluster.start(node.id)


@contextlib.contextmanager
def pause(trial: Trial, node: Node) -> Iterator[None]:
    trial.cluster.pause(node.id)
    yield
    trial.cluster.resume(node.id)


@contextlib.contextmanager
def cut(trial: Trial, node: Node) -> Iterator[None]:
    """Clients still reach the node, so it has a chance to acknowledge what it must not.

    They lose an Apache Kafka node once it has been replaced, because it can hold a transactional producer.
    """
    with trial.network.cut_from_nodes(node):
        trial.expect("isr 2")
        with trial.network.cut_from_clients(node) if node.kind.apache_version else contextlib.nullcontext():
            yield


@contextlib.contextmanager
def lose_disk(trial: Trial, node: Node) -> Iterator[None]:
    """The broker has to download a metadata snapshot, and to copy logs that compaction has left gaps in."""
    with kill(trial, node):
        shutil.rmtree(node.data)
        trial.cluster.format(node.id)
        yield


@contextlib.contextmanager
def exchange(trial: Trial, node: Node) -> Iterator[None]:
    """The node shuts down cleanly, and the other software takes over its files."""
    trial.cluster.stop(node.id)
    yield
    trial.cluster.exchange(node.id, TESTED if node.kind != TESTED else APACHE)


@contextlib.contextmanager
def under_load(
    nodes: Sequence[Node], static_quorum: bool = False, cluster_type: type[Cluster] = Cluster
) -> Iterator[Trial]:
    with (
        contextlib.closing(Network(nodes)) as network,
        cluster_type(nodes, properties=PROPERTIES, static_quorum=static_quorum) as cluster,
        contextlib.closing(Trial(cluster, network)) as trial,
    ):
        try:
            trial.expect("progress")
            yield trial
            trial.expect("verify")
            replicas.compare_topics(cluster)
            replicas.compare_metadata_logs(cluster)
            for node in nodes:
                assert "panicked" not in node.log(), f"node {node.id} has panicked"
        except Exception:
            cluster.keep_directory()
            print(f"The cluster in {cluster.directory}:\n{cluster.log_tail()}\n{trial.log_tail()}")
            trial.describe_transactions()
            raise


def brokers(mix: str, controller: Kind, faults: Sequence[tuple[Fault, int]]) -> None:
    """Each broker leads a partition of each topic, so each kind of leader has each kind of follower."""
    stock = controller if controller.apache_version else APACHE
    nodes = [Node(index, TESTED if letter == "K" else stock, BROKER) for index, letter in enumerate(mix, 1)]
    nodes.append(Node(10, controller, CONTROLLER, {"metadata.log.max.snapshot.interval.ms": 5000}))
    with under_load(nodes, static_quorum=stock != APACHE) as trial:
        for fault, node_id in faults:
            trial.survive(fault, trial.cluster[node_id])


def secured() -> None:
    """The exchange of the controller makes each kind of broker log in to each kind of controller."""
    nodes = [
        Node(1, TESTED, BROKER),
        Node(2, TESTED, BROKER),
        Node(3, APACHE, BROKER),
        Node(10, TESTED, CONTROLLER),
    ]
    with (
        under_load(nodes, cluster_type=SecuredCluster) as trial,
        contextlib.closing(History(trial.cluster)) as history,
    ):
        history.wait_for_load()
        for fault, node_id in ((lose_disk, 1), (exchange, 10), (kill, 2)):
            trial.survive(fault, trial.cluster[node_id])
        print(f"REPORT\tsecured: the history of {history.judge()['total']['records']} records has no anomaly")


def make_active_controller(trial: Trial, chosen: Node) -> None:
    """Lets the third voter fall behind and pauses the leader, so that only `chosen` can win the election."""
    cluster = trial.cluster

    def wait_for_commit() -> None:
        before = cluster.quorum()["highWatermark"]
        wait_for("a commit", lambda: cluster.quorum()["highWatermark"] > before)

    def has_won() -> bool:
        leader = cluster[cluster.active_controller()]
        if leader is not chosen:
            (third,) = (node for node in cluster.controllers if node not in (leader, chosen))
            with pause(trial, third):
                # The first commit may still reach the paused voter, in the answer to its last fetch.
                wait_for_commit()
                wait_for_commit()
                cluster.pause(leader.id)
            cluster.quorum()
            cluster.resume(leader.id)
            cluster.wait_for_metadata()
            trial.expect("isr 3")
        return cluster.active_controller() == chosen.id

    wait_for(f"node {chosen.id} to become the active controller", has_won)


def quorum(mix: str, static_quorum: bool, faults: Sequence[tuple[Fault, int]]) -> None:
    """Three nodes have both roles, and each fault hits the active controller."""
    nodes = [Node(index, TESTED if letter == "K" else APACHE) for index, letter in enumerate(mix, 1)]
    with under_load(nodes, static_quorum) as trial:
        for fault, node_id in faults:
            make_active_controller(trial, trial.cluster[node_id])
            trial.survive(fault, trial.cluster[node_id])


def join_default_cluster() -> None:
    """A broker joins a cluster that Apache Kafka has formatted with its default features."""
    stock, joining = Node(1, APACHE), Node(2, TESTED, BROKER)
    with contextlib.closing(Network([stock, joining])), Cluster([stock]) as cluster:
        cluster.add(joining)
        cluster.format(joining.id)
        cluster.start()
        cluster.create_topic("joined", replicas=[[1, 2], [2, 1]])
        cluster.wait_for_full_isr("joined")


def under_kavka(scenario: Callable[[Mapping[str, object]], None]) -> None:
    if TESTED != KAVKA:
        raise Absent("Apache Kafka neither compares logs nor heals itself")
    scenario(PROPERTIES)


def short_scenarios() -> dict[str, Callable[[], None]]:
    return {
        "join a default cluster": join_default_cluster,
        "brokers KKA under apache": lambda: brokers("KKA", APACHE, [(lose_disk, 1)]),
        "brokers KAA under kavka": lambda: brokers("KAA", TESTED, [(lose_disk, 3)]),
        "quorum KKA": lambda: quorum("KKA", False, [(kill, 1), (cut, 3), (pause, 2)]),
        "secured": secured,
        "last copy": lambda: under_kavka(last_copy.survives_on_either_kind),
        "self-healing": lambda: under_kavka(healing.goes_on_under_apache_kafka),
    }


def all_scenarios() -> dict[str, Callable[[], None]]:
    scenarios: dict[str, Callable[[], None]] = {
        "join a default cluster": join_default_cluster,
        "secured": secured,
        "last copy": lambda: under_kavka(last_copy.survives_on_either_kind),
        "last copy, handed to apache": lambda: under_kavka(last_copy.apache_controller_ends_a_wait),
        "self-healing": lambda: under_kavka(healing.goes_on_under_apache_kafka),
    }
    # Node 1 is always kavka, and node 3 is Apache Kafka in every mix that has it.
    faults: list[tuple[Fault, int]] = [(lose_disk, 1), (kill, 10), (lose_disk, 3), (cut, 1), (exchange, 2)]
    for controller in (TESTED, APACHE, *map(apache, OLDER_VERSIONS)):
        for mix in ("KKK", "KKA", "KAA"):
            scenarios[f"brokers {mix} under {controller}"] = functools.partial(
                brokers, mix, controller, faults
            )
    faults = [(kill, 1), (kill, 3), (pause, 1), (pause, 3), (cut, 1), (cut, 3), (exchange, 2)]
    for mix in ("KKK", "KKA", "KAA"):
        scenarios[f"quorum {mix} dynamic"] = functools.partial(quorum, mix, False, faults)
        scenarios[f"quorum {mix} static"] = functools.partial(quorum, mix, True, [*faults[:2], faults[-1]])
    return scenarios


def main() -> None:
    if "--download" in sys.argv:
        # The test's own network reaches no package registry.
        history_binary()
        for version in () if IS_SHORT else OLDER_VERSIONS:
            jvm.libs(version)
        return
    for name, scenario in (short_scenarios() if IS_SHORT else all_scenarios()).items():
        if SELECTION == "all" or re.search(SELECTION.removeprefix("short:"), name):
            check("mixed cluster", name, scenario)
    finish()


if __name__ == "__main__":
    main()
