"""kavka's command-line tools beside Apache Kafka's and kcat, all on one kavka node.

Each figure is the wall time of a whole command. The column "Kafka" holds Apache Kafka's tool.
"""

import shutil
import statistics
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

import servers
from harness.benches import Round, bench
from harness.systems import KAFKA_JVM_FLAGS, System, note

JAVA_SAMPLES = 3
SAMPLES = 15
BULK_SAMPLES = 5
PARTITIONS = 6
# kafka-run-class.sh gives a tool the broker's flags, but no initial size of the heap.
TOOL_JVM_FLAGS = [flag for flag in KAFKA_JVM_FLAGS if not flag.startswith("-Xms")]
# The class of each tool, and the heap that its script gives it.
JAVA_TOOLS = {
    "topics": ("org.apache.kafka.tools.TopicCommand", "256M"),
    "consumer-groups": ("org.apache.kafka.tools.consumer.group.ConsumerGroupCommand", "256M"),
    "console-producer": ("org.apache.kafka.tools.ConsoleProducer", "512M"),
}


def run(command: Sequence[object], stdin: Path) -> tuple[float, bytes]:
    """Returns the seconds and the output, which goes through a pipe."""
    with stdin.open("rb") as source:
        began = time.perf_counter()
        done = subprocess.run(list(map(str, command)), stdin=source, capture_output=True, check=False)
        seconds = time.perf_counter() - began
    if done.returncode != 0:
        raise RuntimeError(f"{command[0]} ... {command[-3:]}: {done.stderr[-600:]!r}")
    return seconds, done.stdout


def ours(system: System, tool: str, *flags: object) -> list[object]:
    return [servers.kavka_binary(), tool, "--bootstrap-server", system.address, *flags]


def beside_java(round: Round, system: System) -> None:
    topic, line = system.topic(PARTITIONS), system.directory / "line"
    line.write_text("one record\n")
    run(ours(system, "console-producer", "--topic", topic), line)
    reset = ["--reset-offsets", "--to-earliest", "--execute", "--topic", topic]
    run(ours(system, "consumer-groups", "--group", "bench", *reset), line)
    for figure, (tool, *flags), expected in (
        ("list topics", ["topics", "--list"], topic),
        ("describe a group", ["consumer-groups", "--describe", "--group", "bench"], topic),
        ("produce one record", ["console-producer", "--topic", topic], ""),
    ):
        if not round.wants(figure):
            continue
        main_class, heap = JAVA_TOOLS[tool]
        command = ours(system, tool, *flags)
        java = servers.java_command(main_class, *command[2:], heap=heap, jvm_flags=TOOL_JVM_FLAGS)
        for column, measured, samples in (("apache", java, JAVA_SAMPLES), ("kavka", command, SAMPLES)):
            # The first run fills the page cache.
            if expected.encode() not in run(measured, line)[1]:
                raise RuntimeError(f"{figure}: the tool of {column} does not print {expected}")
            seconds = statistics.median(run(measured, line)[0] for _ in range(samples))
            round.figures.add(round.bench_name, figure, "ms", "lower", column, seconds * 1000)


def beside_kcat(round: Round, system: System) -> None:
    count, lines = max(1000, int(1_000_000 * round.scale)), system.directory / "lines"
    lines.write_bytes(b"".join(b"%0100d\n" % number for number in range(count)))
    kcat = ["kcat", "-b", system.address]
    times: dict[str, dict[str, list[float]]] = {"produce": {}, "consume": {}}
    for _ in range(BULK_SAMPLES):
        # Both consumers read what kcat has written, so that they meet the same batches.
        own, topic = system.topic(PARTITIONS), system.topic(PARTITIONS)
        from_start = ["--topic", topic, "--from-beginning", "--max-messages", count]
        commands: list[tuple[str, str, Sequence[object]]] = [
            ("produce", "kavka", ours(system, "console-producer", "--topic", own)),
            ("produce", "kcat", [*kcat, "-P", "-t", topic]),
            ("consume", "kavka", ours(system, "console-consumer", *from_start)),
            ("consume", "kcat", [*kcat, "-C", "-e", "-q", "-c", count, "-t", topic]),
        ]
        for action, program, command in commands:
            seconds, printed = run(command, lines)
            if action == "consume" and len(printed) != lines.stat().st_size:
                raise RuntimeError(f"{program} has printed {len(printed)} bytes for {count} records")
            times[action].setdefault(program, []).append(seconds)
    for action, of_program in times.items():
        figure = f"{action} {count:,} records of 100 bytes"
        own_seconds, kcat_seconds = (statistics.median(of_program[name]) for name in ("kavka", "kcat"))
        round.lower(figure, "ms", own_seconds * 1000)
        round.lower(f"{figure}: kcat", "ms", kcat_seconds * 1000)
        round.lower(f"{figure}: kavka/kcat", "ratio", own_seconds / kcat_seconds)


@bench("tools", rounds=3, seconds=60, systems=("kavka",))
def tools(round: Round, system: System) -> None:
    """The time of kavka's command-line tools, beside Apache Kafka's and kcat."""
    beside_java(round, system)
    if not shutil.which("kcat"):
        note("    kcat is not installed, so the console producer and consumer are not measured")
    elif round.wants("records of 100 bytes"):
        beside_kcat(round, system)
