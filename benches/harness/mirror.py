"""`kavka mirror` beside MirrorMaker 2, whose figures stand in the column "Kafka".

Each copies from one kavka node to another. benches/loads.md has the method.
"""

import contextlib
import dataclasses
import os
import random
import signal
import socket
import statistics
import subprocess
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import servers
import wire
from cluster import KAVKA, Cluster, Node, wait_for
from harness import free_pages
from harness.benches import GB, MB, Round, bench
from harness.systems import KAFKA_JVM_FLAGS, System, note, stat_cpu_seconds
from harness.warm_up import until_steady

MIRROR_MAKER_VERSION = "3.9.1"
NAMES = {"kavka": "kavka", "apache": "MirrorMaker"}
TOPIC, PARTITIONS = "load", 6
RECORD_BYTES, BATCH_RECORDS = 1024, 16
RATE = 500
WIDE_TOPICS = 100
# MirrorMaker gets this share of a broker's time to warm up.
WARM_UP_SHARE = 0.15
COPY_SECONDS_MAX = 60
MIRROR_MAKER_SETTINGS = {
    "clusters": "source,destination",
    "source->destination.enabled": "true",
    "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
    "sync.group.offsets.enabled": "true",
    # Heartbeats would start a second worker, for the other direction.
    "emit.heartbeats.enabled": "false",
    "tasks.max": min(PARTITIONS, os.cpu_count() or 1),
    "destination.producer.batch.size": 256 << 10,
    "source.consumer.receive.buffer.bytes": -1,
    "destination.producer.send.buffer.bytes": -1,
    # The worker must stay in its group while it is paused.
    "destination.session.timeout.ms": 30_000,
    "replication.factor": 1,
    **{f"{name}.topic.replication.factor": 1 for name in ("checkpoints", "heartbeats", "offset-syncs")},
    **{f"{name}.storage.replication.factor": 1 for name in ("config", "offset", "status")},
}


def install() -> Path:
    version = MIRROR_MAKER_VERSION
    if libs := servers.maven_libs(f"mirror-maker-{version}", "operations/mirror/mirror-maker", version):
        return Path(libs)
    raise RuntimeError("MirrorMaker 2 needs java and mvn, which are not installed")


def batch(records: int) -> bytes:
    return bytes(wire.batch([(None, random.Random(it).randbytes(RECORD_BYTES)) for it in range(records)]))


def produce(connection: wire.Connection, topic: str, partitions: int, records: bytes) -> None:
    data = [{"name": topic, "partitionData": [{"index": it, "records": records} for it in range(partitions)]}]
    answer = connection.ask("Produce", 3, transactionalId=None, acks=1, timeoutMs=30_000, topicData=data)
    if any(it["errorCode"] for it in answer["responses"][0]["partitionResponses"]):
        raise RuntimeError(f"a produce has failed: {answer}")


def ends(connection: wire.Connection, topic: str, partitions: int) -> list[int]:
    wanted = [{"partitionIndex": index, "timestamp": -1} for index in range(partitions)]
    answer = connection.ask("ListOffsets", 1, replicaId=-1, topics=[{"name": topic, "partitions": wanted}])
    return [it["offset"] for it in answer["topics"][0]["partitions"]]


@dataclasses.dataclass
class Copier:
    round: Round
    kind: str
    process: subprocess.Popen[bytes]
    source: wire.Connection
    destination: wire.Connection

    def add(self, figure: str, unit: str, value: float, better: str = "lower") -> None:
        note(f"    {NAMES[self.kind]}, {figure}: {value:.1f} {unit}")
        self.round.figures.add(self.round.bench_name, figure, unit, better, self.kind, value)

    def cpu_seconds(self) -> float:
        return stat_cpu_seconds(self.process.pid)

    def wait_for_copy(self, topics: Sequence[str], partitions: int, pause: float) -> None:
        deadline = time.monotonic() + COPY_SECONDS_MAX
        for topic in topics:
            wanted = ends(self.source, topic, partitions)
            while ends(self.destination, topic, partitions) != wanted:
                if time.monotonic() > deadline or self.process.poll() is not None:
                    raise TimeoutError(f"the copy was not complete within {COPY_SECONDS_MAX} s")
                time.sleep(pause)


def node(directory: Path, system: System) -> Cluster:
    properties = {"auto.create.topics.enable": "false"} | dict(it.split("=", 1) for it in system.properties)
    return Cluster([Node(1, KAVKA)], properties=properties, directory=directory)


def fill(source: Cluster, topics: Sequence[str], partitions: int) -> None:
    records = batch(BATCH_RECORDS)
    with source[1].connect() as connection:
        for topic in topics:
            wanted = {"name": topic, "numPartitions": partitions, "replicationFactor": 1}
            connection.ask("CreateTopics", 7, topics=[wanted])
        wait_for("the topics", lambda: all(min(ends(connection, it, partitions)) == 0 for it in topics[::-1]))
        for topic in topics:
            produce(connection, topic, partitions, records)


