"""The benches: each a function of one round on one system, registered by name.

All sizes are of record values (1 GB = 10^9 bytes); CPU is the broker process's own, user and system.
"""

import dataclasses
import json
import math
import os
import re
import subprocess
import time
from argparse import Namespace
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import servers
from harness import free_pages, peers
from harness.figures import Figures
from harness.systems import Report, System, Template, build_franz_go, generator_command, run_generator
from harness.warm_up import until_steady

GB = 1e9
MB = 1_000_000


BenchFunction = Callable[["Round", System], None]
Prepare = Callable[[Template, Namespace], None]


@dataclasses.dataclass
class Bench:
    name: str
    function: BenchFunction
    rounds: int
    # About how long one round of all systems takes on two quiet cores.
    seconds: float
    systems: tuple[str, ...]
    # True if the function starts the system itself.
    starts: bool
    # Makes the data directory with which every round begins.
    prepare: Prepare | None


BENCHES: dict[str, Bench] = {}


def bench(
    name: str,
    rounds: int = 5,
    seconds: float = 60,
    systems: tuple[str, ...] = ("apache", "kavka", "bare"),
    starts: bool = False,
    prepare: Prepare | None = None,
    with_peers: bool = False,
) -> Callable[[BenchFunction], BenchFunction]:
    def register(function: BenchFunction) -> BenchFunction:
        taking_part = systems + (tuple(peers.installed()) if with_peers else ())
        BENCHES[name] = Bench(
            name, function, rounds, seconds, taking_part, starts or prepare is not None, prepare
        )
        return function

    return register


class Round:
    """What a bench function gets beside the system: where its figures go, and how large it may be."""

    def __init__(
        self,
        figures: Figures,
        bench_name: str,
        system: System,
        options: Namespace,
        template: Template | None = None,
        shared: dict[str, object] | None = None,
    ) -> None:
        self.template, self.shared = template, {} if shared is None else shared
        self.figures, self.bench_name, self.system = figures, bench_name, system
        self.scale: float = options.scale
        # It multiplies the longest time of a warm-up.
        self.warm_up_scale: float = min(1, options.scale) * options.warm_up
        self.match = re.compile(options.match)
        # For a figure that takes long: this many samples in each round make at least three in all.
        self.samples: int = math.ceil(3 / (options.rounds or BENCHES[bench_name].rounds))

    def wants(self, figure: str) -> bool:
        return bool(self.match.search(figure))

    def lower(self, figure: str, unit: str, value: float) -> None:
        self.figures.add(self.bench_name, figure, unit, "lower", self.system.kind, value)

    def higher(self, figure: str, unit: str, value: float) -> None:
        self.figures.add(self.bench_name, figure, unit, "higher", self.system.kind, value)

    def bytes(self, megabytes: float) -> int:
        return int(megabytes * MB * self.scale)

    def seconds(self, seconds: float) -> float:
        return max(2.0, seconds * self.scale)

    def latencies(self, prefix: str, done: Report, quantiles: Sequence[str] = ("p50", "p99")) -> None:
        for name, key in (("produce", "produce_us"), ("end to end", "end_to_end_us")):
            for quantile in quantiles:
                self.lower(f"{prefix}{name} {quantile}", "us", done[key][quantile.replace(".", "")])

    def warm_up(self, command: str, **options: object) -> None:
        """Repeats a command of the load generator until the system is warm."""
        step = partial(self.system.load, command, **options)
        until_steady(self.system.kind, [self.system.pid], step, self.warm_up_scale)


def produce(
    round: Round, system: System, label: str, megabytes: float, warm_up: float = 0, **options: Any
) -> str:
    """Closed loop; CPU for a GB and throughput."""
    partitions = options.setdefault("partitions", 6)
    options.setdefault("producers", 4)
    topic = system.topic(partitions)
    if not round.wants(f"produce {label}"):
        return topic
    if system.kind in peers.PEERS:
        megabytes, warm_up = megabytes / peers.SHARE_OF_BYTES, 0
    if warm_up:
        round.warm_up("run", topic=topic, bytes=round.bytes(warm_up), **options)
    for _ in range(round.samples):
        free_pages.touch(round.bytes(megabytes))
        done = system.load("run", topic=topic, bytes=round.bytes(megabytes), **options)
        size = done["produced_bytes"]
        round.lower(f"produce {label}: CPU", "s/GB", done["broker_cpu_seconds"] / (size / GB))
        round.higher(f"produce {label}: throughput", "MB/s", size / MB / done["seconds"])
    return topic


