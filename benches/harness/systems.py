"""The systems under test: Apache Kafka, kavka, the bare program (the limit) and the installed peers.

Every round gets fresh directories. A node is formatted once, and its directory is copied for each round.
"""

import functools
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import servers
from harness import peers

ROOT = servers.ROOT
TICKS = os.sysconf("SC_CLK_TCK")
PAGE = os.sysconf("SC_PAGE_SIZE")

# kafka-server-start.sh and kafka-run-class.sh of 4.4 (heap, JVM performance options).
KAFKA_JVM_FLAGS = (
    "-Xms1G",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
)

# The line of JSON that a load generator prints.
Report = dict[str, Any]


def note(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def target_directory() -> Path:
    return Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))


def build_load() -> Path:
    if given := os.environ.get("KAVKA_LOAD_BIN"):
        return Path(given).resolve()
    subprocess.run(
        ["cargo", "build", "--profile", "production", "--quiet", "-p", "kavka-load", "--examples"],
        cwd=ROOT,
        check=True,
        stdout=sys.stderr,
    )
    return target_directory() / "production" / "examples" / "kavka-load"


@functools.cache
def build_franz_go(folder: str = "") -> Path:
    source = ROOT / "benches" / "franz-go" / folder
    binary = servers.CACHE.resolve() / f"{source.name}-bench"
    subprocess.run(["go", "build", "-buildvcs=false", "-o", binary, "."], cwd=source, check=True)
    return binary


def generator_command(program: Sequence[object], options: Mapping[str, object]) -> list[str]:
    return [*map(str, program), *(f"--{name.replace('_', '-')}={value}" for name, value in options.items())]


def run_generator(command: list[str], broker_pids: Sequence[int]) -> Report:
    """Returns the generator's report, with the CPU that the brokers used meanwhile."""
    before = sum(map(stat_cpu_seconds, broker_pids))
    done = subprocess.run(command, capture_output=True, text=True, env=os.environ | {"RUST_BACKTRACE": "0"})
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(command[1:])}: {done.stderr.strip()}")
    report: Report = json.loads(done.stdout.splitlines()[-1])
    return report | {"broker_cpu_seconds": sum(map(stat_cpu_seconds, broker_pids)) - before}


