"""Reads the commands of docs/guides/takeover.md and runs them in a shell, as an operator would."""

import os
import re
import shlex
import subprocess
import tempfile
from collections.abc import Iterable

import jvm
import servers
from cluster import Cluster, Node, wait_for

PAGE = servers.ROOT / "docs/guides/takeover.md"


def _commands_by_heading() -> dict[str, list[str]]:
    sections = PAGE.read_text().replace("\\\n", "").split("\n## ")
    return {
        section.splitlines()[0]: "".join(re.findall(r"```sh\n(.*?)```", section, re.DOTALL)).splitlines()
        for section in sections
    }


COMMANDS = _commands_by_heading()
never_run = {command for commands in COMMANDS.values() for command in commands}


class Shell:
    """A shell on a node's machine. Maven has only Apache Kafka's jars, so its scripts are written here."""

    def __init__(self, cluster: Cluster, node: Node) -> None:
        self.node = node
        self.flags = ["--command-config", str(cluster.admin_config)] if cluster.admin_config else []
        version = node.kind.apache_version or servers.APACHE_VERSION
        programs = {
            "kavka": [str(servers.kavka_binary())],
            "kafka-server-start.sh": jvm.command("kafka.Kafka", version=version, log_level="info"),
            "kafka-jmx.sh": jvm.command("org.apache.kafka.tools.JmxTool", version=version),
        }
        folder = node.directory / "bin"
        folder.mkdir()
        for name, command in programs.items():
            (folder / name).write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
            (folder / name).chmod(0o755)
        self.variables = {
            **os.environ,
            "PATH": f"{folder}:{os.environ['PATH']}",
            "CONFIG": str(node.config_path),
            "BROKERS": cluster.bootstrap,
        }

    def follow(self, heading: str, exit_code: int = 0) -> str:
        return "".join(self.run(command, exit_code) for command in COMMANDS[heading])

    def expect_findings(self, exit_code: int, findings: Iterable[str]) -> None:
        printed = self.follow("Check every node", exit_code)
        print(printed)
        for finding in findings:
            assert finding in printed, f"kavka check does not say {finding!r}"

    def run(self, command: str, exit_code: int = 0) -> str:
        """Returns what the command printed. A command in the background becomes the node's process."""
        never_run.discard(command)
        if command.endswith("&"):
            with self.node.log_path.open("ab") as log:
                self.node.process = self._spawn(f"exec {command.removesuffix('&')}", log.fileno())
            return ""
        with tempfile.TemporaryFile("w+") as output:
            process = self._spawn(command, output.fileno())

            def has_ended() -> bool:
                # Polling reaps the node. Until then `kill -0` would still find it.
                if self.node.process and self.node.process.poll() is not None:
                    assert "$PID" in command, f"node {self.node.id} exited during `{command}`"
                return process.poll() is not None

            try:
                wait_for(f"`{command}` on node {self.node.id}", has_ended)
            finally:
                process.kill()
            output.seek(0)
            printed = output.read()
        assert process.returncode == exit_code, f"`{command}` on node {self.node.id} printed:\n{printed}"
        return printed

    def _spawn(self, command: str, output: int) -> subprocess.Popen[bytes]:
        variables = self.variables | {"FLAGS": " ".join(self.flags)}
        variables["PID"] = str(self.node.pid) if self.node.process else ""
        return subprocess.Popen(
            ["bash", "-c", command], cwd=self.node.directory, env=variables, stdout=output, stderr=output
        )
