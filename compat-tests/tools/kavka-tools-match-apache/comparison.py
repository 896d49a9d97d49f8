"""Runs a command line with Apache Kafka's tool and with kavka's on one cluster, and compares the two.

A line begins with the name of the tool and is split as a shell would. These words stand for flags:

    @B        --bootstrap-server of all brokers, as a super user
    @C        --bootstrap-controller
    @ADMIN    --bootstrap-server and --command-config of a super user who logs in with SASL
    @ALICE    the same for a user who may do only what ACLs allow
"""

import contextlib
import difflib
import json
import re
import shlex
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import programs_of_tools
from programs_of_tools import Outcome

import cluster
import servers
from cluster import Cluster, Kind, Node

Step = str | Callable[[], object]

MANUAL = servers.ROOT / "docs/appendix/tool-differences.md"
LOGIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"
PROPERTIES = {
    **cluster.TEST_PROPERTIES,
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
    "listener.name.sasl.plain.sasl.jaas.config": f'{LOGIN_MODULE} required user_admin="a" user_alice="a";',
    "listener.name.sasl.scram-sha-256.sasl.jaas.config": (
        "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    ),
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS;User:admin",
    "delegation.token.secret.key": "only for this test",
    "share.coordinator.state.topic.num.partitions": 3,
    "group.initial.rebalance.delay.ms": 0,
    "group.share.min.heartbeat.interval.ms": 100,
    "group.share.heartbeat.interval.ms": 100,
    "group.streams.topology.description.plugin.class": (
        "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin"
    ),
    # Leaders must not move between the two runs of a line.
    "auto.leader.rebalance.enable": "false",
}


@contextlib.contextmanager
def three_nodes(kind: Kind) -> Iterator[Cluster]:
    """Each node has both roles, and two log directories: `data` and `data-2` in its own directory."""
    nodes = [Node(node_id, kind, other_ports={"SASL": servers.free_ports(1)[0]}) for node_id in (1, 2, 3)]
    unstarted = Cluster(nodes, properties=PROPERTIES)
    for node in nodes:
        node.properties["log.dirs"] = f"{node.data},{node.data}-2"
    with unstarted as started:
        yield started


class Comparison:
    def __init__(self, nodes: Cluster, java: programs_of_tools.SharedJvm) -> None:
        self.cluster = nodes
        self.directory = nodes.directory / "tools"
        self.directory.mkdir(exist_ok=True)
        self.mismatches: list[str] = []
        # The lines whose stdout was compared byte for byte, those among them that fail, and the others.
        self.exact: set[str] = set()
        self.failing: set[str] = set()
        self.masked: set[str] = set()
        self.seconds: dict[str, float] = {}
        self._java = java

    def file(self, name: str, content: str | bytes) -> Path:
        path = self.directory / name
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return path

    def words(self, line: str) -> list[str]:
        return [word for typed in shlex.split(line) for word in self._expand(typed)]

    def java(self, line: str, stdin: bytes = b"", *, own_jvm: bool = False) -> Outcome:
        if own_jvm:
            return programs_of_tools.run(programs_of_tools.java_command(self.words(line)), stdin)
        return self._java.run(self.words(line), stdin)

    def link(self, line: str, stdin: bytes = b"") -> Outcome:
        """Runs kavka's tool as `kafka-NAME.sh`."""
        return programs_of_tools.run(programs_of_tools.link_command(self.words(line), self.directory), stdin)

    def kavka(self, line: str, stdin: bytes = b"") -> Outcome:
        """Runs kavka's tool as `kavka NAME`."""
        return programs_of_tools.run([servers.kavka_binary(), *self.words(line)], stdin)

    def json(self, line: str) -> Any:
        outcome = self.kavka(f"{line} --output json")
        assert outcome.code == 0, f"{line}: {outcome}"
        return json.loads(outcome.stdout)

    def prepare(self, *steps: Step, stdin: bytes = b"") -> None:
        """Calls functions, and runs lines with kavka's tools. Each must succeed."""
        for step in steps:
            if callable(step):
                step()
            else:
                outcome = self.link(step, stdin)
                assert outcome.code == 0, f"{step}: {outcome}"

    def same(
        self,
        line: str,
        *,
        code: int = 0,
        before: Sequence[Step] = (),
        then: str | Callable[[], object] | None = None,
        stdin: bytes = b"",
        mask: str | None = None,
        in_stderr: str | None = None,
        own_jvm: bool = False,
    ) -> None:
        """Both tools must exit with `code` and print the same bytes to stdout.

        `before` runs before each of the two, and brings the cluster to the same state. `then` runs after
        each, and shows what the line has changed. `mask` is a pattern for what no two runs share, such as a
        time. Both must print `in_stderr` to stderr.
        """
        began = time.monotonic()
        java, ours = self._run_both(line, before, then, stdin, own_jvm)
        self.seconds[line] = time.monotonic() - began
        (self.masked if mask else self.exact).add(line)
        if code != 0 and not mask:
            self.failing.add(line)
        shown = [_shown(outcome, effect, mask) for outcome, effect in (java, ours)]
        faults = list(difflib.unified_diff(shown[0], shown[1], "Apache Kafka", "kavka", lineterm="", n=1))[
            :40
        ]
        if java[0].code != code:
            faults.append(f"Apache Kafka's tool exits with {java[0].code}, but the test expects {code}")
        if in_stderr and not all(in_stderr.encode() in outcome.stderr for outcome, _ in (java, ours)):
            faults.append(f"stderr lacks {in_stderr!r}")
        if faults:
            stderr = [
                f"stderr of Apache Kafka: {java[0].stderr[:500]!r}",
                f"of kavka: {ours[0].stderr[:500]!r}",
            ]
            self.mismatches.append("\n".join([f"$ {line}", *faults, *stderr]))

    def differs(
        self, line: str, documented: str, *, before: Sequence[Step] = (), stdin: bytes = b""
    ) -> tuple[Outcome, Outcome]:
        """The two tools must differ, and the manual must hold `documented`. Returns Kafka's run first."""
        (java, _), (ours, _) = self._run_both(line, before, None, stdin, own_jvm=False)
        if (java.code, java.stdout) == (ours.code, ours.stdout):
            self.mismatches.append(f"$ {line}\nthe two tools no longer differ")
        if documented not in " ".join(MANUAL.read_text().split()):
            self.mismatches.append(f"$ {line}\n{MANUAL.name} does not say {documented!r}")
        return java, ours

    def _run_both(
        self,
        line: str,
        before: Sequence[Step],
        then: str | Callable[[], object] | None,
        stdin: bytes,
        own_jvm: bool,
    ) -> list[tuple[Outcome, object]]:
        runs: list[tuple[Outcome, object]] = []
        for is_java in (True, False):
            self.prepare(*before)
            outcome = self.java(line, stdin, own_jvm=own_jvm) if is_java else self.link(line, stdin)
            if is_java and (before or then):
                # kavka's tools wait for this by themselves.
                self.cluster.wait_for_metadata()
            runs.append((outcome, self.link(then).stdout if isinstance(then, str) else then and then()))
        return runs

    def _expand(self, word: str) -> list[str]:
        if word == "@B":
            return ["--bootstrap-server", self.cluster.bootstrap]
        if word == "@C":
            return [
                "--bootstrap-controller",
                ",".join(it.controller_address for it in self.cluster.controllers),
            ]
        if word not in ("@ADMIN", "@ALICE"):
            return [word]
        user = word[1:].lower()
        login = f'sasl.jaas.config={LOGIN_MODULE} required username="{user}" password="a";'
        path = self.file(
            f"{user}.properties", f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n{login}\n"
        )
        addresses = ",".join(f"{it.host}:{it.other_ports['SASL']}" for it in self.cluster.brokers)
        return ["--bootstrap-server", addresses, "--command-config", str(path)]


def _shown(outcome: Outcome, effect: object, mask: str | None) -> list[str]:
    """One line of text for each line of bytes, such that different bytes give different text."""

    def lines(printed: bytes) -> list[str]:
        printed = re.sub(mask.encode(), b"#", printed) if mask else printed
        return [repr(line)[2:-1] for line in printed.split(b"\n")]

    afterwards = lines(effect if isinstance(effect, bytes) else repr(effect).encode())
    return [f"exit code {outcome.code}", *lines(outcome.stdout), "afterwards:", *afterwards]
