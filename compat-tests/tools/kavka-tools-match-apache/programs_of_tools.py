"""Runs a stock tool as Apache Kafka has it and as kavka has it."""

import base64
import dataclasses
import os
import select
import subprocess
from collections.abc import Sequence
from pathlib import Path

import jvm
import servers

TIMEOUT_SECONDS = 100
TOOLS = "org.apache.kafka.tools"
CLASSES = {
    "acls": f"{TOOLS}.AclCommand",
    "broker-api-versions": f"{TOOLS}.BrokerApiVersionsCommand",
    "client-metrics": f"{TOOLS}.ClientMetricsCommand",
    "cluster": f"{TOOLS}.ClusterTool",
    "configs": f"{TOOLS}.ConfigCommand",
    "console-consumer": f"{TOOLS}.consumer.ConsoleConsumer",
    "console-producer": f"{TOOLS}.ConsoleProducer",
    "console-share-consumer": f"{TOOLS}.consumer.ConsoleShareConsumer",
    "consumer-groups": f"{TOOLS}.consumer.group.ConsumerGroupCommand",
    "consumer-perf-test": f"{TOOLS}.ConsumerPerformance",
    "delegation-tokens": f"{TOOLS}.DelegationTokenCommand",
    "delete-records": f"{TOOLS}.DeleteRecordsCommand",
    "dump-log": f"{TOOLS}.DumpLogSegments",
    "features": f"{TOOLS}.FeatureCommand",
    "get-offsets": f"{TOOLS}.GetOffsetShell",
    "groups": f"{TOOLS}.GroupsCommand",
    "leader-election": f"{TOOLS}.LeaderElectionCommand",
    "log-dirs": f"{TOOLS}.LogDirsCommand",
    "metadata-quorum": f"{TOOLS}.MetadataQuorumCommand",
    "producer-perf-test": f"{TOOLS}.ProducerPerformance",
    "reassign-partitions": f"{TOOLS}.reassign.ReassignPartitionsCommand",
    "share-groups": f"{TOOLS}.consumer.group.ShareGroupCommand",
    "storage": "kafka.tools.StorageTool",
    "streams-application-reset": f"{TOOLS}.StreamsResetter",
    "streams-groups": f"{TOOLS}.streams.StreamsGroupCommand",
    "topics": f"{TOOLS}.TopicCommand",
    "transactions": f"{TOOLS}.TransactionsCommand",
}


@dataclasses.dataclass(frozen=True)
class Outcome:
    code: int
    stdout: bytes
    stderr: bytes

    @property
    def text(self) -> str:
        return self.stdout.decode()


def run(command: Sequence[str | Path], stdin: bytes) -> Outcome:
    done = subprocess.run(command, input=stdin, capture_output=True, timeout=TIMEOUT_SECONDS, check=False)
    return Outcome(done.returncode, done.stdout, done.stderr)


def java_command(words: Sequence[str]) -> list[str]:
    """The command that runs Apache Kafka's tool in a JVM of its own."""
    if words[0] == "run-class":
        return jvm.command(words[1], *words[2:], log_level="off")
    return jvm.command(CLASSES[words[0]], *words[1:], log_level="off")


def link_command(words: Sequence[str], folder: Path) -> list[str]:
    """The command that runs kavka's tool by the name of Apache Kafka's script."""
    link = folder / f"kafka-{words[0]}.sh"
    if not link.is_symlink():
        link.symlink_to(Path(servers.kavka_binary()).resolve())
    return [str(link), *words[1:]]


class SharedJvm:
    """A JVM takes longer to start than most tools take to run, so one runs them all."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[bytes] | None = None

    def run(self, words: Sequence[str], stdin: bytes) -> Outcome:
        if self._process is None:
            command = jvm.command(Path(__file__).with_name("ToolDriver.java"), log_level="off")
            environment = os.environ | {"LC_ALL": "C.UTF-8"}
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment
            )
        assert self._process.stdin and self._process.stdout
        words = words[1:] if words[0] == "run-class" else [CLASSES[words[0]], *words[1:]]
        fields = [stdin, *(word.encode() for word in words)]
        self._process.stdin.write(b" ".join(map(base64.b64encode, fields)) + b"\n")
        self._process.stdin.flush()
        has_answered = select.select([self._process.stdout], [], [], TIMEOUT_SECONDS)[0]
        answer = self._process.stdout.readline() if has_answered else b""
        if not answer:
            self.close()
            raise RuntimeError(f"the JVM hung or ended while it ran {words}")
        code, stdout, stderr = answer.rstrip(b"\n").split(b" ")
        return Outcome(int(code) % 256, base64.b64decode(stdout), base64.b64decode(stderr))

    def close(self) -> None:
        if self._process:
            self._process.kill()
            self._process.communicate()
        self._process = None
