"""Whether what can share a sync shares it. benches/slow-disk/README.md has the method.

`--match` selects among the keys of `ROWS`.
"""

import contextlib
import functools
import math
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import programs
import servers
from cluster import COMBINED, Cluster, wait_for
from harness import warm_up
from harness.benches import Round, bench
from harness.cloud_topics import Topics
from harness.cluster_limit import NODES, PARTITIONS, Topic
from harness.clusters import (
    SAMPLES,
    TIMEOUT_SECONDS,
    create_replicated,
    running_cluster,
    switch_off_durable_acks,
)
from harness.durable import SAMPLE_SECONDS, SYNC_MS, many_partitions, measure_rows, new_topic
from harness.production_clients import JAVA_FLAGS
from harness.slow_disk import SlowDisk
from harness.systems import ROOT, System, stat_cpu_seconds

PROPERTIES = {"min.insync.replicas": 2, "group.initial.rebalance.delay.ms": 0}
TOPIC = "load"
COMMITS, TRANSACTIONS = 20_000, 100
# Kafka Streams copies far fewer records between two commits, so it never waits for its own output.
STREAMS_BACKLOG = 500_000
STREAMS_WARM_UP_SECONDS = 20
# Three whole warm-ups of Apache Kafka would take up to 18 minutes.
WARM_UP_SHARE = 1 / 9


@functools.cache
def install() -> tuple[Path, Path]:
    """Returns a Python with confluent-kafka, and the folder with the jars of Kafka Streams."""
    libs = servers.maven_libs(f"streams-{servers.APACHE_VERSION}", "applications/kafka-streams")
    return programs.python_with("librdkafka"), libs


def librdkafka(cluster: Cluster, load: str, count: float = 1e9, seconds: float = math.inf) -> float:
    """Returns the seconds that one record, commit or transaction takes."""
    program = [install()[0], Path(__file__).with_name("syncs_client.py")]
    command = [*program, load, cluster.bootstrap, TOPIC, max(10, int(count)), seconds]
    return float(subprocess.check_output(list(map(str, command)), timeout=TIMEOUT_SECONDS))


@contextlib.contextmanager
def on_slow_disks(round: Round) -> Iterator[tuple[Cluster, SlowDisk]]:
    """Both systems have their defaults, so Apache Kafka syncs no records. The disks are not delayed yet."""
    disk = SlowDisk(round.system.directory.parent)
    with running_cluster(round.system, [COMBINED] * NODES, PROPERTIES, disk.give_to) as cluster:
        yield cluster, disk


def rates(round: Round, label: str, cluster: Cluster, disk: SlowDisk, rate: Callable[[], float]) -> None:
    pids = [node.pid for node in cluster.brokers]
    warm_up.until_steady(round.system.kind, pids, rate, round.warm_up_scale * WARM_UP_SHARE)
    with disk.delayed(SYNC_MS):
        for _ in range(SAMPLES):
            round.higher(label, "/s", rate())


def asynchronous_commits(round: Round, label: str) -> None:
    with on_slow_disks(round) as (cluster, disk):
        cluster.create_topic(TOPIC)
        count, seconds = COMMITS * round.scale, round.seconds(SAMPLE_SECONDS)
        librdkafka(cluster, "produce", count)
        rates(round, label, cluster, disk, lambda: 1 / librdkafka(cluster, "commit", count, seconds))


def small_batches(round: Round, label: str) -> None:
    with on_slow_disks(round) as (cluster, disk):
        cluster.create_topic(TOPIC, many_partitions(round))
        disk.wait_until_idle(TIMEOUT_SECONDS)
        seconds = round.seconds(SAMPLE_SECONDS)
        rates(round, label, cluster, disk, lambda: 1 / librdkafka(cluster, "produce", seconds=seconds))


def synchronous_producers(round: Round, label: str) -> None:
    """One node leads all partitions, because the generator's producers have a request at each leader."""
    with on_slow_disks(round) as (cluster, disk):
        create_replicated(round.system, cluster, TOPIC, PARTITIONS, [list(cluster.nodes)] * PARTITIONS)
        topic = Topic(round.system, cluster[1].address, TOPIC, PARTITIONS, [])
        options = {"batch_records": 1, "in_flight": 1, "skip_ms": 500, "seconds": round.seconds(3)}
        with disk.delayed(SYNC_MS):
            for producers in (8, 64) * SAMPLES:
                wait_ms = topic.run(producers=producers, **options)["produce_us"]["p50"] / 1e3
                round.lower(f"{producers} {label}: median wait", "syncs", wait_ms / SYNC_MS)


