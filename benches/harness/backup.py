"""`kavka backup` and `kavka restore` with a directory, beside plain consumers and the disk.

benches/loads.md has the method.
"""

import contextlib
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import servers
import wire
from cluster import wait_for
from harness import free_pages
from harness.benches import GB, MB, Round, bench, tool
from harness.mirror import PARTITIONS, RECORD_BYTES, TOPIC, WIDE_TOPICS, ends, fill, node
from harness.systems import System, stat_cpu_seconds

OBJECT_BYTES = 8 << 20
IDLE_CHECKPOINTS, CHECKPOINTS_IN_AN_HOUR = 3, 60


@contextlib.contextmanager
def running(address: str, *words: str | Path) -> Iterator[subprocess.Popen[str]]:
    command = [servers.kavka_binary(), *words, "--bootstrap-server", address]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def peak_mib(pid: int) -> float:
    """It is 0 once the process has ended."""
    words = Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()
    return int(words[0]) / 1024 if words else 0


def measure_tool(round: Round, size: int, name: str, *words: str | Path) -> None:
    free_pages.touch(size)
    began, peak = time.monotonic(), 0.0
    with running(round.system.address, name, *words) as process:
        # The peak that `wait4` reports would be that of this script, from which the process was forked.
        while latest := peak_mib(process.pid):
            peak = latest
            time.sleep(0.01)
        seconds, cpu = time.monotonic() - began, stat_cpu_seconds(process.pid)
        if process.wait():
            raise RuntimeError(f"the {name} has failed: {process.communicate()[0]}")
    round.higher(f"{name}: throughput", "MB/s", size / MB / seconds)
    round.lower(f"{name}: CPU", "s/GB", cpu / (size / GB))
    round.lower(f"{name}: peak memory", "MiB", peak)


def seconds_of_java(system: System, topic: str, records: int) -> float:
    """It leaves out the start of the JVM and the joining of the group."""
    flags = ["--bootstrap-server", system.address, "--topic", topic, "--num-records", records]
    *_, names, values = tool("org.apache.kafka.tools.ConsumerPerformance", *flags).splitlines()
    return float(values.split(", ")[names.split(", ").index("fetch.time.ms")]) / 1000


def seconds_of_disk(folder: Path, size: int) -> float:
    folder.mkdir()
    free_pages.touch(size)
    content, began = os.urandom(OBJECT_BYTES), time.monotonic()
    for written in range(0, size, OBJECT_BYTES):
        with (folder / str(written)).open("wb", buffering=0) as file:
            file.write(content[: size - written])
            os.fsync(file)
    seconds = time.monotonic() - began
    shutil.rmtree(folder)
    return seconds


def speed(round: Round, system: System) -> None:
    topic, folder = system.start().topic(PARTITIONS), system.directory / "backup"
    options = {"topic": topic, "partitions": PARTITIONS}
    size = system.load("run", producers=4, bytes=round.bytes(2000), **options)["produced_bytes"]
    # Otherwise the disk would still be writing the log.
    subprocess.run(["sync", "-f", system.directory], check=True)
    fetched = system.load("run", consumers=1, bytes=size, **options)
    others = {
        "the Java consumer": seconds_of_java(system, topic, size // RECORD_BYTES),
        "the load generator's consumer": fetched["seconds"] * size / fetched["fetched_bytes"],
        "the disk": seconds_of_disk(folder, size),
    }
    for other, seconds in others.items():
        round.higher(f"{other}: throughput", "MB/s", size / MB / seconds)
    commands = {
        "backup": ["run", "--once", "--topics", topic, "--to"],
        "restore": ["--no-groups", "--rename", f"{topic}=restored", "--from"],
    }
    for name, words in commands.items():
        measure_tool(round, size, name, *words, folder)
    with wire.Connection(system.address) as connection:
        if ends(connection, "restored", PARTITIONS) != ends(connection, topic, PARTITIONS):
            raise RuntimeError("the restored topic has other ends")
    system.fresh()


def at_rest(round: Round) -> None:
    partitions, folder = max(1, int(100 * round.scale)), round.system.directory / "idle"
    label = f"{WIDE_TOPICS * partitions:,} idle partitions"

    def checkpoints() -> int:
        return len(list(folder.glob("checkpoints/*.json")))

    def stored_bytes() -> int:
        return sum(it.stat().st_size for it in folder.rglob("*") if it.suffix in (".json", ".records"))

    with node(round.system.directory / "wide", round.system) as source:
        fill(source, [f"{TOPIC}-{it}" for it in range(WIDE_TOPICS)], partitions)
        interval = f"{round.seconds(20):.0f}s"
        with running(source.bootstrap, "backup", "run", "--to", folder, "--interval", interval) as process:
            if not any("It is complete" in line for line in process.stdout or ()):
                raise RuntimeError("the backup has ended")
            wanted, stored = checkpoints() + IDLE_CHECKPOINTS, stored_bytes()
            began, cpu = time.monotonic(), stat_cpu_seconds(process.pid)
            wait_for("more checkpoints", lambda: checkpoints() >= wanted, round.seconds(120) + 60)
            share = (stat_cpu_seconds(process.pid) - cpu) / (time.monotonic() - began)
            hourly = (stored_bytes() - stored) / IDLE_CHECKPOINTS * CHECKPOINTS_IN_AN_HOUR
            round.lower(f"{label}: written in an hour", "MB", hourly / MB)
            round.lower(f"{label}: CPU", "% of a core", 100 * share)
            round.lower(f"{label}: peak memory", "MiB", peak_mib(process.pid))


@bench("backup", rounds=1, seconds=190, systems=("kavka",), starts=True)
def backup(round: Round, system: System) -> None:
    """The speed and size of `kavka backup` and `kavka restore`, beside plain consumers."""
    for _ in range(round.samples if round.wants("speed") else 0):
        speed(round, system)
    if round.wants("idle"):
        at_rest(round)
