"""What it costs that an acknowledged record is on a disk. benches/slow-disk/README.md has the method.

`--match` selects among the keys of `ROWS`. Each row has nodes of its own, so none inherits another's journal.
"""

import contextlib
import os
import subprocess
import time
import traceback
from collections.abc import Callable, Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from cluster import COMBINED, Cluster
from harness import free_pages, warm_up
from harness.benches import MB, Round, bench, find
from harness.cluster_limit import (
    FULL_SPEED,
    IN_FLIGHT,
    NODES,
    PARTITIONS,
    PROPERTIES,
    Topic,
    topic_of_brokers,
)
from harness.clusters import (
    SAMPLES,
    create_replicated,
    running_cluster,
    seconds_until,
    switch_off_durable_acks,
)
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
                round.higher(f"{label}: throughput", "records/s", records / done["seconds"])
                round.lower(f"{label}: synced writes", "a record", (disk.writes - writes) / records)
                round.lower(
                    f"{label}: synced bytes", "a record", (disk.written_bytes - written_bytes) / records
                )


def steady_rate(round: Round, label: str) -> None:
    with on_slow_disks(round.system, NODES) as (cluster, disk):
        many, few = (
            new_topic(round.system, cluster, each) for each in (many_partitions(round), FEW_PARTITIONS)
        )

        def run(topic: Topic) -> Report:
            options = {"producers": 1, "batch_records": 1, "in_flight": IN_FLIGHT, "skip_ms": 500}
            return topic.run(rate=STEADY_RATE, seconds=round.seconds(SAMPLE_SECONDS), **options)

        def sample(topic: Topic, case: str) -> None:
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

        # The first batch of a segment costs more syncs than the later ones.
        run(many)
        run(few)
        for _ in range(SAMPLES):
            sample(many, "")
            sample(few, "")
        switch_off_durable_acks(cluster)
        for _ in range(SAMPLES):
            sample(many, ", setting off")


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
            times = written / done["produced_wire_bytes"]
            round.lower(f"{label}: bytes written over those produced", "ratio", times)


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
                    round.higher(f"{label}, {who}", "/s", rate(producers))


def kill_under_load(cluster: Cluster, topic: Topic, size: int) -> None:
    """The node is always killed at the same size, so that each start has as much to check."""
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


def seconds_to_recover(round: Round) -> float:
    with running_cluster(round.system, [COMBINED], {}) as cluster:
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
        round.lower(f"{label}: start", "s", seconds_to_recover(round))


ROWS = {
    "busy partitions": busy_partitions,
    "steady rate": steady_rate,
    "large batches": large_batches,
    "transactions": transactions,
    "power loss": power_loss,
}
Row = Callable[[Round, str], None]


def measure_rows(round: Round, rows: Mapping[str, Row], beside_apache_kafka: Collection[Row]) -> None:
    kind = round.system.kind
    for label, row in rows.items():
        if not round.wants(label) or (kind == "apache" and row not in beside_apache_kafka):
            continue
        began = time.monotonic()
        try:
            row(round, label)
        except Exception as error:  # One row's failure must not cost the others' figures.
            round.figures.failures.append(f"{round.bench_name} on {kind}: {label}: {error!r:.200}")
            note(traceback.format_exc())
        note(f"    {label}: {time.monotonic() - began:.0f} s")


@bench("durable", rounds=1, seconds=330, systems=("apache", "kavka"), starts=True)
def durable(round: Round, system: System) -> None:
    """What durable acknowledgements cost, beside Apache Kafka with syncs, the disk and kavka without them."""
    measure_rows(round, ROWS, (busy_partitions, transactions))