def fetch(
    round: Round, system: System, label: str, topic: str, megabytes: float, warm_up: float = 0, **options: Any
) -> None:
    options.setdefault("partitions", 6)
    options.setdefault("consumers", 1)
    if not round.wants(f"fetch {label}"):
        return
    if warm_up:
        round.warm_up("run", topic=topic, bytes=round.bytes(warm_up), **options)
    for _ in range(round.samples):
        done = system.load("run", topic=topic, bytes=round.bytes(megabytes), **options)
        size = done["fetched_bytes"]
        round.lower(f"fetch {label}: CPU", "s/GB", done["broker_cpu_seconds"] / (size / GB))
        round.higher(f"fetch {label}: throughput", "MB/s", size / MB / done["seconds"])


def first_record(system: System, spawn: Callable[[], object], timeout: float = 120) -> float:
    """Milliseconds from the exec of the broker to its first acknowledged record."""
    waiter = subprocess.Popen(
        system.load_command("first", topic="first", timeout=timeout), stdout=subprocess.PIPE, text=True
    )
    try:
        assert waiter.stdout
        waiter.stdout.readline()  # ready
        before = time.clock_gettime_ns(time.CLOCK_MONOTONIC)
        spawn()
        answer = waiter.communicate(timeout=timeout + 30)[0]
    finally:
        waiter.kill()
        waiter.wait()
    if waiter.returncode != 0:
        raise RuntimeError(f"{system.kind}: no record acknowledged after the start\n{system.log_tail()}")
    return float(json.loads(answer)["acknowledged_ns"] - before) / 1e6


def find(pattern: str, text: str) -> str:
    if match := re.search(pattern, text):
        return match[1]
    raise RuntimeError(f"{pattern} is not in {text!r}")


def binary_mib(system: System) -> float:
    if system.kind == "kavka":
        return Path(servers.kavka_binary()).stat().st_size / 2**20
    return sum(jar.stat().st_size for jar in Path(servers.apache_libs()).glob("*.jar")) / 2**20


def image_mib(system: System) -> float:
    """The size of kavka with its shared libraries, or of Kafka's jars with the JVM."""
    if system.kind == "kavka":
        linked = subprocess.run(["ldd", servers.kavka_binary()], capture_output=True, text=True).stdout
        libraries = {Path(path) for path in re.findall(r"/\S+", linked)}
        # The image holds the program without its symbols.
        stripped = system.directory / "stripped"
        subprocess.run(["strip", "-o", stripped, servers.kavka_binary()], check=True)
        return sum(path.stat().st_size for path in (stripped, *libraries)) / 2**20
    settings = subprocess.run(
        ["java", "-XshowSettings:properties", "-version"], capture_output=True, text=True
    ).stderr
    home = Path(find(r"java\.home = (\S+)", settings))
    # A development kit's own parts are none of what a broker needs.
    parts = (path for folder in ("bin", "lib", "conf") for path in (home / folder).rglob("*"))
    kept = (path for path in parts if path.is_file() and path.name not in ("src.zip", "ct.sym"))
    return binary_mib(system) + sum(path.stat().st_size for path in kept) / 2**20


@bench("startup", seconds=21, systems=("apache", "kavka"), starts=True)
def startup(round: Round, system: System) -> None:
    for _ in range(round.samples):
        one_start(round, system)
        system.fresh()


def one_start(round: Round, system: System) -> None:
    elapsed = first_record(system, system.spawn)
    round.lower("start to first acknowledged record", "ms", elapsed)
    round.lower("start: CPU", "s", system.cpu_seconds())
    time.sleep(3)
    before = system.cpu_seconds()
    time.sleep(3)
    round.lower("idle: CPU", "% of a core", (system.cpu_seconds() - before) / 3 * 100)
    resident, proportional = system.memory_mib()
    round.lower("idle: resident memory", "MiB", resident)
    round.lower("idle: proportional memory", "MiB", proportional)
    round.lower("program (jars without the JVM)", "MiB", binary_mib(system))
    round.lower("image (without a system's own files)", "MiB", image_mib(system))
    if system.kind == "kavka":
        system.stop()
        system.fresh(formatted=False)
        command = system.unformatted_command()
        round.lower(
            "start, not formatted before, to first record",
            "ms",
            first_record(system, lambda: system.spawn(command)),
        )


