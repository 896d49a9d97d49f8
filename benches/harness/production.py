"""The load that production has: three replicas, TLS, SCRAM, ACLs, compression, groups and stock clients.

`--match` selects among the loads by their labels. Those with TLS share a cluster, whose JVMs warm up once.
"""

import contextlib
import dataclasses
import itertools
import os
import re
import statistics
import struct
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import secured
import servers
from certificates import Authority
from cluster import COMBINED, Cluster
from harness import free_pages, warm_up
from harness.benches import GB, Round, bench
from harness.cluster_limit import (
    NODES,
    PARTITIONS,
    PROPERTIES,
    Topic,
    topic_of_bare_program,
    topic_of_brokers,
)
from harness.clusters import SAMPLES, resident_mib, running_cluster
from harness.production_clients import CLIENTS, FRANZ_GO, JAVA, LIBRDKAFKA, Client
from harness.systems import System, note
from harness.tls import SUITE, cipher_seconds_per_gb

USER, GROUPS = "application", 2
RATE, FRANZ_GO_RATE, FULL_SPEED = 5_000, 10_000, 0
SAMPLE_SECONDS, BARE_SAMPLE_SECONDS, FULL_SPEED_RECORDS = 3, 1.5, 150_000
# A rate is kept if both groups have read the median sample within this multiple of its planned time.
LATENESS_MAX = 1.1
# All warm-ups of a cluster share this time. With kavka, only the Java client needs it.
WARM_UP_SECONDS = {"apache": 600, "kavka": 90}
# A warm-up leaves this share of that time to each later one.
WARM_UP_RESERVE = 0.04
# The bytes that the generator's batch of one record has beside the value.
BATCH_OVERHEAD = 70


@dataclasses.dataclass(frozen=True)
class Setup:
    client: Client
    codec: str
    linger_ms: int | None = None
    is_secured: bool = True


@dataclasses.dataclass(frozen=True)
class Load:
    label: str
    setup: Setup
    rate: int


LOADS = [
    *(
        Load(f"{client}, {codec}, {pace}", Setup(CLIENTS[client], codec), rate)
        for client in (JAVA, LIBRDKAFKA)
        for codec in ("zstd", "lz4")
        for pace, rate in ((f"{RATE:,} a second", RATE), ("full speed", FULL_SPEED))
    ),
    Load("franz-go, zstd, linger 50 ms", Setup(CLIENTS[FRANZ_GO], "zstd", 50), FRANZ_GO_RATE),
    Load("franz-go, lz4, linger 5 ms", Setup(CLIENTS[FRANZ_GO], "lz4", 5), FRANZ_GO_RATE),
    # A batch is full before this linger ends.
    Load("franz-go, plain, batches of 1 MB", Setup(CLIENTS[FRANZ_GO], "none", 1000, False), FRANZ_GO_RATE),
]


@dataclasses.dataclass(frozen=True)
class MeanBatch:
    records: float
    size: float


@dataclasses.dataclass(frozen=True)
class Sample:
    seconds: float
    latency_ms: Mapping[str, float]
    broker_cpu_seconds: float
    client_cpu_seconds: float


def clients(match: str) -> set[Client]:
    return {load.setup.client for load in LOADS if re.search(match, load.label)}