def first_records_once(round: Round, label: str) -> None:
    """Node 1 leads all partitions, so that its restart and its stop affect each of them."""
    with on_slow_disks(round) as (cluster, disk):
        topics = Topics(cluster, TOPIC, many_partitions(round))

        def seconds_to_write() -> float:
            disk.wait_until_idle(TIMEOUT_SECONDS)
            with disk.delayed(SYNC_MS):
                began = time.monotonic()
                topics.write(topics.partitions)
                return time.monotonic() - began

        def sample(event: str, leaders: set[int]) -> None:
            topics.wait_for_states(f"the leaders after {event}", lambda _, state: state.leader in leaders)
            first, second = seconds_to_write(), seconds_to_write()
            round.lower(f"{label} after {event}: time", "ms", first * 1e3)
            round.lower(f"{label} after {event}: over the second ones", "ratio", first / second)

        replicas = [[1, 2, 3] if index % 2 else [1, 3, 2] for index in topics.indexes]
        for name in topics.names:
            cluster.create_topic(name, replicas=replicas, configs={"retention.ms": -1})
        sample("their creation", {1})
        cluster.stop(1)
        cluster.start(1)
        topics.wait_for_states("all replicas to be in sync", lambda _, state: state.in_sync == NODES)
        topics.elect()
        sample("a restart", {1})
        cluster.stop(1)
        sample("a fail-over", {2, 3})


def first_records(round: Round, label: str) -> None:
    for _ in range(SAMPLES):
        first_records_once(round, label)


def transaction(round: Round, label: str) -> None:
    with on_slow_disks(round) as (cluster, disk):
        cluster.create_topic(TOPIC)

        def samples_ms(load: str) -> list[float]:
            return [librdkafka(cluster, load, TRANSACTIONS * round.scale) * 1e3 for _ in range(SAMPLES)]

        # This creates the logs of the transactions and of the offsets.
        librdkafka(cluster, "with offsets", 0)
        disk.wait_until_idle(TIMEOUT_SECONDS)
        with disk.delayed(SYNC_MS):
            durable = {load: samples_ms(load) for load in ("one record", "with offsets")}
            switch_off_durable_acks(cluster)
            for load, samples in durable.items():
                base = statistics.median(samples_ms(load))
                round.lower(f"{label}, {load}: time with the setting off", "ms", base)
                for sample in samples:
                    round.lower(f"{label}, {load}: time", "ms", sample)
                    round.lower(f"{label}, {load}: in a row", "syncs", (sample - base) / SYNC_MS)


def kafka_streams(round: Round, label: str) -> None:
    with on_slow_disks(round) as (cluster, disk):
        cluster.create_topic(TOPIC, PARTITIONS)
        librdkafka(cluster, "produce", STREAMS_BACKLOG * round.scale)

        def committed() -> int:
            """The nodes that do not coordinate the group answer without offsets."""
            answers = (node.ask("OffsetFetch", 5, groupId=TOPIC, topics=None) for node in cluster.brokers)
            topics = (topic for answer in answers for topic in answer["topics"])
            return sum(max(0, each["committedOffset"]) for topic in topics for each in topic["partitions"])

        def rate() -> float:
            before, began = committed(), time.monotonic()
            time.sleep(round.seconds(SAMPLE_SECONDS))
            offsets = committed() - before
            if offsets <= 0:
                raise RuntimeError("Kafka Streams commits nothing")
            return offsets / (time.monotonic() - began)

        program = [ROOT / "benches" / "java" / "Circle.java", cluster.bootstrap, TOPIC, cluster.directory]
        command = servers.java_command(*map(str, program), libs=install()[1], jvm_flags=JAVA_FLAGS)
        with subprocess.Popen(command) as streams:
            try:
                wait_for("the first commit of Kafka Streams", committed)
                # The client is a JVM too, and would otherwise be warm only for Apache Kafka.
                with warm_up.compilers_first([streams.pid]):
                    time.sleep(STREAMS_WARM_UP_SECONDS * round.warm_up_scale)
                rates(round, label, cluster, disk, rate)
            finally:
                streams.kill()


def journal_cpu_seconds(cluster: Cluster) -> dict[str, float]:
    """The time of each thread stands alone, because a thread that is idle ends and takes its time along."""
    seconds = {}
    for node in cluster.brokers:
        for task in Path(f"/proc/{node.pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                if (task / "comm").read_text() == "log-journal\n":
                    seconds[task.name] = stat_cpu_seconds(f"{node.pid}/task/{task.name}")
    return seconds


def journal_threads(round: Round, label: str) -> None:
    with running_cluster(round.system, [COMBINED] * NODES, PROPERTIES) as cluster:
        topic = new_topic(round.system, cluster, PARTITIONS)
        for _ in range(SAMPLES):
            before = journal_cpu_seconds(cluster)
            done = topic.run(producers=32, batch_records=1, seconds=round.seconds(SAMPLE_SECONDS))
            if not (after := journal_cpu_seconds(cluster)):
                raise RuntimeError("no thread is named log-journal")
            seconds = sum(after[thread] - before.get(thread, 0) for thread in after)
            round.lower(f"{label}: share of the CPU", "%", 100 * seconds / done["broker_cpu_seconds"])


ROWS = {
    "asynchronous commits": asynchronous_commits,
    "small batches": small_batches,
    "synchronous producers": synchronous_producers,
    "first records": first_records,
    "transaction": transaction,
    "Kafka Streams": kafka_streams,
    "journal threads": journal_threads,
}


@bench("syncs", rounds=1, seconds=480, systems=("apache", "kavka"), starts=True)
def syncs(round: Round, system: System) -> None:
    """How well stock clients share syncs of 2 ms, beside Apache Kafka without syncs."""
    measure_rows(round, ROWS, (asynchronous_commits, small_batches, kafka_streams))
