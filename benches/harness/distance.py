"""The mirror with a source that is far away, and the backup with a store that is.

benches/loads.md has the method.
"""

import contextlib
import math
import re
import signal
import subprocess
import tempfile
import time
import uuid
from collections.abc import Iterator, Sequence
from pathlib import Path

import servers
import wire
from cluster import BROKER, COMBINED, KAVKA, Cluster, Node, kafka_uuid, wait_for
from harness.backup import peak_mib
from harness.benches import MB, Round, bench
from harness.far_away import KEYS_IN_A_PAGE, Bucket, Link
from harness.mirror import BATCH_RECORDS, RECORD_BYTES, batch, ends, produce
from harness.systems import System
from old_kafka import OldKafka

SOURCE_SECONDS, STORE_SECONDS = 0.06, 0.05
BROKERS = 10
OLD_VERSION = "2.8.2"
OLD_PROMOTION = f"promotion from {OLD_VERSION}"
SETUP_SECONDS_MAX = 300


def install(match: str) -> None:
    if re.search(match, OLD_PROMOTION) and not servers.maven_libs(
        f"old-kafka-{OLD_VERSION}", "operations/mirror/old-kafka", OLD_VERSION
    ):
        raise RuntimeError(f"Kafka {OLD_VERSION} needs java and mvn, which are not installed")


def scaled(round: Round, count: int) -> int:
    return max(1, int(count * round.scale))


class OwnCluster(Cluster):
    """A restore into a cluster with the backup's id would wait for the backup to notice its loss."""

    def _format_arguments(self, node: Node) -> list[str]:
        own = kafka_uuid(uuid.uuid5(uuid.NAMESPACE_URL, str(self.directory))).replace("-", "_")
        return [own if it == servers.CLUSTER_ID else it for it in super()._format_arguments(node)]


def cluster(round: Round, name: str, size: int = 1) -> Cluster:
    nodes = [Node(it, KAVKA, COMBINED if it == 1 else BROKER) for it in range(1, size + 1)]
    directory = Path(tempfile.mkdtemp(prefix=name, dir=round.system.directory))
    return OwnCluster(
        nodes, properties=dict(it.split("=", 1) for it in round.system.properties), directory=directory
    )


def put_behind(link: Link, source: Cluster) -> str:
    """Lets the brokers advertise addresses behind the link, and returns the first."""
    far = [link.to(node.address) for node in source.brokers]
    for node, address in zip(source.brokers, far, strict=True):
        controller = f",CONTROLLER://{node.controller_address}" if node.is_controller else ""
        node.properties["advertised.listeners"] = f"PLAINTEXT://{address}{controller}"
    return far[0]


def create(source: wire.Connection, topics: Sequence[str], partitions: int) -> None:
    """The one broker must lead all partitions."""
    for topic in topics:
        wanted = {"name": topic, "numPartitions": partitions, "replicationFactor": 1}
        source.ask("CreateTopics", 7, topics=[wanted], timeoutMs=60_000)
    wait_for("the topics", lambda: have_end(source, topics, partitions, 0), SETUP_SECONDS_MAX)


def have_end(broker: wire.Connection, topics: Sequence[str], partitions: int, end: int) -> bool:
    return all(set(ends(broker, it, partitions)) == {end} for it in reversed(topics))


@contextlib.contextmanager
def started(*words: object, bucket: Bucket | None = None) -> Iterator[subprocess.Popen[bytes]]:
    """It adds what the process has printed to an error."""
    command, environment = [servers.kavka_binary(), *map(str, words)], bucket.environment if bucket else None
    with (
        tempfile.TemporaryFile() as log,
        subprocess.Popen(command, stdout=log, stderr=log, env=environment) as process,
    ):
        try:
            yield process
        except Exception as error:
            log.seek(0)
            raise RuntimeError(f"{error}\n{log.read().decode()[-3000:]}") from error
        finally:
            process.kill()


def run(*words: object, bucket: Bucket | None = None) -> tuple[float, float]:
    """Returns the seconds that a command takes, and its peak memory in MiB."""
    began, peak = time.monotonic(), 0.0
    with started(*words, bucket=bucket) as process:
        while latest := peak_mib(process.pid):
            peak = latest
            time.sleep(0.01)
        if process.wait():
            raise RuntimeError(f"kavka {words[0]} has failed")
    return time.monotonic() - began, peak