@bench("dev", rounds=1, seconds=5, systems=("kavka",), starts=True)
def dev(round: Round, system: System) -> None:
    """`kavka dev`, from the start of its process until it prints its addresses."""
    for nodes, label in ((1, "one node"), (3, "three nodes")):
        for _ in range(15):
            began = time.monotonic()
            command = [str(servers.kavka_binary()), "dev", "--nodes", str(nodes)]
            with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as process:
                assert process.stdout and process.stdout.readline(), "kavka dev did not start"
                round.lower(f"{label}: until ready", "ms", (time.monotonic() - began) * 1000)
                process.terminate()


@bench("produce", seconds=75, with_peers=True)
def bench_produce(round: Round, system: System) -> None:
    produce(round, system, "1 KiB", 1000, warm_up=500)
    produce(round, system, "100 B", 300, warm_up=150, record_size=100)
    produce(round, system, "1 KiB, batches of 256 KiB", 1500, warm_up=500, batch_records=256)


@bench("fetch", seconds=70)
def bench_fetch(round: Round, system: System) -> None:
    topic = system.topic(6)
    system.load("run", topic=topic, producers=4, partitions=6, bytes=round.bytes(600))
    fetch(round, system, "1 KiB", topic, 6000, warm_up=4000)
    fetch(round, system, "1 KiB, 10 consumers", topic, 8000, consumers=10)
    fetch(round, system, "1 KiB, 64 KiB a partition", topic, 3000, warm_up=1500, partition_max_bytes=65536)


@bench("fanout", seconds=34)
def fanout(round: Round, system: System) -> None:
    """One producer, ten consumers that follow the tail."""
    topic = system.topic(6)
    options = {"topic": topic, "producers": 1, "consumers": 10, "partitions": 6}
    round.warm_up("run", bytes=round.bytes(150), **options)
    done = system.load("run", bytes=round.bytes(200), **options)
    fetched = done["fetched_bytes"]
    round.lower(
        "tail, as fast as it goes: CPU for a GB fetched", "s/GB", done["broker_cpu_seconds"] / (fetched / GB)
    )
    round.higher("tail, as fast as it goes: fetched", "MB/s", fetched / MB / done["seconds"])
    options["topic"] = system.topic(6)  # the bare program wants batches of one size
    done = system.load("run", rate=100, batch_records=160, seconds=round.seconds(5), **options)
    fetched = done["fetched_bytes"]
    round.lower("tail at 16 MB/s: CPU for a GB fetched", "s/GB", done["broker_cpu_seconds"] / (fetched / GB))
    round.lower("tail at 16 MB/s: end to end p50", "us", done["end_to_end_us"]["p50"])
    round.lower("tail at 16 MB/s: end to end p99", "us", done["end_to_end_us"]["p99"])


@bench("mixed", rounds=3, seconds=20)
def mixed(round: Round, system: System) -> None:
    """Four producers and two consumers that follow them, as fast as it goes."""
    options = {"topic": system.topic(6), "producers": 4, "consumers": 2, "partitions": 6}
    round.warm_up("run", bytes=round.bytes(300), **options)
    done = system.load("run", bytes=round.bytes(500), **options)
    moved = done["produced_bytes"] + done["fetched_bytes"]
    round.lower(
        "produced and fetched twice: CPU for a GB moved", "s/GB", done["broker_cpu_seconds"] / (moved / GB)
    )
    round.higher("produced and fetched twice: moved", "MB/s", moved / MB / done["seconds"])


@bench("latency", seconds=44)
def latency(round: Round, system: System) -> None:
    """A fixed rate (open loop, corrected) that Kafka holds with about half a core."""
    topic = system.topic(6)
    options = {
        "topic": topic,
        "producers": 8,
        "consumers": 1,
        "partitions": 6,
        "batch_records": 4,
        "rate": LATENCY_RATE,
    }
    round.warm_up("run", seconds=round.seconds(3), **options)
    done = system.load("run", seconds=round.seconds(8), skip_ms=500, **options)
    round.lower("broker cores used", "cores", done["broker_cpu_seconds"] / done["seconds"])
    round.latencies("", done, ("p50", "p99", "p99.9"))


LATENCY_RATE = 2000


