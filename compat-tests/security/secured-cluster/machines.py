"""The administrator's terminal and the hosts of docs/guides/secured-cluster.md."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import servers
from cluster import PATIENCE_SECONDS, Node, wait_for
from network import Network


class Machines:
    def __init__(self, home: Path, count: int) -> None:
        self.home = home
        self.nodes = {n: Node(n) for n in range(1, count + 1)}
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        # All that the commands have printed.
        self.printed = ""
        self._network = Network(list(self.nodes.values()))
        names = "".join(f"{node.host} host{n}\n" for n, node in self.nodes.items())
        (home / "hosts").write_text(f"127.0.0.1 localhost {os.uname().nodename}\n{names}")
        subprocess.run(["mount", "--bind", home / "hosts", "/etc/hosts"], check=True)
        (home / "bin").mkdir()
        (home / "bin" / "kavka").symlink_to(Path(servers.kavka_binary()).resolve())
        self.environment = {"PATH": f"{home}/bin:{os.environ['PATH']}", "HOME": str(home)}

    def close(self) -> None:
        for n in list(self.running):
            self.kill(n)
        self._network.close()
        subprocess.run(["umount", "/etc/hosts"], check=True)

    def type(self, commands: str) -> str:
        """A failure is an OSError, so that `wait_for` tries again."""
        done = subprocess.run(
            ["bash", "-eo", "pipefail", "-c", commands],
            cwd=self.home,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=PATIENCE_SECONDS,
            check=False,
        )
        self.printed += done.stdout + done.stderr
        if done.returncode != 0:
            raise ChildProcessError(f"{commands}: {done.stdout}{done.stderr}")
        return done.stdout

    def follow_guide(self, words: str) -> str:
        """Types the one block of the guide that has these words."""
        page = (servers.ROOT / "docs/guides/secured-cluster.md").read_text()
        (block,) = (each for each in re.findall("```sh\n(.*?)```", page, re.DOTALL) if words in each)
        return self.type(block.replace("/var/lib/kavka", f"{self.home}/disks"))

    def folder(self, n: int) -> Path:
        return self.home / f"host{n}"

    def copy(self, source: str, n: int) -> None:
        shutil.copytree(self.home / "prod" / source, self.folder(n), dirs_exist_ok=True)

    def install(self, n: int, source: str = "") -> None:
        self.copy(source or f"node-{n}", n)
        self.type(f"host{n}/format")
        self.start(n)

    def start(self, n: int, *command: str) -> None:
        with (self.home / f"host{n}.log").open("ab") as log:
            self.running[n] = subprocess.Popen(
                [*self.nodes[n].wrapper, *(command or ["./start"])],
                cwd=self.folder(n),
                env=self.environment,
                stdout=log,
                stderr=log,
            )

    def kill(self, n: int) -> None:
        process = self.running.pop(n)
        process.kill()
        process.wait()

    def logs(self) -> list[str]:
        return [path.read_text() for path in sorted(self.home.glob("host*.log"))]

    def wait_until_ready(self, *brokers: int) -> None:
        health = "kavka health --ready --command-config prod/admin/java.properties --bootstrap-server"
        commands = "".join(f"{health} host{n}:9092\n" for n in brokers) + "echo ready"
        wait_for(f"the brokers {brokers}", lambda: self.type(commands), pause_max=1)

    def voters(self) -> dict[int, str]:
        """The directory id of each voter."""
        described = self.type("kavka metadata-quorum describe --status")
        voters = json.loads(re.findall(r"CurrentVoters: +(.*)", described)[0])
        return {voter["id"]: voter["directoryId"] for voter in voters}
