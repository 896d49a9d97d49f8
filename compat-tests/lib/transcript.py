"""Compares what a cluster answers with what Apache Kafka answered, which is kept in the family's expected/.

COMPAT_RECORD=1 with `--against apache` records the files. Without it, that run checks that they still hold.
"""

import difflib
import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import jvm
from cluster import APACHE, KINDS, Cluster
from results import check

KIND = KINDS[os.environ.get("COMPAT_AGAINST", "kavka")]
RECORD = os.environ.get("COMPAT_RECORD") == "1" and KIND == APACHE
FAMILY = Path(sys.argv[0]).resolve().parent
EXPECTED = FAMILY / "expected"

MAIN_CLASSES = {
    "acls": "AclCommand",
    "broker-api-versions": "BrokerApiVersionsCommand",
    "cluster": "ClusterTool",
    "configs": "ConfigCommand",
    "console-share-consumer": "consumer.ConsoleShareConsumer",
    "delegation-tokens": "DelegationTokenCommand",
    "features": "FeatureCommand",
    "get-offsets": "GetOffsetShell",
    "leader-election": "LeaderElectionCommand",
    "log-dirs": "LogDirsCommand",
    "metadata-quorum": "MetadataQuorumCommand",
    "reassign-partitions": "reassign.ReassignPartitionsCommand",
    "streams-groups": "streams.StreamsGroupCommand",
    "share-groups": "consumer.group.ShareGroupCommand",
    "topics": "TopicCommand",
}

Lines = Iterator[str]


def masked(cluster: Cluster, text: str) -> str:
    """Replaces what differs from run to run: paths, ports, random ids, stack traces and column widths."""
    text = text.replace(str(cluster.directory), "<directory>")
    for node in cluster.nodes.values():
        text = re.sub(rf"\b{node.port}\b", f"<port {node.id}>", text)
        text = re.sub(rf"\b{node.controller_port}\b", f"<controller port {node.id}>", text)
        for listener, port in node.other_ports.items():
            text = re.sub(rf"\b{port}\b", f"<{listener} port {node.id}>", text)
    text = re.sub(r"(?m)^\t+(at |\.\.\. ).*\n", "", text)
    # The ids that tests choose have a run of zero bytes.
    text = re.sub(
        r"(?<![\w.-])[\w-]{21}[AQgw](?![\w-])",
        lambda found: found[0] if re.search(r"AAAAAAAA|^[a-z-]+$", found[0]) else "<uuid>",
        text,
    )
    return "".join(" ".join(line.split()) + "\n" for line in text.splitlines() if line.strip())


def compare(cluster: Cluster, name: str, lines: Iterable[str]) -> None:
    """Reports one result: whether the lines equal expected/<name>.txt."""

    def test() -> None:
        path = EXPECTED / f"{name}.txt"
        text = ""
        try:
            for line in lines:
                text += masked(cluster, line)
            cluster.check_running()
        except Exception:
            print(text + cluster.log_tail())
            raise
        if RECORD:
            EXPECTED.mkdir(exist_ok=True)
            path.write_text(text)
        expected = path.read_text().splitlines()
        differences = list(difflib.unified_diff(expected, text.splitlines(), "Apache Kafka", "here", n=1))
        if differences:
            print(*differences, sep="\n")
            changed = [line for line in differences[2:] if line[0] in "+-"]
            raise AssertionError(f"the output differs from {path.name}: {changed[:4]}")

    check(FAMILY.name.replace("-", " "), name, test)


def sorted_lines(text: str) -> str:
    return "\n".join(sorted(text.splitlines()))


class Shell(jvm.Tools):
    """Runs tools by the names of their scripts: `topics --list` stands for `kafka-topics.sh --list`."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self._cluster = cluster

    def __call__(self, command: str, normalize: Callable[[str], str] = str) -> str:
        """The command and its output. Without a bootstrap option, it goes to the first live broker."""
        name, *arguments = command.split()
        if "--bootstrap-" not in command:
            bootstrap = ["--bootstrap-server", self._cluster.live_brokers()[0].address]
            arguments = arguments + bootstrap if name == "cluster" else bootstrap + arguments
        self._cluster.wait_for_metadata()
        code, printed = self.run(f"org.apache.kafka.tools.{MAIN_CLASSES[name]}", *arguments)
        output = f"{printed}\nexit code {code}" if code else normalize(printed)
        return f"$ {command}\n{output}"