def mirror_file(source: str, destination: Cluster) -> Path:
    file = destination.directory / "far.properties"
    file.write_text(
        f"source.bootstrap.servers={source}\ndestination.bootstrap.servers={destination.bootstrap}\n"
    )
    return file


def busy_partition(round: Round) -> None:
    link, source = Link(), cluster(round, "source", BROKERS)
    far = put_behind(link, source)
    with source, cluster(round, "copy", BROKERS) as copy:
        source.create_topic("busy", replicas=[[1]])
        # These give nearly each pair of brokers a partition.
        for index in range(3 * BROKERS):
            source.create_topic(f"idle-{index}", replicas=[[node.id] for node in source.brokers])
        with started("mirror", "run", mirror_file(far, copy)) as copier, source[1].connect() as origin:
            records = batch(4 * BATCH_RECORDS)
            produce(origin, "busy", 1, records)
            wait_for("the copy", lambda: copy.partitions("busy") and copy.leader("busy") > 0)
            with copy[copy.leader("busy")].connect() as leader:

                def has_caught_up() -> bool:
                    return ends(leader, "busy", 1) == ends(origin, "busy", 1)

                wait_for("the first batch", has_caught_up)
                link.seconds = SOURCE_SECONDS
                for _ in range(round.samples):
                    count = max(1, round.bytes(400) // len(records))
                    copier.send_signal(signal.SIGSTOP)
                    for _ in range(count):
                        produce(origin, "busy", 1, records)
                    began = time.monotonic()
                    copier.send_signal(signal.SIGCONT)
                    wait_for("the backlog", has_caught_up, SETUP_SECONDS_MAX)
                    rate = count * len(records) / MB / (time.monotonic() - began)
                    round.higher("one busy partition: throughput", "MB/s", rate)


def commit(source: wire.Connection, group: str, topic: str, partitions: int) -> None:
    offsets = [{"partitionIndex": index, "committedOffset": 1} for index in range(partitions)]

    def is_taken() -> bool:
        source.ask("FindCoordinator", 3, key=group)
        answer = source.ask("OffsetCommit", 8, groupId=group, topics=[{"name": topic, "partitions": offsets}])
        return not any(it["errorCode"] for it in answer["topics"][0]["partitions"])

    wait_for("a commit", is_taken)


def promotion(round: Round, label: str, link: Link, near: str, far: str) -> None:
    topics, partitions = [f"load-{it}" for it in range(scaled(round, 100))], 100
    groups = [f"group-{it}" for it in range(5 * len(topics))]
    with wire.Connection(near, timeout=SETUP_SECONDS_MAX) as source:
        create(source, topics, partitions)
        for topic in topics:
            produce(source, topic, partitions, batch(1))
        for index, group in enumerate(groups):
            commit(source, group, topics[index % len(topics)], partitions)
    with cluster(round, "copy") as copy, copy[1].connect() as here:
        file = mirror_file(far, copy)
        with started("mirror", "run", file):
            wait_for("the records", lambda: have_end(here, topics, partitions, 1), SETUP_SECONDS_MAX, 1)

            def has_positions() -> bool:
                wanted = [{"groupId": it, "topics": None} for it in groups]
                answers = here.ask("OffsetFetch", 8, groups=wanted)["groups"]
                return all(
                    it["topics"] and it["topics"][0]["partitions"][0]["committedOffset"] for it in answers
                )

            wait_for("the positions", has_positions, SETUP_SECONDS_MAX, 2)
            link.seconds = SOURCE_SECONDS
            seconds, peak = run("mirror", "promote", file, "--topics", ".*")
    round.lower(f"{label}: time", "s", seconds)
    round.lower(f"{label}: peak memory", "MiB", peak)


def promotion_from_kavka(round: Round) -> None:
    link, source = Link(), cluster(round, "source")
    far = put_behind(link, source)
    with source:
        promotion(round, "promotion from kavka", link, source.bootstrap, far)


def promotion_from_old_kafka(round: Round) -> None:
    link, source = Link(), OldKafka(OLD_VERSION, Path(tempfile.mkdtemp(dir=round.system.directory)))
    far = link.to(source.bootstrap)
    settings = {"advertised.listeners": f"PLAINTEXT://{far}", "log.index.size.max.bytes": 4096}
    with source.running(settings):
        promotion(round, OLD_PROMOTION, link, source.bootstrap, far)


def small_objects(round: Round) -> None:
    bucket, topics, checkpoints = Bucket(), [f"load-{it}" for it in range(8)], scaled(round, 300)
    with cluster(round, "source") as node, node[1].connect() as source:
        create(source, topics, 1)
        at_node = ["--bootstrap-server", node.bootstrap]
        for _ in range(checkpoints):
            for topic in topics:
                produce(source, topic, 1, batch(2))
            run("backup", "run", "--once", "--to", bucket.URL, *at_node, bucket=bucket)
    bucket.seconds = STORE_SECONDS

    def measure(name: str, *words: str) -> None:
        bucket.requests.clear()
        seconds, peak = run(*words, "--from", bucket.URL, bucket=bucket)
        round.lower(f"small objects, {name}: time", "s", seconds)
        round.lower(f"small objects, {name}: reads", "requests", bucket.requests["GET"])
        round.lower(f"small objects, {name}: peak memory", "MiB", peak)

    for _ in range(round.samples):
        measure("verify", "backup", "verify")
        with cluster(round, "copy") as copy, copy[1].connect() as here:
            measure("restore", "restore", "--bootstrap-server", copy.bootstrap)
            if not have_end(here, topics, 1, 2 * checkpoints):
                raise RuntimeError("the restore lacks records")


def writes(round: Round) -> None:
    bucket, topics, interval = Bucket(), [f"load-{it}" for it in range(1000)], math.ceil(round.seconds(60))
    bucket.seconds = STORE_SECONDS
    partition = {"index": 0, "records": batch(5 * MB // len(topics) // RECORD_BYTES + 1)}
    data = [{"name": it, "partitionData": [partition]} for it in topics]

    def checkpoints() -> int:
        """Only those that are complete count."""
        found = [it for key, it in bucket.objects.copy().items() if "/checkpoints/" in key]
        return sum(b'"complete_ms":null' not in it for it in found)

    with cluster(round, "source") as node, node[1].connect() as source:
        create(source, topics, 1)
        flags = ["--to", bucket.URL, "--interval", f"{interval}s", "--bootstrap-server", node.bootstrap]
        with started("backup", "run", *flags, bucket=bucket) as process:
            # The first checkpoint comes early, as soon as the backup is complete.
            first = wait_for("the first checkpoint", checkpoints)
            began, before = time.monotonic(), bucket.requests["PUT"]
            for second in range(interval + SETUP_SECONDS_MAX):
                time.sleep(max(0, began + second - time.monotonic()))
                if checkpoints() > first:
                    break
                source.ask("Produce", 3, transactionalId=None, acks=1, timeoutMs=30_000, topicData=data)
            else:
                raise RuntimeError("no second checkpoint was written")
            round.lower(
                "1,000 busy topics: writes for a checkpoint", "requests", bucket.requests["PUT"] - before
            )
            round.lower("1,000 busy topics: peak memory", "MiB", peak_mib(process.pid))


def expiry(round: Round) -> None:
    bucket = Bucket()
    with cluster(round, "source") as node:
        node.create_topic("load")
        command = ["backup", "run", "--once", "--to", bucket.URL, "--bootstrap-server", node.bootstrap]
        for _ in range(2):
            run(*command, bucket=bucket)
        time.sleep(2)
        # The objects of a later checkpoint stay, and are listed before those that have expired.
        staying, expired = scaled(round, 200_000), scaled(round, 110_000)
        for folder, checkpoint, count in ((1, 1000, staying), (2, 1, expired)):
            prefix = f"backup/topics/{folder:016x}/{checkpoint:012}"
            bucket.objects |= {f"{prefix}-{it:064x}.records": b"" for it in range(count)}
        bucket.requests.clear()
        run(*command, "--keep", "1s", bucket=bucket)
    if not expired <= bucket.requests["DELETE"] < expired + 10:
        raise RuntimeError(f"{expired} objects had expired, but the store has got {bucket.requests}")
    listings = bucket.requests["LIST"] * KEYS_IN_A_PAGE / (staying + expired)
    round.lower("an expiry: listings of the store", "times", listings)


@bench("distance", rounds=1, seconds=420, systems=("kavka",), starts=True)
def distance(round: Round, system: System) -> None:
    """`kavka mirror` with a source 60 ms away, and `kavka backup` with a store 50 ms away."""
    loads = {
        "busy partition": busy_partition,
        "promotion from kavka": promotion_from_kavka,
        OLD_PROMOTION: promotion_from_old_kafka,
        "small objects": small_objects,
        "writes": writes,
        "expiry": expiry,
    }
    for name, load in loads.items():
        if round.wants(name):
            load(round)
