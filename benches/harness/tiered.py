"""Tiered storage: what uploads cost, how quickly a cold consumer is served, and what producers notice.

`--match directory` selects the comparison with Apache Kafka and Aiven's plug-in, both on a directory.
`--match S3` selects kavka alone on SeaweedFS, with 50 ms added to each request.

Both brokers get the same file: chunks of 4 MiB, no compression and no encryption. The plug-in caches nothing
by default, so it gets its chunk cache in memory, as large as kavka's cache, and prefetches 16 MiB. The JVM
repeats all that is measured until it is warm.

"Cold" means that the records are neither on the broker's disk nor in its cache. The directory is in the page
cache for both. kavka syncs each object and verifies each batch that it uploads; the plug-in does neither.
Sizes are of batches as they are stored, not of their values.
"""

import concurrent.futures
import contextlib
import fcntl
import os
import re
import socket
import socketserver
import statistics
import struct
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import tiering_plugin
import tiering_stores
import wire
from cluster import wait_for
from harness import free_pages, warm_up
from harness.benches import GB, LATENCY_RATE, MB, Round, bench
from harness.systems import Report, System
from tiering import EARLIEST_LOCAL, TOPIC_RESOURCE

DIRECTORY, S3 = "directory", "S3"
CACHE_BYTES = 256 << 20
PREFETCH_BYTES = 16 << 20
SEGMENT_BYTES = 128 << 20
DELAY_SECONDS = 0.05
RECORD_BYTES = 1024
FIRST_RECORD_SAMPLES = 5
# A request of the generator holds 16 KiB, so these are 49 MB/s.
UPLOAD_RATE = 3000
# Both brokers can serve a cold consumer at this rate.
READ_RATE = 100 * MB
# SeaweedFS compresses what it can, and then unpacks megabytes for each range that is read. That costs it more
# than a core for 100 MB/s, so it gets batches that the producer has compressed.
INCOMPRESSIBLE = {"compression": "zstd", "batch_records": 256}
TIERED = {"remote.storage.enable": "true", "local.retention.bytes": "1"}
PROPERTIES = {
    "remote.log.manager.task.interval.ms": 500,
    "log.retention.check.interval.ms": 500,
    "log.initial.task.delay.ms": 500,
    "log.segment.delete.delay.ms": 500,
    "rlmm.config.remote.log.metadata.topic.num.partitions": 3,
    "rlmm.config.remote.log.metadata.topic.replication.factor": 1,
    "rlmm.config.remote.log.metadata.topic.min.isr": 1,
}


def install(match: str) -> None:
    """Fetches what the selected parts need, while there is still a network."""
    if re.search(match, DIRECTORY):
        tiering_plugin.class_path()
    if re.search(match, S3):
        with tiering_stores.S3():
            pass


class DelayingProxy(socketserver.ThreadingTCPServer):
    """Holds each HTTP request back before it passes it on. The kernel moves the bytes, not Python.

    It parses nothing: a client that does not pipeline begins a request when it sends after an answer.
    """

    daemon_threads = True
    request_queue_size = 128
    PIPE_BYTES = 1 << 20

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.target = ("127.0.0.1", port)
        self.endpoint = f"http://127.0.0.1:{self.server_address[1]}"
        self.delay_seconds = 0.0

    @contextlib.contextmanager
    def serving(self) -> Iterator[None]:
        with self:
            threading.Thread(target=self.serve_forever, daemon=True).start()
            try:
                yield
            finally:
                self.shutdown()

    def finish_request(self, request: Any, client_address: Any) -> None:
        is_between_requests = threading.Event()
        is_between_requests.set()

        def pass_answers() -> None:
            for _ in self._pieces(server, request):
                is_between_requests.set()

        with socket.create_connection(self.target) as server:
            answers = threading.Thread(target=pass_answers, daemon=True)
            answers.start()
            for _ in self._pieces(request, server):
                if is_between_requests.is_set():
                    is_between_requests.clear()
                    time.sleep(self.delay_seconds)
            answers.join()

    def _pieces(self, source: socket.socket, target: socket.socket) -> Iterator[None]:
        """Copies until the source ends, and yields after a piece has come and before it is passed on."""
        out_of_pipe, into_pipe = os.pipe()
        try:
            with contextlib.suppress(PermissionError):
                fcntl.fcntl(into_pipe, fcntl.F_SETPIPE_SZ, self.PIPE_BYTES)
            with contextlib.suppress(ConnectionError):
                target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                while left := os.splice(source.fileno(), into_pipe, self.PIPE_BYTES):
                    yield
                    while left:
                        left -= os.splice(out_of_pipe, target.fileno(), left)
        finally:
            os.close(out_of_pipe)
            os.close(into_pipe)
            with contextlib.suppress(OSError):
                target.shutdown(socket.SHUT_RDWR)


