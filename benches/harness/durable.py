"""What it costs that an acknowledged record is on a disk. benches/slow-disk/README.md has the method.

`--match` selects among the keys of `ROWS`. Each row has nodes of its own, so none inherits another's journal.
"""

import contextlib
import os
import re
import statistics
import subprocess
import time
import traceback
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from cluster import COMBINED, KAVKA, Cluster, Kind
from harness import free_pages, warm_up
from harness.benches import GB, MB, Round, bench, find
from harness.cloud_topics import require_success
from harness.cluster_limit import (
    FULL_SPEED,
    IN_FLIGHT,
    NODES,
    PARTITIONS,
    PROPERTIES,
    Topic,
    topic_of_brokers,
)
from harness.clusters import DURABLE_ACKS, SAMPLES, create_replicated, running_cluster, seconds_until
from harness.production import cpu_seconds
from harness.slow_disk import SlowDisk
from harness.systems import Report, System, generator_command, note, run_generator

MANY_PARTITIONS, FEW_PARTITIONS = 1000, 10
SYNC_MS, STEADY_RATE, SAMPLE_SECONDS = 2, 1000, 4
# Each producer has one request in flight at each of three leaders, which makes about a batch a partition.
BUSY = {"producers": 32, "request_partitions": 10, "batch_records": 1, "in_flight": 1}
# Apache Kafka waits for the disk in these rows, so it gets only this share of the usual warm-up.
WARM_UP_SHARE = 1 / 12
# This applies to the log of the transactions too.
EACH_RECORD_SYNCED = {"log.flush.interval.messages": 1}
# This is more than a journal holds.
MEGABYTES_BEFORE_POWER_LOSS = 200
TURNS = 9
BROKER_RESOURCE = 4
OLD_BINARY = "KAVKA_OLD_BIN"


def many_partitions(round: Round) -> int:
    return max(30, int(MANY_PARTITIONS * round.scale))


def new_topic(system: System, cluster: Cluster, partitions: int) -> Topic:
    """The topic is never deleted, which would take Apache Kafka long."""
    name = f"of-{partitions}"
    create_replicated(system, cluster, name, partitions)
    return Topic(system, cluster[1].address, name, partitions, [node.pid for node in cluster.brokers])


def generator(topic: Topic, command: str, **options: object) -> list[str]:
    options |= {"address": topic.address, "topic": topic.name}
    return generator_command([topic.system.load_binary, command], options)


@contextlib.contextmanager
def on_slow_disks(system: System, nodes: int) -> Iterator[tuple[Cluster, SlowDisk]]:
    """kavka has its default, and Apache Kafka syncs each record. The disks are not delayed yet."""
    disk = SlowDisk(system.directory.parent)
    properties = {"min.insync.replicas": min(2, nodes)} | (
        EACH_RECORD_SYNCED if system.kind == "apache" else {}
    )
    with running_cluster(system, [COMBINED] * nodes, properties, disk.give_to) as cluster:
        yield cluster, disk


def running_release(
    system: System, kind: Kind, nodes: int, properties: Mapping[str, object]
) -> contextlib.AbstractContextManager[Cluster]:
    def choose(cluster: Cluster) -> None:
        for node in cluster.brokers:
            node.kind = kind

    return running_cluster(system, [COMBINED] * nodes, properties, choose)


def old_release() -> Kind:
    return Kind(kavka_binary=Path(os.environ[OLD_BINARY]).resolve())


def warm(round: Round, topic: Topic, step: Callable[[], object]) -> None:
    warm_up.until_steady(round.system.kind, topic.pids, step, round.warm_up_scale * WARM_UP_SHARE)


def busy_partitions(round: Round, label: str) -> None:
    with on_slow_disks(round.system, NODES) as (cluster, disk):
        topic = new_topic(round.system, cluster, many_partitions(round))
        step = partial(topic.run, seconds=round.seconds(SAMPLE_SECONDS), **BUSY)
        warm(round, topic, step)
        with disk.delayed(SYNC_MS):
            for _ in range(SAMPLES):
                writes, written_bytes = disk.writes, disk.written_bytes
                done = step()
                records = done["produced_records"]
                round.higher(
                    f"{label}: throughput (goal: 10 times Kafka's)", "records/s", records / done["seconds"]
                )
                round.lower(f"{label}: synced writes", "a record", (disk.writes - writes) / records)
                round.lower(
                    f"{label}: synced bytes", "a record", (disk.written_bytes - written_bytes) / records
                )


def set_durable_acks(cluster: Cluster, is_on: bool) -> None:
    change = {"name": DURABLE_ACKS, "value": str(is_on).lower()}
    resource = {"resourceType": BROKER_RESOURCE, "resourceName": "", "configs": [change]}
    answer = cluster[1].ask("IncrementalAlterConfigs", 1, resources=[resource])
    require_success(f"setting {DURABLE_ACKS}", answer["responses"])
    cluster.wait_for_metadata()