def stat_cpu_seconds(pid: int | str) -> float:
    """The user and system time of a process, or of the thread `PID/task/TID`."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


def memory_bytes(pid: int) -> tuple[int, int]:
    """(resident, proportional) bytes of a process."""
    resident = int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * PAGE
    proportional = resident
    for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
        if line.startswith("Pss:"):
            proportional = int(line.split()[1]) * 1024
    return resident, proportional


def wait_until_it_listens(port: int, process: subprocess.Popen[bytes], log: Callable[[], str] = str) -> None:
    deadline = time.monotonic() + 20
    while True:
        try:
            socket.create_connection(("127.0.0.1", port), timeout=1).close()
            return
        except OSError:
            if time.monotonic() > deadline or process.poll() is not None:
                raise RuntimeError(f"{process.args!r} did not listen\n{log()}") from None
            time.sleep(0.05)


class System:
    """One system; `fresh()` gives it an empty, formatted directory, `start()` a process."""

    def __init__(self, kind: str, directory: Path, load: Path, properties: Sequence[str] = ()) -> None:
        self.kind = kind
        self.load_binary = load
        self.directory = directory / kind
        self.template = directory / f"{kind}-formatted"
        self.properties = properties
        self.process: subprocess.Popen[bytes] | None = None
        self.topics = 0
        self.cleared = 0
        shutil.rmtree(self.directory, ignore_errors=True)
        if kind == "bare" or kind in peers.PEERS:
            self.server = None
            self.directory.mkdir(parents=True)
            self.port = servers.free_ports(1)[0]
        else:
            self.server = servers.Server(
                kind, self.directory, extra_properties="".join(f"{line}\n" for line in properties)
            )
            self.port = self.server.port
            self.server.format()
            shutil.copytree(self.directory, self.template)
        self.address = f"127.0.0.1:{self.port}"

    @property
    def pid(self) -> int:
        assert self.process, f"{self.kind} is not running"
        return self.process.pid

    @property
    def config_path(self) -> Path:
        return self.directory / "server.properties"

    @property
    def log_path(self) -> Path:
        return self.directory / "server.log"

    def fresh(self, formatted: bool = True) -> None:
        self.stop()
        self.clear()
        if self.template.exists():
            shutil.copytree(self.template, self.directory)
            if not formatted:
                shutil.rmtree(self.directory / "data", ignore_errors=True)
        else:
            self.directory.mkdir(parents=True)

    def clear(self) -> None:
        """Removes the directory, or moves it aside until the run ends if it has thousands of files.

        After so many deletions, ext4 is slow to create files for minutes.
        """
        data = self.directory / "data"
        if data.exists() and sum(1 for _ in data.iterdir()) > 500:
            self.cleared += 1
            self.directory.rename(f"{self.directory}-cleared-{self.cleared}")
        shutil.rmtree(self.directory, ignore_errors=True)

    def command(self) -> list[object]:
        if self.kind == "apache":
            return list(
                servers.java_command(
                    "kafka.Kafka", self.config_path, heap="1G", log_level="info", jvm_flags=KAFKA_JVM_FLAGS
                )
            )
        if self.kind == "kavka":
            return [servers.kavka_binary(), self.config_path]
        if self.kind in peers.PEERS:
            return peers.command(self.kind, self.address, self.directory)
        return [self.load_binary, "bare", "--address", self.address, "--directory", self.directory]

    def unformatted_command(self) -> list[object]:
        """Runs kavka without a properties file, so that it formats its directory when it starts."""
        assert self.server
        listeners = f"PLAINTEXT://{self.address},CONTROLLER://127.0.0.1:{self.server.controller_port}"
        return [
            servers.kavka_binary(),
            "--override",
            f"listeners={listeners}",
            "--override",
            f"advertised.listeners={listeners}",
            "--override",
            f"log.dirs={self.directory}/data",
            "--override",
            f"controller.quorum.bootstrap.servers=127.0.0.1:{self.server.controller_port}",
        ]

    def spawn(self, command: Sequence[object] = ()) -> System:
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(
                list(map(str, command or self.command())),
                stdout=log,
                stderr=log,
                stdin=subprocess.DEVNULL,
                cwd=self.directory,
            )
        return self

    def start(self) -> System:
        """Waits for the first acknowledged record, or until the bare program or a peer listens."""
        self.spawn()
        if self.server is None:
            assert self.process
            wait_until_it_listens(self.port, self.process, self.log_tail)
        else:
            self.load("first", topic="warm-up-first", timeout=60)
        return self

    def stop(self, signal_number: int = signal.SIGTERM) -> None:
        if self.process is None:
            return
        self.process.send_signal(signal.SIGKILL if self.kind == "bare" else signal_number)
        try:
            self.process.wait(timeout=60)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        self.process = None

    def cpu_seconds(self) -> float:
        return stat_cpu_seconds(self.pid)

    def memory_mib(self) -> tuple[float, float]:
        resident, proportional = memory_bytes(self.pid)
        return resident / 2**20, proportional / 2**20

    def load_command(self, command: str, **options: Any) -> list[str]:
        return generator_command([self.load_binary, command], {"address": self.address, **options})

    def load(self, command: str, **options: object) -> Report:
        try:
            return run_generator(self.load_command(command, **options), [self.pid])
        except RuntimeError as error:
            raise RuntimeError(f"{error}\n{self.log_tail()}") from None

    def topic(self, partitions: int = 6) -> str:
        """Creates a topic and returns its name."""
        self.topics += 1
        name = f"load-{self.topics}"
        if self.kind == "bare":
            self.fresh()
            self.start()
        else:
            try:
                self.load("create", topic=name, partitions=partitions)
            except RuntimeError:
                # A peer that does not answer it as Kafka does may make topics by itself.
                if self.kind not in peers.PEERS:
                    raise
        return name

    def log_tail(self, lines: int = 15) -> str:
        if not self.log_path.exists():
            return ""
        return "\n".join(
            line[:300] for line in self.log_path.read_text(errors="replace").splitlines()[-lines:]
        )


class Template:
    """A data directory made once a run, and copied for every round."""

    def __init__(self, system: System) -> None:
        self.maker = system
        self.path = Path(f"{system.directory}-template-{id(self)}")

    def keep(self) -> None:
        """Takes the stopped maker's directory."""
        (self.maker.directory / "data").rename(self.path)

    def copy_to(self, system: System) -> None:
        """Files that are mostly holes (Kafka makes its indexes at full length) stay so."""
        system.fresh()
        shutil.rmtree(system.directory / "data")
        subprocess.run(["cp", "-a", "--sparse=always", self.path, system.directory / "data"], check=True)
        subprocess.run(["sync", "-f", system.directory], check=True)