def scaled(round: Round, size: int) -> int:
    return int(size * min(1, round.scale))


def start(round: Round, system: System, store: Mapping[str, object], environment: Mapping[str, str]) -> None:
    # The caches shrink with the topics, or a small run would not be cold.
    cache = max(2 * PREFETCH_BYTES, scaled(round, CACHE_BYTES))
    caches = {"kavka.remote.cache.bytes": cache, **tiering_plugin.memory_cache(cache, PREFETCH_BYTES)}
    # The lines of --set come last, so that they win.
    lines = [*(f"{key}={it}" for key, it in {**PROPERTIES, **caches, **store}.items()), *system.properties]
    with system.config_path.open("a") as file:
        file.writelines(f"{line}\n" for line in lines)
    system.spawn(["env", *(f"{name}={value}" for name, value in environment.items()), *system.command()])
    system.load("first", topic="warm-up-first", timeout=60)


def ask(system: System, api: str, version: int, **fields: Any) -> Report:
    with wire.Connection(system.address) as connection:
        return dict(connection.ask(api, version, **fields))


class Topic:
    """A topic of one partition. It is filled before it is tiered, so that the uploads are measured alone."""

    def __init__(self, system: System, segment_bytes: int) -> None:
        system.topics += 1
        self.system, self.name = system, f"tiered-{system.topics}"
        self.segment_bytes = max(1 << 20, segment_bytes)
        # This many records are in closed segments, and so will be in the store alone.
        self.records = self.stored_bytes = 0
        system.load("create", topic=self.name, configs=f"segment.bytes={self.segment_bytes}")

    def fill(self, segments: int, **batches: object) -> Topic:
        """Writes until this many segments are closed."""
        step = max(1, segments // 4) * self.segment_bytes + MB // 2
        while len(files := self._segment_files()) <= segments:
            self.system.load("run", topic=self.name, producers=1, bytes=step, **batches)
        self.records = int(files[-1].stem)
        self.stored_bytes = sum(path.stat().st_size for path in files[:-1])
        return self

    def note_last_roll(self) -> Topic:
        """For a topic that was tiered before others wrote to it."""
        self.records = int(self._segment_files()[-1].stem)
        return self

    def _segment_files(self) -> list[Path]:
        return sorted((self.system.directory / "data" / f"{self.name}-0").glob("*.log"))

    def tier(self) -> Topic:
        configs = [{"name": key, "value": value} for key, value in TIERED.items()]
        resource = {"resourceType": TOPIC_RESOURCE, "resourceName": self.name, "configs": configs}
        answer = ask(self.system, "IncrementalAlterConfigs", 1, resources=[resource])["responses"][0]
        if answer["errorCode"]:
            raise RuntimeError(f"{self.name} cannot be tiered: {answer}")
        return self

    def wait_until_remote_only(self) -> Topic:
        topics = [{"name": self.name, "partitions": [{"partitionIndex": 0, "timestamp": EARLIEST_LOCAL}]}]

        def local_start() -> int:
            answer = ask(self.system, "ListOffsets", 8, replicaId=-1, topics=topics)
            return int(answer["topics"][0]["partitions"][0]["offset"])

        wait_for(f"{self.name} to leave the disk", lambda: local_start() >= self.records)
        return self

    def read(self) -> Report:
        return self.system.load("run", topic=self.name, consumers=1, bytes=self.records * RECORD_BYTES)

    def read_steadily(self, is_done: Callable[[], bool]) -> None:
        """Fetches a megabyte at a time at READ_RATE, and begins again at the end. All batches are alike."""
        offset, due = 0, time.monotonic()
        with wire.Connection(self.system.address) as connection:
            while not is_done():
                wanted = [
                    {"topic": self.name, "partitions": [{"fetchOffset": offset, "partitionMaxBytes": MB}]}
                ]
                answer = connection.ask("Fetch", 12, maxWaitMs=500, minBytes=1, topics=wanted)
                if records := answer["responses"][0]["partitions"][0]["records"]:
                    first, length, last_delta = struct.unpack_from(">qi11xi", records)
                    offset = first + len(records) // (12 + length) * (last_delta + 1)
                    offset, due = (offset if offset < self.records else 0), due + len(records) / READ_RATE
                time.sleep(max(0, due - time.monotonic()))

    def first_record_ms(self) -> float:
        """It asks for what a consumer asks for by default, and repeats an empty fetch as a consumer does."""
        topics = [{"topic": self.name, "partitions": [{"fetchOffset": 0, "partitionMaxBytes": 1 << 20}]}]
        with wire.Connection(self.system.address) as connection:
            began = time.monotonic()
            while time.monotonic() - began < 30:
                answer = connection.ask("Fetch", 12, maxWaitMs=500, minBytes=1, topics=topics)
                if answer["responses"][0]["partitions"][0]["records"]:
                    return (time.monotonic() - began) * 1000
        raise RuntimeError(f"no record of {self.name} has come: {answer}")


def upload(round: Round, system: System, label: str, **batches: object) -> Topic:
    """The topic is four times as large as the cache, so that a reader who begins again is still cold."""
    topic = Topic(system, scaled(round, SEGMENT_BYTES)).fill(int(8 * max(1, round.scale)), **batches)
    os.sync()
    free_pages.touch(topic.stored_bytes)
    before = system.cpu_seconds()
    topic.tier().wait_until_remote_only()
    seconds = system.cpu_seconds() - before
    round.lower(f"{label}: upload, CPU", "s/GB", seconds / (topic.stored_bytes / GB))
    os.sync()
    return topic


def cold_read(round: Round, topic: Topic, label: str) -> None:
    done = topic.read()
    size = done["fetched_wire_bytes"]
    round.higher(f"{label}: cold consumer", "MB/s", size / MB / done["seconds"])
    round.lower(f"{label}: cold consumer, CPU", "s/GB", done["broker_cpu_seconds"] / (size / GB))


def unread_topics(round: Round, system: System, **batches: object) -> list[Topic]:
    """Neither the manifests nor the indexes of these are cached."""
    size = scaled(round, PREFETCH_BYTES)
    topics = [Topic(system, size).fill(1, **batches).tier() for _ in range(FIRST_RECORD_SAMPLES)]
    return [topic.wait_until_remote_only() for topic in topics]


def first_records(round: Round, topics: list[Topic], label: str) -> None:
    samples = []
    for topic in topics:
        samples.append(topic.first_record_ms())
        # What this fetch reads ahead must not slow the next one down.
        time.sleep(0.2)
    round.lower(f"{label}: cold consumer, first record", "ms", statistics.median(samples))


def produce_steadily(system: System, topic: str, seconds: float) -> Report:
    options = {"producers": 4, "partitions": 6, "batch_records": 4, "rate": LATENCY_RATE}
    return system.load("run", topic=topic, seconds=seconds, skip_ms=int(seconds * 100), **options)


def produce_beside_reader(system: System, topic: str, seconds: float, cold: Topic) -> Report:
    """The consumer reads as quickly as it is served, so the quicker broker also has more to do."""
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        producing = pool.submit(produce_steadily, system, topic, seconds)
        while not producing.done():
            cold.read()
        return producing.result()


def produce_beside_steady_reader(system: System, topic: str, seconds: float, cold: Topic) -> Report:
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        producing = pool.submit(produce_steadily, system, topic, seconds)
        cold.read_steadily(producing.done)
        return producing.result()


def produce_beside_writes(
    round: Round, system: System, topic: str, seconds: float, is_tiered: bool
) -> Report:
    """Small segments make sure that several are closed within these seconds."""
    growing = Topic(system, scaled(round, SEGMENT_BYTES // 4))
    if is_tiered:
        growing.tier()
    free_pages.touch(growing.segment_bytes)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        producing = pool.submit(produce_steadily, system, topic, seconds)
        system.load("run", topic=growing.name, producers=1, rate=scaled(round, UPLOAD_RATE), seconds=seconds)
    if is_tiered:
        growing.note_last_roll().wait_until_remote_only()
    os.sync()
    return producing.result()


def on_a_directory(round: Round, system: System) -> None:
    start(round, system, tiering_plugin.settings(system.directory / "bucket"), {})
    local = system.topic(6)

    def step() -> None:
        # Many small segments also warm the code that runs once for each.
        topic = Topic(system, scaled(round, SEGMENT_BYTES // 8)).fill(12).tier().wait_until_remote_only()
        for _ in range(2):
            topic.read()
        system.load("run", topic=local, producers=4, partitions=6, batch_records=4, bytes=round.bytes(40))

    warm_up.until_steady(system.kind, [system.pid], step, round.warm_up_scale)
    first_records(round, unread_topics(round, system), DIRECTORY)
    for _ in range(round.samples):
        sample_directory(round, system, local)


def sample_directory(round: Round, system: System, local: str) -> None:
    """`local` is the topic of the producers whose latency is measured."""
    cold = upload(round, system, DIRECTORY)
    cold_read(round, cold, DIRECTORY)
    seconds = round.seconds(4)
    for case, done in (
        ("alone", produce_steadily(system, local, seconds)),
        ("beside a cold consumer", produce_beside_reader(system, local, seconds, cold)),
        (f"beside one of {READ_RATE // MB} MB/s", produce_beside_steady_reader(system, local, seconds, cold)),
        ("beside uploads", produce_beside_writes(round, system, local, seconds, is_tiered=True)),
        (
            "beside the same writes, not tiered",
            produce_beside_writes(round, system, local, seconds, is_tiered=False),
        ),
    ):
        round.lower(f"{DIRECTORY}: produce p99 {case}", "us", done["produce_us"]["p99"])
    round.lower(f"{DIRECTORY}: resident memory", "MiB", system.memory_mib()[0])


def on_s3(round: Round, system: System) -> None:
    """The read without a delay shows what the server and the proxy can carry on this machine."""
    with tiering_stores.S3(system.directory) as store, (proxy := DelayingProxy(store.port)).serving():
        through_proxy = store.properties | {"rsm.config.storage.s3.endpoint.url": proxy.endpoint}
        start(round, system, through_proxy, store.environment)
        unread = unread_topics(round, system, **INCOMPRESSIBLE)
        cold = upload(round, system, S3, **INCOMPRESSIBLE)
        proxy.delay_seconds = DELAY_SECONDS
        label = f"{S3}, {DELAY_SECONDS * 1000:.0f} ms added"
        first_records(round, unread, label)
        cold_read(round, cold, label)
        proxy.delay_seconds = 0
        cold_read(round, cold, S3)
        system.stop()


@bench("tiered", rounds=3, seconds=280, systems=("apache", "kavka"), starts=True)
def tiered(round: Round, system: System) -> None:
    """Uploads and cold reads beside Apache Kafka with Aiven's plug-in, and kavka alone on a slow S3."""
    if round.wants(DIRECTORY):
        on_a_directory(round, system)
    if round.wants(S3) and system.kind == "kavka":
        system.fresh()
        on_s3(round, system)