def steady_rate(round: Round, label: str) -> None:
    with on_slow_disks(round.system, NODES) as (cluster, disk):
        many, few = (
            new_topic(round.system, cluster, each) for each in (many_partitions(round), FEW_PARTITIONS)
        )

        def run(topic: Topic) -> Report:
            options = {"producers": 1, "batch_records": 1, "in_flight": IN_FLIGHT, "skip_ms": 500}
            return topic.run(rate=STEADY_RATE, seconds=round.seconds(SAMPLE_SECONDS), **options)

        def sample(topic: Topic, case: str) -> tuple[float, float]:
            """Returns the median wait in milliseconds, and the writes of a node in a second."""
            before = disk.writes
            with disk.delayed(SYNC_MS):
                done = run(topic)
            wait_ms, writes = (
                done["produce_us"]["p50"] / 1e3,
                (disk.writes - before) / done["seconds"] / NODES,
            )
            round.lower(f"{label}, {topic.partitions:,} partitions{case}: acknowledgement p50", "ms", wait_ms)
            round.lower(
                f"{label}, {topic.partitions:,} partitions{case}: synced writes of a node", "/s", writes
            )
            return wait_ms, writes

        # The first batch of a segment costs more syncs than the later ones.
        run(many)
        run(few)
        durable = [(sample(many, ""), sample(few, "")) for _ in range(SAMPLES)]
        set_durable_acks(cluster, False)
        plain_ms = statistics.median(sample(many, ", setting off")[0] for _ in range(SAMPLES))
    for (wait_ms, writes), (_, writes_of_few) in durable:
        round.lower(f"{label}: longer wait (goal: at most 2)", "syncs", (wait_ms - plain_ms) / SYNC_MS)
        # A build that never syncs may have no writes at all.
        ratio = writes / max(1, writes_of_few)
        round.lower(
            f"{label}: writes over those of {FEW_PARTITIONS} partitions (goal: at most 1)", "ratio", ratio
        )


