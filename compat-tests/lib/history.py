"""Runs the clients and the judge of tests/history against a cluster."""

import functools
import json
import os
import subprocess
from pathlib import Path

import servers
from cluster import PATIENCE_SECONDS, Cluster, Struct, wait_for


@functools.cache
def history_binary() -> Path:
    """$KAVKA_HISTORY_BIN, or else a build of this tree."""
    if given := os.environ.get("KAVKA_HISTORY_BIN"):
        return Path(given)
    build = "cargo build --quiet -p kavka-history --features live --example kavka-history"
    subprocess.run(build.split(), cwd=servers.ROOT, check=True)
    return servers.ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/examples/kavka-history"


class History:
    def __init__(self, cluster: Cluster) -> None:
        self._output = cluster.directory / "history.log"
        command = [str(history_binary()), "run", "--bootstrap", cluster.plaintext_bootstrap]
        command += ["--until-stdin-closes", "--slowdown", "10"]
        # With more requests in flight, librdkafka itself doubles records when leaders move, even between two
        # Apache Kafka brokers (librdkafka issue 4953). The Java producers keep five in flight.
        command += ["--in-flight", "1"]
        with self._output.open("w") as log:
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=log, stderr=log, text=True
            )

    def wait_for_load(self) -> None:
        def has_begun() -> bool:
            assert self._process.poll() is None, self._output.read_text()
            return "the load begins" in self._output.read_text()

        wait_for("the history checker's clients", has_begun)

    def begin_step(self, name: str) -> None:
        print(name, file=self._process.stdin, flush=True)

    def judge(self) -> Struct:
        """Stops the clients, checks what they saw, and returns the checker's summary."""
        assert self._process.stdin
        self._process.stdin.close()
        assert self._process.wait(2 * PATIENCE_SECONDS) == 0, self._output.read_text()[-5000:]
        (summary,) = (json.loads(line) for line in self._output.read_text().splitlines() if line[:1] == "{")
        return dict(summary)

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