@bench("franz-go", rounds=1, seconds=90, systems=("apache", "kavka"), with_peers=True)
def franz_go(round: Round, system: System) -> None:
    """A real client produces and consumes 2,000 records a second with acks=all."""

    def step() -> Report:
        options = {
            "address": system.address,
            "topic": system.topic(6),
            "rate": LATENCY_RATE,
            "seconds": round.seconds(3),
        }
        return run_generator(generator_command([build_franz_go()], options), [system.pid])

    until_steady(system.kind, [system.pid], step, round.warm_up_scale)
    for _ in range(3):
        done = step()
        round.latencies("", done)
        round.lower("broker cores used", "cores", done["broker_cpu_seconds"] / done["seconds"])


@bench("connections", rounds=5, seconds=15, systems=("apache", "kavka"))
def connections(round: Round, system: System) -> None:
    """Memory of idle connections."""
    count = int(5000 * min(1, round.scale))
    time.sleep(1)
    before = system.memory_mib()[0]
    holder = subprocess.Popen(
        system.load_command("connect", connections=count),
        stdout=subprocess.PIPE,
        stdin=subprocess.PIPE,
        text=True,
    )
    try:
        assert holder.stdout
        seconds = json.loads(holder.stdout.readline())["seconds"]
        time.sleep(1)
        after = system.memory_mib()[0]
        cpu = system.cpu_seconds()
        time.sleep(2)
        round.lower(f"{count} idle connections: CPU", "% of a core", (system.cpu_seconds() - cpu) / 2 * 100)
    finally:
        holder.kill()
        holder.communicate()
    round.lower(f"{count} idle connections: memory more", "MiB", after - before)
    round.higher("connections accepted", "1/s", count / seconds)


@bench("partitions", rounds=1, seconds=90, systems=("apache", "kavka"))
def partitions(round: Round, system: System) -> None:
    """Ten thousand partitions: their creation, memory and idle CPU; `recovery` starts with as many."""
    topics = max(1, int(10 * min(1, round.scale)))
    count = topics * 1000
    done = system.load("create", topic="many", topics=topics, partitions=1000, batch=1)
    round.lower(f"{count} partitions: created in", "s", done["seconds"])
    time.sleep(3)
    round.lower(f"{count} partitions: resident memory", "MiB", system.memory_mib()[0])
    cpu = system.cpu_seconds()
    time.sleep(3)
    round.lower(f"{count} partitions: idle CPU", "% of a core", (system.cpu_seconds() - cpu) / 3 * 100)


@bench("sizes", rounds=3, seconds=60)
def sizes(round: Round, system: System) -> None:
    for label, size, megabytes in (
        ("10 B", 10, 60),
        ("100 B", 100, 250),
        ("1 KiB", 1024, 500),
        ("100 KiB", 102_400, 1000),
    ):
        topic = produce(round, system, label, megabytes, warm_up=megabytes / 2, record_size=size)
        fetch(round, system, label, topic, megabytes * 4, warm_up=megabytes, record_size=size)


@bench("compression", rounds=3, seconds=40)
def compression(round: Round, system: System) -> None:
    for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
        produce(round, system, codec, 300, warm_up=150, compression=codec)


@bench("acks", rounds=3, seconds=21)
def acks(round: Round, system: System) -> None:
    for value in (0, 1, -1):
        produce(round, system, f"acks={'all' if value == -1 else value}", 400, warm_up=200, acks=value)


@bench("by-partitions", rounds=3, seconds=45)
def by_partitions(round: Round, system: System) -> None:
    for count in (1, 6, 100, 1000):
        produce(round, system, f"{count} partitions", 400, warm_up=200, partitions=count)


@bench("by-connections", rounds=3, seconds=28)
def by_connections(round: Round, system: System) -> None:
    for count in (1, 50, 1000):
        produce(round, system, f"{count} connections", 400, warm_up=200, producers=count)


def tool(main_class: str, *arguments: object) -> str:
    done = subprocess.run(
        servers.java_command(main_class, *arguments, heap="512m", jvm_flags=()),
        capture_output=True,
        text=True,
    )
    if done.returncode != 0:
        raise RuntimeError(f"{main_class}: {done.stdout[-600:]}{done.stderr[-600:]}")
    return done.stdout