@contextlib.contextmanager
def copying(round: Round, kind: str, source: Cluster) -> Iterator[Copier]:
    """Starts a copier with an empty destination."""
    with node(source.directory / f"copy-by-{kind}", round.system) as destination:
        file, log = (destination.directory / name for name in ("mirror.properties", "mirror.log"))
        settings: dict[str, object] = {
            "source.bootstrap.servers": source.bootstrap,
            "destination.bootstrap.servers": destination.bootstrap,
            "topics": f"{TOPIC}.*",
        }
        command = [servers.kavka_binary(), "mirror", "run", file]
        if kind == "apache":
            settings |= MIRROR_MAKER_SETTINGS
            # connect-mirror-maker.sh has these sizes of the heap.
            flags = [*KAFKA_JVM_FLAGS, "-Xms256M", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
            main = "org.apache.kafka.connect.mirror.MirrorMaker"
            command = servers.java_command(main, file, heap="2G", libs=install(), jvm_flags=flags)
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        with (
            source[1].connect() as to_source,
            destination[1].connect() as to_destination,
            log.open("wb") as out,
            subprocess.Popen(command, stdout=out, stderr=out) as process,
        ):
            try:
                yield Copier(round, kind, process, to_source, to_destination)
            except Exception:
                note(log.read_text(errors="replace")[-3000:])
                raise
            finally:
                process.kill()


def backlog(copier: Copier, megabytes: int, is_measured: bool) -> None:
    """The copier is paused while the backlog is written, so its start is not counted."""
    records, request_bytes = batch(BATCH_RECORDS), PARTITIONS * BATCH_RECORDS * RECORD_BYTES
    requests = max(1, copier.round.bytes(megabytes) // request_bytes)
    size = requests * request_bytes
    if is_measured:
        free_pages.touch(2 * size)
    copier.process.send_signal(signal.SIGSTOP)
    for _ in range(requests):
        produce(copier.source, TOPIC, PARTITIONS, records)
    began, before = time.monotonic(), copier.cpu_seconds()
    copier.process.send_signal(signal.SIGCONT)
    copier.wait_for_copy([TOPIC], PARTITIONS, pause=0.01)
    if is_measured:
        copier.add("a backlog: throughput", "MB/s", size / MB / (time.monotonic() - began), "higher")
        copier.add("a backlog: CPU", "s/GB", (copier.cpu_seconds() - before) / (size / GB))


def arrivals(destination: wire.Connection, first: int, count: int) -> list[float]:
    times: list[float] = []
    while len(times) < count:
        wanted = {"partition": 0, "fetchOffset": first + len(times), "partitionMaxBytes": 1 << 24}
        topics = [{"topic": TOPIC, "partitions": [wanted]}]
        answer = destination.ask("Fetch", 4, maxWaitMs=20_000, minBytes=1, topics=topics)
        now, (partition,) = time.monotonic(), answer["responses"][0]["partitions"]
        if not partition["records"]:
            raise RuntimeError(f"only {len(times)} of {count} records have arrived: {partition}")
        times += [now for *_, values in wire.read_batches(partition["records"]) for _ in values]
    return times


def lag(copier: Copier) -> None:
    count, sent = int(RATE * copier.round.seconds(12)), []
    # The sender waits for no answer, so that it keeps its rate.
    data = [{"name": TOPIC, "partitionData": [{"index": 0, "records": batch(1)}]}]
    request = wire.encode_request("Produce", 3, {"transactionalId": None, "acks": 0, "topicData": data})
    copier.source.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with ThreadPoolExecutor(1) as pool:
        arrived = pool.submit(arrivals, copier.destination, ends(copier.source, TOPIC, 1)[0], count)
        began = time.monotonic()
        for number in range(count):
            time.sleep(max(0, began + number / RATE - time.monotonic()))
            sent.append(time.monotonic())
            copier.source.socket.sendall(len(request).to_bytes(4) + request)
        # The first third is the warm-up for this load.
        lags = [end - start for start, end in zip(sent, arrived.result(), strict=True)][count // 3 :]
    copier.add(f"{RATE} records a second: median lag", "ms", 1000 * statistics.median(lags))


def speed(round: Round, kind: str) -> None:
    with node(round.system.directory / f"speed-{kind}", round.system) as source:
        fill(source, [TOPIC], PARTITIONS)
        with copying(round, kind, source) as copier:
            copier.wait_for_copy([TOPIC], PARTITIONS, pause=0.1)
            share = WARM_UP_SHARE * round.warm_up_scale
            until_steady(kind, [copier.process.pid], lambda: backlog(copier, 250, False), share)
            for _ in range(round.samples):
                backlog(copier, 500, True)
            lag(copier)


def size_at_rest(copier: Copier, label: str) -> None:
    time.sleep(copier.round.seconds(5))
    seconds, before = copier.round.seconds(30 if copier.kind == "kavka" else 10), copier.cpu_seconds()
    time.sleep(seconds)
    copier.add(f"{label}: CPU at rest", "% of a core", 100 * (copier.cpu_seconds() - before) / seconds)
    status = Path(f"/proc/{copier.process.pid}/status").read_text()
    copier.add(f"{label}: peak memory", "MiB", int(status.partition("VmHWM:")[2].split()[0]) / 1024)


def many_partitions(round: Round, kinds: Sequence[str]) -> None:
    topics, partitions = [f"{TOPIC}-{it}" for it in range(WIDE_TOPICS)], max(1, int(100 * round.scale))
    label = f"{WIDE_TOPICS * partitions:,} partitions"
    with node(round.system.directory / "wide", round.system) as source:
        fill(source, topics, partitions)
        for kind in kinds:
            try:
                with copying(round, kind, source) as copier:
                    copier.wait_for_copy(topics, partitions, pause=0.5)
                    size_at_rest(copier, label)
            except TimeoutError as error:
                if kind == "kavka":
                    raise
                round.figures.peer_failures.append(f"MirrorMaker 2 with {label}: {error}")


@bench("mirror", rounds=1, seconds=280, systems=("kavka",), starts=True)
def mirror(round: Round, system: System) -> None:
    """The speed, lag and size of `kavka mirror`, beside MirrorMaker 2."""
    for kind, name in NAMES.items():
        if round.wants(f"speed of {name}"):
            speed(round, kind)
    if wanted := [kind for kind, name in NAMES.items() if round.wants(f"size of {name}")]:
        many_partitions(round, wanted)
