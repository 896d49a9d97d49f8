"""The load during a takeover: the history checker's librdkafka clients and the Java clients of Load.java."""

import contextlib
import subprocess
import time
from collections.abc import Callable, Sequence

import jvm
import servers
from cluster import APACHE, Cluster
from history import History

JAVA_LOAD = servers.ROOT / "compat-tests/with-apache-kafka/mixed-cluster/Load.java"


class Clients:
    def __init__(self, cluster: Cluster, group_protocols: Sequence[str]) -> None:
        self._kills: dict[str, int] = {}
        self.further_waits: list[Callable[[], None]] = []
        self._history = History(cluster)
        flags = [*cluster.client_jvm_flags, f"-Dolder.kafka={cluster[1].kind != APACHE}"]
        java = jvm.command(JAVA_LOAD, cluster.bootstrap, 3, *group_protocols, flags=flags)
        self._java_log = cluster.directory / "java-clients.log"
        with self._java_log.open("w") as log:
            self._java = subprocess.Popen(
                java, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )

    def wait_for_progress(self) -> None:
        self._history.wait_for_load()
        self._tell_java("progress")
        for wait in self.further_waits:
            wait()

    def begin_step(self, name: str, kills: int = 0) -> None:
        print(time.strftime("%T"), name, flush=True)
        self._kills[name] = kills
        self._history.begin_step(name)

    def judge(self) -> list[str]:
        """Stops the clients, checks what they saw, and returns the lines of a table of the steps."""
        summary = self._history.judge()
        self._tell_java("verify")
        self._kills["total"] = sum(self._kills.values())
        row = "{:<46}{:>8}{:>9}{:>7}{:>21}{:>23}".format
        lines = [row("step", "seconds", "records", "kills", "longest silence, ms", "of one partition, ms")]
        for step in [*summary["steps"], summary["total"] | {"name": "total"}]:
            if (name := step["name"]) in self._kills:
                waits = step["longest_silence_ms"], step["longest_partition_wait_ms"]
                lines.append(
                    row(name, step["duration_ms"] // 1000, step["records"], self._kills[name], *waits)
                )
        return lines

    def close(self) -> None:
        self._history.close()
        self._java.kill()
        self._java.wait()

    def _tell_java(self, command: str) -> None:
        assert self._java.stdout
        with contextlib.suppress(BrokenPipeError):
            print(command, file=self._java.stdin, flush=True)
        is_ok = self._java.stdout.readline() == "ok\n"
        assert is_ok, f"the Java clients failed at `{command}`: {self._java_log.read_text()}"