@bench("perf-tests", rounds=3, seconds=70, systems=("apache", "kavka"))
def perf_tests(round: Round, system: System) -> None:
    """The stock tools: on a small machine the Java clients are the limit, the broker's CPU is the figure."""
    topic = system.topic(6)
    records = int(600_000 * round.scale)
    size = records * 1024
    bootstrap = f"bootstrap.servers={system.address}"
    # The first run is the warm-up.
    for count in (records // 3, records):
        cpu = system.cpu_seconds()
        text = tool(
            "org.apache.kafka.tools.ProducerPerformance",
            "--topic",
            topic,
            "--num-records",
            count,
            "--record-size",
            1024,
            "--throughput",
            -1,
            "--producer-props",
            bootstrap,
        )
        cpu = system.cpu_seconds() - cpu
    last = text.strip().splitlines()[-1]
    round.lower("kafka-producer-perf-test: CPU", "s/GB", cpu / (size / GB))
    round.higher("kafka-producer-perf-test: throughput", "MB/s", float(find(r"\(([\d.]+) MB/sec\)", last)))
    round.lower("kafka-producer-perf-test: p99", "ms", float(find(r"([\d.]+) ms 99th", last)))
    cpu = system.cpu_seconds()
    text = tool(
        "org.apache.kafka.tools.ConsumerPerformance",
        "--bootstrap-server",
        system.address,
        "--topic",
        topic,
        "--num-records",
        records,
    )
    cpu = system.cpu_seconds() - cpu
    columns = dict(
        zip(
            *([cell.strip() for cell in line.split(",")] for line in text.strip().splitlines()[-2:]),
            strict=False,
        )
    )
    round.lower("kafka-consumer-perf-test: CPU", "s/GB", cpu / (size / GB))
    round.higher(
        "kafka-consumer-perf-test: throughput",
        "MB/s",
        float(columns.get("fetch.MB.sec") or columns["MB.sec"]),
    )
    text = tool(
        "org.apache.kafka.tools.EndToEndLatency",
        "--bootstrap-server",
        system.address,
        "--topic",
        system.topic(1),
        "--num-records",
        int(3000 * min(1, round.scale)) or 500,
        "--producer-acks",
        "1",
        "--record-size",
        1024,
    )
    round.lower("kafka-e2e-latency: mean", "ms", float(find(r"Avg latency: ([\d.]+)", text)))
    round.lower("kafka-e2e-latency: p99", "ms", float(find(r"99th = (\d+)", text)))


def with_properties(system: System, *lines: str) -> None:
    """Restarts the node with further properties, which last until `fresh()`."""
    system.stop()
    with open(system.config_path, "a") as properties:
        properties.writelines(f"{line}\n" for line in lines)
    system.start()


@bench("groups", rounds=3, seconds=90, systems=("apache", "kavka"))
def groups(round: Round, system: System) -> None:
    """500 members join one group at once; offset commits; loading a million commits."""
    # The delays that wait for more members are off, because they would be all that is measured.
    with_properties(
        system,
        "group.initial.rebalance.delay.ms=0",
        "group.consumer.assignment.interval.ms=0",
        "group.consumer.max.size=1000",
        "offsets.topic.num.partitions=1",
        "group.consumer.min.heartbeat.interval.ms=50",
        "group.consumer.heartbeat.interval.ms=100",
    )
    members = max(10, int(500 * min(1, round.scale)))
    topic = system.topic(members)
    for protocol in ("classic", "consumer"):
        if not round.wants(f"join {protocol}"):
            continue
        for group in ("warm-up", "measured"):
            done = system.load(
                "join", topic=topic, members=members, protocol=protocol, group=f"{protocol}-{group}"
            )
        round.lower(f"{members} members join one {protocol} group", "ms", done["seconds"] * 1000)
        round.lower(f"{members} members join one {protocol} group: CPU", "s", done["broker_cpu_seconds"])
    if round.wants("commits"):
        system.load("commits", topic=topic, seconds=round.seconds(5))
        done = system.load("commits", topic=topic, seconds=round.seconds(5))
        round.higher("commits, 32 connections", "/s", done["commits"] / done["seconds"])
        round.lower("commits: CPU", "s/million", done["broker_cpu_seconds"] / done["commits"] * 1e6)
    if round.wants("load"):
        load_of_a_million(round, system)


def load_of_a_million(round: Round, system: System) -> None:
    """Measures a start until the first offset is answered. The node's log says how long the load took."""
    partitions = 1000
    topic = system.topic(partitions)
    commits = max(10_000, int(1_000_000 * round.scale))
    system.load("fill", topic=topic, partitions=partitions, commits=commits)
    system.stop()
    log_before = system.log_path.stat().st_size
    waiter = subprocess.Popen(
        system.load_command("fetched", topic=topic, group="fill-0"), stdout=subprocess.PIPE, text=True
    )
    try:
        assert waiter.stdout
        waiter.stdout.readline()  # ready
        before = time.clock_gettime_ns(time.CLOCK_MONOTONIC)
        system.spawn()
        answer = json.loads(waiter.communicate(timeout=150)[0])
    finally:
        waiter.kill()
        waiter.wait()
    if answer["offset"] <= 0:
        raise RuntimeError(f"{system.kind}: no offset is there after the start: {answer}")
    round.lower(
        "start with a million commits to the first offset", "ms", (answer["fetched_ns"] - before) / 1e6
    )
    with open(system.log_path, "rb") as log:
        log.seek(log_before)
        text = log.read().decode(errors="replace")
    told = re.search(
        r"Finished loading of metadata from __consumer_offsets-0 with epoch \d+ in (\d+)ms", text
    ) or re.search(
        r"loaded a coordinator .*__consumer_offsets.* ms=(\d+)", re.sub("\x1b\\[[0-9;]*m", "", text)
    )
    if told:
        round.lower("load of a million commits", "ms", float(told[1]))


TRANSACTION_RATE = 500
TRANSACTION_BYTES_PER_SECOND = 100 * 10**6


@bench("transactions", rounds=3, seconds=85, systems=("apache", "kavka"))
def transactions(round: Round, system: System) -> None:
    """Transactions of one record by 1 and by 50 producers, and large ones that commit every 100 ms."""
    topic = system.topic(6)
    options = {"topic": topic, "partitions": 6}
    round.warm_up("transactions", producers=50, seconds=round.seconds(3), **options)
    for producers in (1, 50):
        label = f"{producers} producer{'s' if producers > 1 else ''}"
        if not round.wants(f"transactions {label}"):
            continue
        done = system.load("transactions", producers=producers, seconds=round.seconds(5), **options)
        count = done["transactions"]
        round.higher(f"small transactions, {label}", "/s", count / done["seconds"])
        round.lower(
            f"small transactions, {label}: CPU", "s/million", done["broker_cpu_seconds"] / count * 1e6
        )
        transaction_latency(round, label, done)
    if round.wants("transactions rate"):
        # Latencies are only comparable at a rate that both systems hold.
        done = system.load(
            "transactions", producers=50, rate=TRANSACTION_RATE, seconds=round.seconds(5), **options
        )
        transaction_latency(round, f"50 producers, {TRANSACTION_RATE}/s", done)
    if not round.wants("transactions 100 ms"):
        return
    options |= {"producers": 4, "interval_ms": 100, "record_size": 1024, "batch_records": 16}
    system.load("transactions", seconds=round.seconds(4 if system.kind == "apache" else 1), **options)
    done = system.load("transactions", seconds=round.seconds(5), **options)
    size = done["produced_bytes"]
    round.higher("1 KiB, 4 producers, a commit every 100 ms: throughput", "MB/s", size / MB / done["seconds"])
    round.lower(
        "1 KiB, 4 producers, a commit every 100 ms: CPU", "s/GB", done["broker_cpu_seconds"] / (size / GB)
    )
    # As above: at one rate, not at twice Kafka's.
    done = system.load(
        "transactions", bytes_per_second=TRANSACTION_BYTES_PER_SECOND, seconds=round.seconds(5), **options
    )
    size = done["produced_bytes"]
    label = f"1 KiB, 4 producers at {TRANSACTION_BYTES_PER_SECOND // MB} MB/s, a commit every 100 ms"
    round.lower(f"{label}: CPU", "s/GB", done["broker_cpu_seconds"] / (size / GB))
    transaction_latency(round, label, done, names=("commit",))


def transaction_latency(
    round: Round, label: str, done: Report, names: Sequence[str] = ("commit", "transaction")
) -> None:
    for name in names:
        for quantile in ("p50", "p99"):
            round.lower(f"{label}: {name} {quantile}", "us", done[f"{name}_us"][quantile])


@bench("cold", rounds=3, seconds=40)
def cold(round: Round, system: System) -> None:
    """Reads from the disk, the page cache dropped before."""
    topic = system.topic(6)
    system.load("run", topic=topic, producers=4, partitions=6, bytes=round.bytes(1000))
    if not drop_page_cache():
        return
    # A second sample would come from the page cache.
    round.samples = 1
    fetch(round, system, "1 KiB from disk", topic, 1000)


def drop_page_cache() -> bool:
    os.sync()
    try:
        Path("/proc/sys/vm/drop_caches").write_text("1\n")
        return True
    except OSError:
        return False