def cpu_seconds(*pids: int) -> float:
    """Reads the clocks that clock_getcpuclockid names, as the ticks of /proc are too coarse for a sample."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def secure(cluster: Cluster) -> None:
    """The listener PLAINTEXT stays, for the harness itself."""
    authority = Authority(cluster.directory / "authority")
    identity = authority.issue("node")
    cluster.format_arguments = secured.add_scram_arguments(USER)
    cluster.properties = {
        **secured.AUTHORIZER,
        **authority.trust_store(),
        **identity.key_store(),
        **{f"listener.name.clients.{key}": value for key, value in secured.scram().items()},
        "super.users": "User:ANONYMOUS;User:CN=node",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CLIENTS:SASL_SSL,BROKERS:SSL,CONTROLLER:SSL",
        "inter.broker.listener.name": "BROKERS",
        "sasl.enabled.mechanisms": secured.DEFAULT_SCRAM,
        "ssl.cipher.suites": SUITE,
        "listener.name.brokers.ssl.client.auth": "required",
        "listener.name.controller.ssl.client.auth": "required",
        "group.initial.rebalance.delay.ms": 0,
        **cluster.properties,
    }
    for node in cluster.brokers:
        node.other_ports = dict(zip(("CLIENTS", "BROKERS"), servers.free_ports(2), strict=True))
        node.controller_access = {"tls": authority.client_context(identity)}


@dataclasses.dataclass
class Application:
    """The producer and the two groups of one topic."""

    client: Client
    topic: Topic
    sent: int = 0
    # Whether the client's compiler, if it has one, was nearly idle in the last run.
    is_warm: bool = False

    def run(self, records: int, rate: int) -> Sample:
        pid = self.client.running().pid
        compiler = warm_up.compiler_cpu_seconds([pid])
        brokers, client = cpu_seconds(*self.topic.pids), cpu_seconds(pid)
        elapsed_us, p50_us, p99_us = self.client.ask("run", records, rate)
        brokers, client = cpu_seconds(*self.topic.pids) - brokers, cpu_seconds(pid) - client
        self.is_warm = warm_up.compiler_cpu_seconds([pid]) - compiler <= warm_up.COMPILER_SHARE_MAX * client
        self.sent += records
        return Sample(elapsed_us / 1e6, {"p50": p50_us / 1e3, "p99": p99_us / 1e3}, brokers, client)


@contextlib.contextmanager
def running_application(system: System, cluster: Cluster, setup: Setup) -> Iterator[Application]:
    with (
        topic_of_brokers(system, cluster, PARTITIONS, False) as topic,
        application_of(topic, cluster, setup) as application,
    ):
        yield application


@contextlib.contextmanager
def application_of(topic: Topic, cluster: Cluster, setup: Setup) -> Iterator[Application]:
    node, client = cluster[1], setup.client
    address = f"{node.host}:{node.other_ports['CLIENTS']}" if setup.is_secured else node.address
    authority = cluster.properties["ssl.truststore.location"] if setup.is_secured else ""
    application, login = Application(client, topic), (USER, secured.password_of(USER))
    try:
        client.ask("open", address, topic.name, setup.codec, authority, *login, setup.linger_ms)
        # This waits until the clients have logged in and the groups have formed.
        application.run(100, RATE)
        yield application
        client.ask("close")
    except BaseException:
        client.kill()
        raise
    for group in (f"{topic.name}-{number}" for number in range(GROUPS)):
        if (committed := committed_records(cluster, group)) != application.sent:
            raise RuntimeError(f"{client.name} has committed {committed} of {application.sent} records")


def committed_records(cluster: Cluster, group: str) -> int:
    coordinator = cluster[cluster[1].ask("FindCoordinator", 3, key=group)["nodeId"]]
    topics = coordinator.ask("OffsetFetch", 7, groupId=group, topics=None)["topics"]
    return sum(partition["committedOffset"] for topic in topics for partition in topic["partitions"])


@bench("production", rounds=1, seconds=840, starts=True)
def production(round: Round, system: System) -> None:
    """Stock clients with TLS, SCRAM, ACLs, compression and two groups, on three replicas."""
    loads = [load for load in LOADS if round.wants(load.label)]
    if system.kind == "bare":
        return measure_limits(round, loads)
    for is_secured, of_cluster in itertools.groupby(loads, lambda load: load.setup.is_secured):
        measure_brokers(round, list(of_cluster), is_secured)


def measure_brokers(round: Round, loads: Sequence[Load], is_secured: bool) -> None:
    seconds = WARM_UP_SECONDS[round.system.kind] * round.warm_up_scale
    reserve = seconds * WARM_UP_RESERVE
    spare = seconds - reserve * len(loads)
    resident = []
    configure = secure if is_secured else None
    with running_cluster(round.system, [COMBINED] * NODES, PROPERTIES, configure) as cluster:
        if is_secured:
            secured.allow(cluster, f"User:{USER}", "load-")
        for setup, of_setup in itertools.groupby(loads, lambda load: load.setup):
            with running_application(round.system, cluster, setup) as application:
                for load in of_setup:
                    note(f"  {load.label}")
                    deadline = time.monotonic() + spare + reserve
                    warm(round, application, load, deadline)
                    spare = max(0, deadline - time.monotonic())
                    measure(round, application, load, cluster[1].data)
                    resident.append(resident_mib(cluster.brokers))
    if is_secured:
        round.lower("resident memory of the three nodes", "MiB", max(resident))


def sample_records(round: Round, load: Load) -> int:
    return max(1000, int((load.rate * SAMPLE_SECONDS or FULL_SPEED_RECORDS) * round.scale))


def warm(round: Round, application: Application, load: Load, deadline: float) -> None:
    def step() -> None:
        application.run(sample_records(round, load), load.rate)

    with warm_up.compilers_first([application.client.running().pid]):
        share = (deadline - time.monotonic()) / warm_up.SECONDS_MAX
        warm_up.until_steady(round.system.kind, application.topic.pids, step, share)
        while not application.is_warm and time.monotonic() < deadline:
            step()
    if not application.is_warm:
        note("    the client is NOT steady")


def measure(round: Round, application: Application, load: Load, data: Path) -> None:
    label, records, segments = load.label, sample_records(round, load), f"{application.topic.name}-*/*.log"
    sizes = {path: path.stat().st_size for path in data.glob(segments)}
    # A smaller run is for profiles and trials, in which the nodes are slowed down or cold.
    is_full_size = round.scale >= 1
    if is_full_size:
        free_pages.touch(0)
    samples = [application.run(records, load.rate) for _ in range(SAMPLES)]
    for sample in samples:
        round.lower(f"{label}: CPU", "us/record", sample.broker_cpu_seconds / records * 1e6)
        if load.rate == FULL_SPEED:
            round.higher(f"{label}: throughput", "records/s", records / sample.seconds)
            round.lower(f"{label}: the clients' CPU", "us/record", sample.client_cpu_seconds / records * 1e6)
        elif load.setup.linger_ms is None:
            for quantile, latency in sample.latency_ms.items():
                round.lower(f"{label}: end to end {quantile}", "ms", latency)
    batches = [size for path in data.glob(segments) for size in batch_sizes(path, sizes.get(path, 0))]
    # kavka runs after Apache Kafka, so the limit is that of kavka's batches.
    round.shared[label] = batch = MeanBatch(SAMPLES * records / len(batches), statistics.mean(batches))
    rate = records / statistics.median(sample.seconds for sample in samples)
    note(f"    {rate:,.0f} records a second, in batches of {batch.records:.1f} with {batch.size:,.0f} bytes")
    if is_full_size and rate * LATENESS_MAX < load.rate:
        round.figures.failures.append(f"production on {round.system.kind}: {label}: the rate was {rate:,.0f}")


def batch_sizes(segment: Path, position: int) -> Iterator[int]:
    header = struct.Struct(">8xi")
    with segment.open("rb") as file:
        while found := os.pread(file.fileno(), header.size, position):
            size = header.size + header.unpack(found)[0]
            position += size
            yield size


def measure_limits(round: Round, loads: Sequence[Load]) -> None:
    decrypt, encrypt = cipher_seconds_per_gb("-decrypt") / GB, cipher_seconds_per_gb() / GB
    for_a_byte = NODES * decrypt + (NODES - 1 + GROUPS) * encrypt
    for load in loads:
        batch = round.shared.get(load.label)
        if not isinstance(batch, MeanBatch):
            raise RuntimeError(f"{load.label}: the limit needs the batches of a broker in the same run")
        with topic_of_bare_program(round.system, PARTITIONS, False) as topic:
            measure_limit(round, topic, load, batch, for_a_byte * batch.size if load.setup.is_secured else 0)


def measure_limit(round: Round, topic: Topic, load: Load, batch: MeanBatch, cipher_seconds: float) -> None:
    """`cipher_seconds` are those of one batch. There is no latency, because the generator does not linger."""
    size, rate = int(batch.size) - BATCH_OVERHEAD, load.rate / batch.records
    amount = {"rate": rate, "seconds": BARE_SAMPLE_SECONDS}
    if load.rate == FULL_SPEED:
        amount = {"bytes": int(sample_records(round, load) / batch.records * size)}
    free_pages.touch(0)
    for _ in range(SAMPLES):
        before = cpu_seconds(*topic.pids)
        done = topic.run(producers=1, consumers=GROUPS, batch_records=1, record_size=size, **amount)
        cpu, batches = cpu_seconds(*topic.pids) - before, done["produced_requests"]
        round.lower(f"{load.label}: CPU", "us/record", (cpu / batches + cipher_seconds) / batch.records * 1e6)
        if load.rate == FULL_SPEED:
            seconds = done["seconds"] / batches + cipher_seconds / (os.cpu_count() or 1)
            round.higher(f"{load.label}: throughput", "records/s", batch.records / seconds)
