"""Rolls a running cluster from the last release to this kavka and back, under the load of a takeover.

Its mirror, the mirror's destination and its backup change their version too. The roll runs the commands in
CHANGELOG.md. The two programs may have the same version number.
"""

import contextlib
import functools
import re
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence

import replicas
import servers
from clients import Clients
from cluster import KAVKA, PATIENCE_SECONDS, TEST_PROPERTIES, Cluster, Kind, Node
from history import history_binary
from manual import Shell
from programs import released_binary
from results import check, finish
from rolled_copies import RolledCopies, binary_of

LAST_RELEASE, LAST_RELEASE_COMMIT = "0.4.0", "30cbf9c"
PROPERTIES = {
    **TEST_PROPERTIES,
    "kavka.self.healing": "on",
    "leader.imbalance.check.interval.seconds": 1,
    "log.cleaner.backoff.ms": 1000,
    # Each version then starts from snapshots that the other has written.
    "metadata.log.max.snapshot.interval.ms": 5000,
    "min.insync.replicas": 2,
}


class Steps:
    """The numbered steps under a heading of the changelog's first entry. Each has a title in bold."""

    def __init__(self, heading: str) -> None:
        text = (servers.ROOT / "CHANGELOG.md").read_text()
        entry = text.split("\n## ")[1]
        section = entry.split(f"\n### {heading}\n")[1].split("\n### ")[0]
        introduction, *steps = re.split(r"^\d+\. \*\*", section, flags=re.MULTILINE)
        assert "```" not in introduction, f"'{heading}' has a block outside of its steps"
        self._left = steps

    def take(self, title: str) -> list[str]:
        """Returns the commands of the next step, which must have this title."""
        step = self._left.pop(0)
        assert step.startswith(title), f"the changelog's next step is not '{title}', but: {step}"
        blocks = re.findall(r"```sh\n(.*?)\n *```", step, re.DOTALL)
        return [line.strip() for block in blocks for line in block.splitlines()]

    def take_without_commands(self, title: str) -> None:
        assert not self.take(title), f"the commands of '{title}' are never run"

    def expect_end(self) -> None:
        assert not self._left, f"these steps of the changelog are never taken: {self._left}"


class Operator:
    """Runs the changelog's commands on the machines of one cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._shells = {node.id: Shell(cluster, node) for node in cluster.brokers}
        for shell in self._shells.values():
            shell.variables |= {"ID": str(shell.node.id), "NODE": shell.node.address}

    def install(self, new: Kind) -> None:
        for shell in self._shells.values():
            shell.variables["NEW"] = str(binary_of(new))

    def on_each_node(self, commands: Sequence[str]) -> None:
        for node in self._cluster.brokers:
            for command in commands:
                self._run(node, command)

    def restart(self, commands: Sequence[str], kind: Kind, node: Node, is_killed: bool = False) -> None:
        for command in commands:
            if is_killed and command.startswith("kill "):
                self._cluster.kill(node.id)
            else:
                self._run(node, command)
        node.kind = kind

    def expect_version(self, commands: Sequence[str], kind: Kind) -> None:
        version = subprocess.check_output([binary_of(kind), "--version"], text=True).split()[1]
        printed = "".join(self._run(self._cluster.brokers[0], command) for command in commands)
        assert re.search(rf"^Versions: kavka {re.escape(version)} on [^;\n]*$", printed, re.MULTILINE), (
            f"not all nodes run {version}"
        )

    def _run(self, node: Node, command: str) -> str:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            print(f"node {node.id}$ {command}", flush=True)
            try:
                printed = self._shells[node.id].run(command)
            except AssertionError:
                # A topic that the load is just creating can look like trouble, so an operator looks again.
                if " status " not in command or time.monotonic() > deadline:
                    raise
                time.sleep(1)
            else:
                print(printed, end="", flush=True)
                return printed


def roll(
    cluster: Cluster,
    clients: Clients,
    nodes: Sequence[Node],
    name: str,
    restart: Callable[[Node, bool], None],
) -> None:
    """The last node is killed instead of stopped, so that the other version has to recover its logs."""
    for node in nodes:
        is_killed = node is nodes[-1]
        clients.begin_step(f"node {node.id} to {name}", kills=is_killed)
        restart(node, is_killed)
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


@contextlib.contextmanager
def clusters_of(released: Kind) -> Iterator[tuple[Cluster, Cluster, RolledCopies]]:
    """Yields a cluster, its mirror's destination and its copies. In the end it compares all their records."""
    history_binary()
    with (
        Cluster([Node(node_id, released) for node_id in (1, 2, 3)], properties=PROPERTIES) as cluster,
        Cluster([Node(1, released)]) as standby,
    ):
        copies = RolledCopies(cluster, standby)
        try:
            yield cluster, standby, copies
            copies.expect_complete(released)
            replicas.compare_topics(cluster)
            replicas.compare_metadata_logs(cluster)
            for node in cluster.brokers:
                assert "panicked" not in node.log(), f"node {node.id} has panicked"
        except Exception:
            print(f"The cluster in {cluster.directory}:\n{cluster.log_tail()}")
            print(f"The mirror's destination in {standby.directory}:\n{standby.log_tail()}")
            raise


@contextlib.contextmanager
def load_on(cluster: Cluster) -> Iterator[Clients]:
    with contextlib.closing(Clients(cluster, ["classic", "consumer"])) as clients:
        clients.wait_for_progress()
        yield clients


def there_and_back_by_the_changelog() -> None:
    released = Kind(kavka_binary=released_binary(LAST_RELEASE_COMMIT))
    with (
        clusters_of(released) as (cluster, standby, copies),
        load_on(cluster) as clients,
        copies.as_services(released) as (mirror, backup),
    ):
        source, destination = Operator(cluster), Operator(standby)
        active = cluster.active_controller()
        nodes = sorted(cluster.brokers, key=lambda node: node.id == active)
        for new, name in ((KAVKA, "this kavka"), (released, LAST_RELEASE)):
            source.install(new)
            destination.install(new)
            steps = Steps(f"Upgrade from {LAST_RELEASE}")
            node_check = steps.take("Check each node")
            source.on_each_node(node_check)
            restart = steps.take("Roll the nodes")
            roll(cluster, clients, nodes, name, functools.partial(source.restart, restart, new))
            steps.take_without_commands("Roll each mirror's destination")
            destination.on_each_node(node_check)
            destination.restart(restart, new, standby[1])
            clients.begin_step(f"mirror and backup to {name}")
            mirror.follow(steps.take("Restart each mirror"), new)
            backup.follow(steps.take("Restart each backup"), new)
            status = steps.take("Check each cluster")
            source.expect_version(status, new)
            destination.expect_version(status, new)
            steps.expect_end()
            clients.wait_for_progress()
            nodes.reverse()
        report = clients.judge()
    for line in [f"from {LAST_RELEASE} and back: nothing is lost, doubled or reordered", *report]:
        print(f"REPORT\t{line}", flush=True)


if __name__ == "__main__":
    check("released", f"roll from {LAST_RELEASE} and back", there_and_back_by_the_changelog)
    finish()