def disk_speed(directory: Path, size: int) -> float:
    """A thread for each partition appends a megabyte and syncs it, again and again. Returns MB a second."""
    batch, batches = os.urandom(MB), max(1, size // MB // PARTITIONS)
    paths = [directory / f"speed-{number}" for number in range(PARTITIONS)]

    def fill(path: Path) -> None:
        with path.open("wb", buffering=0) as file:
            for _ in range(batches):
                file.write(batch)
                os.fdatasync(file)

    began = time.monotonic()
    with ThreadPoolExecutor(PARTITIONS) as pool:
        list(pool.map(fill, paths))
    seconds = time.monotonic() - began
    for path in paths:
        path.unlink()
    return batches * PARTITIONS / seconds


def bytes_written_by(pid: int) -> int:
    return int(find(r"wchar: (\d+)", Path(f"/proc/{pid}/io").read_text()))


def large_batches(round: Round, label: str) -> None:
    """This has one node, because three would share the real disk."""
    system, (batch_records, megabytes) = round.system, FULL_SPEED["batches of 1 MB"]
    size = round.bytes(megabytes)
    with running_cluster(system, [COMBINED], {**PROPERTIES, "min.insync.replicas": 1}) as cluster:
        for _ in range(SAMPLES):
            os.sync()
            free_pages.touch(size)
            limit = disk_speed(system.directory, size)
            os.sync()
            free_pages.touch(size)
            with topic_of_brokers(system, cluster, PARTITIONS, False) as topic:
                before = bytes_written_by(cluster[1].pid)
                done = topic.run(producers=4, batch_records=batch_records, bytes=size)
                written = bytes_written_by(cluster[1].pid) - before
            speed = done["produced_wire_bytes"] / MB / done["seconds"]
            round.higher(f"{label}: throughput", "MB/s", speed)
            round.higher(f"{label}: the disk's own speed", "MB/s", limit)
            round.higher(f"{label}: share of that speed (goal: at least 0.8)", "ratio", speed / limit)
            round.lower(
                f"{label}: bytes written over those produced (goal: 1)",
                "ratio",
                written / done["produced_wire_bytes"],
            )


def transactions(round: Round, label: str) -> None:
    """This has one node, because the generator sends all requests of a transaction to one."""
    with on_slow_disks(round.system, 1) as (cluster, disk):
        topic = new_topic(round.system, cluster, PARTITIONS)

        def rate(producers: int) -> float:
            options = {"producers": producers, "partitions": PARTITIONS, "seconds": round.seconds(3)}
            done = run_generator(generator(topic, "transactions", **options), [])
            return float(done["transactions"] / done["seconds"])

        warm(round, topic, partial(rate, 50))
        with disk.delayed(SYNC_MS, writes_a_second=0):
            for producers, who in ((1, "1 producer"), (50, "50 producers")):
                for _ in range(SAMPLES):
                    round.higher(f"{label}, {who} (goal: 2 times Kafka's)", "/s", rate(producers))


def kill_under_load(cluster: Cluster, topic: Topic, size: int) -> None:
    """Each release is killed at the same size, so that it has as much to check at its start."""
    command = generator(topic, "run", partitions=topic.partitions, acks=-1, seconds=120, **BUSY)
    segment = next(cluster[1].data.glob(f"{topic.name}-0/*.log"))
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as load:
        try:
            seconds_until("the logs to grow", str, lambda: segment.stat().st_size * topic.partitions >= size)
            cluster.kill()
        finally:
            load.kill()


def forget_boot(data: Path) -> None:
    """Afterwards a node takes the machine to have restarted, and none of its files is in the page cache."""
    (data / ".kavka_boot").unlink()
    # The kernel drops only pages that are on the disk.
    subprocess.run(["sync", "-f", data], check=True)
    for path in filter(Path.is_file, data.rglob("*")):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def seconds_to_recover(round: Round, kind: Kind) -> float:
    with running_release(round.system, kind, 1, {}) as cluster:
        topic = new_topic(round.system, cluster, many_partitions(round))
        kill_under_load(cluster, topic, round.bytes(MEGABYTES_BEFORE_POWER_LOSS))
        forget_boot(cluster[1].data)
        began = time.monotonic()
        cluster.start(wait=False)
        run_generator(generator(topic, "first"), [])
        # For a topic that exists, this only waits until all partitions are served.
        run_generator(generator(topic, "create", partitions=topic.partitions), [])
        topic.pids = []
        topic.run(producers=1, batch_records=1, in_flight=IN_FLIGHT, bytes=topic.partitions * 1024)
        return time.monotonic() - began


def power_loss(round: Round, label: str) -> None:
    for _ in range(SAMPLES):
        old, new = (seconds_to_recover(round, kind) for kind in (old_release(), KAVKA))
        round.lower(f"{label}: start", "s", new)
        round.lower(f"{label}: start of the old release", "s", old)
        round.lower(f"{label}: longer start (goal: at most 2)", "s", new - old)


def costs_of_turn(round: Round, system: System, cluster: Cluster) -> tuple[float, float, float, float]:
    batch_records, megabytes = FULL_SPEED["batches of 16 KiB"]
    with topic_of_brokers(system, cluster, PARTITIONS, False) as topic:
        began = cpu_seconds(*topic.pids)
        steady = topic.run_steadily(STEADY_RATE, 1.5)
        between = cpu_seconds(*topic.pids)
        full = topic.run(producers=4, batch_records=batch_records, bytes=round.bytes(megabytes))
        ended = cpu_seconds(*topic.pids)
    gigabytes = full["produced_bytes"] / GB
    return (
        (between - began) / steady["produced_records"],
        steady["produce_us"]["p50"],
        (ended - between) / gigabytes,
        full["seconds"] / gigabytes,
    )


def setting_off(round: Round, label: str) -> None:
    """Both clusters run all the time and take turns, because the machine drifts by more than the goal."""
    system, steady = round.system, f"{STEADY_RATE:,} a second"
    figures = (f"{steady}, CPU", f"{steady}, acknowledgement p50", "full speed, CPU", "full speed, time")
    old_system = System("kavka", system.directory.parent / "old", system.load_binary, system.properties)
    with (
        running_release(system, KAVKA, NODES, {**PROPERTIES, DURABLE_ACKS: "false"}) as new_cluster,
        running_release(old_system, old_release(), NODES, PROPERTIES) as old_cluster,
    ):
        turns = {"new": (system, new_cluster), "old": (old_system, old_cluster)}
        free_pages.touch(0)
        for turn in range(max(1, int(TURNS * round.scale))):
            order = sorted(turns, reverse=turn % 2 == 1)
            costs = {release: costs_of_turn(round, *turns[release]) for release in order}
            for figure, new, old in zip(figures, costs["new"], costs["old"], strict=True):
                round.lower(
                    f"{label}: {figure} over the old release's (goal: at most 1.03)", "ratio", new / old
                )


ROWS = {
    "busy partitions": busy_partitions,
    "steady rate": steady_rate,
    "large batches": large_batches,
    "transactions": transactions,
    "power loss": power_loss,
    "setting off": setting_off,
}
BESIDE_APACHE_KAFKA = (busy_partitions, transactions)
BESIDE_OLD_RELEASE = (power_loss, setting_off)


def check_old_release(match: str) -> None:
    labels = [label for label, row in ROWS.items() if row in BESIDE_OLD_RELEASE and re.search(match, label)]
    if labels and not os.path.isfile(os.environ.get(OLD_BINARY, "")):
        raise SystemExit(f"{OLD_BINARY} must name a binary of kavka 0.3.0 for: {', '.join(labels)}")


@bench("durable", rounds=1, seconds=420, systems=("apache", "kavka"), starts=True)
def durable(round: Round, system: System) -> None:
    """What durable acknowledgements cost, beside Apache Kafka with syncs, the disk and kavka without them."""
    for label, row in ROWS.items():
        if not round.wants(label) or (system.kind == "apache" and row not in BESIDE_APACHE_KAFKA):
            continue
        began = time.monotonic()
        try:
            row(round, label)
        except Exception as error:  # One row's failure must not cost the others' figures.
            round.figures.failures.append(f"durable on {system.kind}: {label}: {error!r:.200}")
            note(traceback.format_exc())
        note(f"    {label}: {time.monotonic() - began:.0f} s")
