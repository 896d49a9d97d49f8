"""Kills leaders and the coordinator under load, while a group mixes kavka's console consumers with Java's.

    consumer_faults_test.py [--on kavka|apache|VERSION] [classic] [consumer]

Every record must be printed by some member. Before the first fault, none may be printed twice.
"""

import argparse
import collections
import contextlib
import functools
import itertools
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import programs_of_tools
import reading

import cluster
import results
import servers
import wire
from cluster import Cluster

TOPIC = "faults"
PARTITIONS = 6
PROPERTIES = {"broker.session.timeout.ms": 3000, "broker.heartbeat.interval.ms": 500}


class Load(threading.Thread):
    """Writes numbers to all partitions until it is stopped. A retry may store a number twice."""

    def __init__(self, nodes: Cluster) -> None:
        super().__init__(daemon=True)
        self.nodes = nodes
        self.acknowledged = 0
        self.stopping = threading.Event()

    def run(self) -> None:
        for partition in itertools.cycle(range(PARTITIONS)):
            if self.stopping.wait(0.01):
                return
            values = [str(self.acknowledged + step) for step in range(10)]
            # A partition without a leader names the node -1.
            with contextlib.suppress(KeyError):
                reading.produce(self.nodes, TOPIC, wire.batch(values), partition)
                self.acknowledged += len(values)


class Group:
    def __init__(self, nodes: Cluster, protocol: str, stack: contextlib.ExitStack) -> None:
        self.nodes, self.protocol, self.stack = nodes, protocol, stack
        self.members: list[subprocess.Popen[bytes]] = []
        self.outputs: list[Path] = []

    def add(self, is_java: bool) -> None:
        properties = [f"group.protocol={self.protocol}", "auto.commit.interval.ms=500"]
        properties += ["heartbeat.interval.ms=200"] if self.protocol == "classic" else []
        words = ["console-consumer", "--bootstrap-server", self.nodes.bootstrap, "--topic", TOPIC]
        words += ["--group", self.protocol, "--from-beginning"]
        words += [f"--command-property={each}" for each in properties]
        command = programs_of_tools.java_command(words) if is_java else [servers.kavka_binary(), *words]
        self.outputs.append(self.nodes.directory / f"{self.protocol}-{len(self.outputs)}.txt")
        with self.outputs[-1].open("wb") as output:
            self.members.append(self.stack.enter_context(subprocess.Popen(command, stdout=output)))
        self.stack.callback(self.members[-1].kill)

    def printed(self) -> collections.Counter[int]:
        lines = (line for path in self.outputs for line in path.read_bytes().split(b"\n")[:-1])
        return collections.Counter(map(int, lines))

    def wait_until_all_read(self) -> None:
        """Each running member must have partitions."""
        running = [
            path for path, member in zip(self.outputs, self.members, strict=True) if member.returncode is None
        ]
        sizes = {path: path.stat().st_size for path in running}
        cluster.wait_for(
            f"each member of {self.protocol} to read",
            lambda: all(path.stat().st_size > size for path, size in sizes.items()),
        )

    def wait_for(self, count: int) -> None:
        cluster.wait_for(
            f"{self.protocol} to print {count} records", lambda: set(range(count)) <= set(self.printed())
        )

    def coordinator(self) -> int:
        answer = reading.ask_coordinator(self.nodes, self.protocol, "OffsetFetch", 7, groupId=self.protocol)
        return int(answer["coordinator"])

    def stop(self, index: int) -> None:
        self.members[index].terminate()
        assert self.members[index].wait(cluster.PATIENCE_SECONDS) == 143


@contextlib.contextmanager
def under_load(nodes: Cluster) -> Iterator[Load]:
    load = Load(nodes)
    load.start()
    try:
        yield load
    finally:
        load.stopping.set()
        load.join()


def miss_nothing(kind: cluster.Kind, protocols: list[str]) -> None:
    with cluster.uniform_cluster(kind, 3, PROPERTIES) as nodes, contextlib.ExitStack() as stack:
        nodes.create_topic(TOPIC, PARTITIONS)
        groups = [Group(nodes, protocol, stack) for protocol in protocols]
        with under_load(nodes) as load:
            # Our member leads the classic group at first. After it has left, Java's does.
            for is_java in (False, True, False, False):
                for group in groups:
                    group.add(is_java)
                for group in groups:
                    group.wait_until_all_read()
            for group in groups:
                group.stop(0)
                # These records reach all partitions, so the rebalance is over and stored. Otherwise, the next
                # coordinator would wait for the member that has left until its session ends.
                group.wait_for(load.acknowledged + 20 * PARTITIONS)
                assert max(group.printed().values()) == 1, f"a rebalance of {group.protocol} repeated records"
            for target in groups:
                victim = target.coordinator()
                nodes.kill(victim)
                wanted = load.acknowledged + 300
                for group in groups:
                    group.wait_for(wanted)
                nodes.start(victim)
                for topic in (TOPIC, "__consumer_offsets"):
                    nodes.wait_for_full_isr(topic)
            for group in groups:
                group.wait_until_all_read()
        for group in groups:
            group.wait_for(load.acknowledged)
            for index in (1, 2, 3):
                group.stop(index)
            assert sum(reading.committed(nodes, group.protocol).values()) >= load.acknowledged
            repeated = group.printed().total() - load.acknowledged
            print(f"{group.protocol}: {load.acknowledged} records, and {repeated} repeated")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--on", default="kavka")
    parser.add_argument("protocols", nargs="*", default=["classic", "consumer"])
    options = parser.parse_args()
    kind = cluster.KINDS.get(options.on) or cluster.apache(options.on)
    test = functools.partial(miss_nothing, kind, options.protocols)
    results.check(f"kavka's tools on {kind}", "consumers miss nothing when nodes die", test)
    results.finish()


if __name__ == "__main__":
    main()
