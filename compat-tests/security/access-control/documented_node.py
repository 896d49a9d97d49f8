"""Runs the commands of docs/reference/security/README.md. Only their ports are changed."""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import tempfile
from pathlib import Path

import jvm
import servers
from cluster import KAVKA, PATIENCE_SECONDS
from results import check
from transcript import KIND

PAGE = servers.ROOT / "docs/reference/security/README.md"
SCRIPTS = {
    "kafka-acls.sh": "org.apache.kafka.tools.AclCommand",
    "kafka-console-consumer.sh": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "kafka-console-producer.sh": "org.apache.kafka.tools.ConsoleProducer",
    "kafka-server-start.sh": "kafka.Kafka",
    "kafka-storage.sh": "kafka.tools.StorageTool",
}


def shell_functions() -> str:
    """With Apache Kafka, its storage tool and its server stand in for the command `kavka`."""
    bodies = {script: f'{shlex.join(jvm.command(main_class))} "$@"' for script, main_class in SCRIPTS.items()}
    if KIND == KAVKA:
        bodies["kavka"] = f'{shlex.quote(str(servers.kavka_binary()))} "$@"'
    else:
        bodies["kavka"] = 'if [ -f "$1" ]; then kafka-server-start.sh "$1"; else kafka-storage.sh "$@"; fi'
    return "".join(f"{name}() {{ {body}; }}\n" for name, body in bodies.items())


def run_script(script: str) -> str:
    """Returns what the script and the node printed."""
    with tempfile.TemporaryDirectory() as directory, Path(directory, "shell.log").open("w") as log:
        shell = subprocess.Popen(
            ["bash", "-ec", script], cwd=directory, stdout=log, stderr=log, process_group=0
        )
        try:
            shell.wait(2 * PATIENCE_SECONDS)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
        return "".join(path.read_text() for path in Path(directory).glob("*.log"))


def follow_the_page() -> None:
    node, clients = re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)
    assert len(node.splitlines()) <= 20, "the node takes more than twenty lines"
    ports = dict(zip(("9092", "9093"), servers.free_ports(2), strict=True))
    script = re.sub("909[23]", lambda port: str(ports[str(port[0])]), f"{node}{clients}")
    printed = run_script(shell_functions() + script)
    assert re.search(r"(?ms)^hello$.*Not authorized to access topics: \[payments]", printed), printed


def main() -> None:
    check("security", "the node of docs/reference/security/README.md", follow_the_page)
