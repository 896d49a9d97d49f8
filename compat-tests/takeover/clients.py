"""The load during a takeover: the history checker's librdkafka clients and the Java clients of Load.java."""

import json
import os
import subprocess
import time
from collections.abc import Sequence

import jvm
import servers
from cluster import PATIENCE_SECONDS, Cluster, wait_for

JAVA_LOAD = servers.ROOT / "compat-tests" / "mixed-cluster" / "Load.java"


class Clients:
    def __init__(self, cluster: Cluster, group_protocols: Sequence[str]) -> None:
        self._kills: dict[str, int] = {}
        self._output = cluster.directory / "history.log"
        java = jvm.command(JAVA_LOAD, cluster.bootstrap, 3, *group_protocols)
        self._java = subprocess.Popen(java, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        history = [os.environ["KAVKA_HISTORY_BIN"], "run", "--bootstrap", cluster.bootstrap]
        history += ["--until-stdin-closes", "--slowdown", "10"]
        with self._output.open("w") as log:
            self._history = subprocess.Popen(
                history, stdin=subprocess.PIPE, stdout=log, stderr=log, text=True
            )

    def wait_for_progress(self) -> None:
        def has_begun() -> bool:
            assert self._history.poll() is None, self._output.read_text()
            return "the load begins" in self._output.read_text()

        wait_for("the history checker's clients", has_begun)
        self._tell_java("progress")

    def begin_step(self, name: str, kills: int = 0) -> None:
        print(time.strftime("%T"), name, flush=True)
        self._kills[name] = kills
        print(name, file=self._history.stdin, flush=True)

    def judge(self) -> list[str]:
        """Stops the clients, checks what they saw, and returns the lines of a table of the steps."""
        assert self._history.stdin
        self._history.stdin.close()
        self._tell_java("verify")
        assert self._history.wait(2 * PATIENCE_SECONDS) == 0, self._output.read_text()[-5000:]
        (summary,) = (json.loads(line) for line in self._output.read_text().splitlines() if line[:1] == "{")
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
        for process in (self._java, self._history):
            process.kill()
            process.wait()

    def _tell_java(self, command: str) -> None:
        assert self._java.stdout
        print(command, file=self._java.stdin, flush=True)
        assert self._java.stdout.readline() == "ok\n", f"the Java clients failed at `{command}`"
