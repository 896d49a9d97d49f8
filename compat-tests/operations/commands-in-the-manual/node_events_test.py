"""Follows docs/guides/node-events.md in one shell, and checks that no record and no replica is lost.

The restart waits for the controller's next check of the leaders, so only KAVKA_LONG=1 includes that step.
"""

import json
import os
import select
import subprocess
import tempfile
from pathlib import Path

from guide_reader import Reader

import results
from cluster import PATIENCE_SECONDS, wait_for

RESTART_STEP = 3


class ShellReader(Reader):
    """Keeps its shell, so that later steps have the variables, functions and jobs of earlier ones."""

    def __init__(self, home: Path) -> None:
        super().__init__(home)
        self.shell = subprocess.Popen(
            ["bash"], cwd=home, env=self.environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
        )

    def execute(self, commands: str, stdin: str) -> subprocess.CompletedProcess[str]:
        assert self.shell.stdin and self.shell.stdout
        (self.home / "typed").write_text(commands)
        (self.home / "stdin").write_text(stdin)
        self.shell.stdin.write(
            b"code=0; set -o pipefail; trap 'code=$?' ERR; . ./typed <stdin >stdout 2>stderr; echo $code\n"
        )
        has_ended = select.select([self.shell.stdout], [], [], PATIENCE_SECONDS)[0]
        stdout, stderr = ((self.home / name).read_text() for name in ("stdout", "stderr"))
        assert has_ended, f"{commands} has not ended, and printed:\n{stderr}{stdout}"
        return subprocess.CompletedProcess(commands, int(self.shell.stdout.readline()), stdout, stderr)


def wait_until_orders_are_on(reader: Reader, brokers: set[int]) -> None:
    def is_there() -> bool:
        (topic,) = json.loads(reader.run("kavka topics --describe --topic orders --output json"))["topics"]
        partitions = topic["partitions"]
        is_whole = all(len(it["replicas"]) == len(it["isr"]) == 3 for it in partitions)
        return is_whole and {broker for it in partitions for broker in it["replicas"]} == brokers

    wait_for(f"all replicas to be in sync on {brokers}", is_there, pause_max=1)


def node_events(reader: Reader) -> None:
    reader.open("node-events.md")
    reader.follow(1, 2)
    if os.environ.get("KAVKA_LONG") == "1":
        reader.follow(RESTART_STEP)
    reader.follow(4, 5)
    wait_until_orders_are_on(reader, {1, 2, 3})
    reader.follow(6, 7)
    wait_until_orders_are_on(reader, {1, 2, 3, 5})
    reader.follow(8, 9)
    wait_until_orders_are_on(reader, {1, 2, 5})
    read = "kavka console-consumer --topic orders --from-beginning --exit-at-end"
    reader.run(f"{read} | sort -n | diff - <(seq 1000)")
    reader.follow(10)
    results.expect(set(reader.steps_left) - {RESTART_STEP}, set(), "the steps that were not followed")


def main() -> None:
    assert os.getpid() == 1, "`run` must give this test its namespaces"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory() as home:
        reader = ShellReader(Path(home))
        results.check("the guides", "node events", lambda: node_events(reader))
        reader.execute("kill -9 $(jobs -p); wait", "")
    results.finish()


if __name__ == "__main__":
    main()
