"""What the tests of tiered storage share: quick settings, and raw requests that write, read and wait."""

import contextlib
import struct
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import wire
from asking import produce
from cluster import TEST_PROPERTIES, Cluster, Node, Struct, wait_for

LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING = -1, -2, -3, -4, -5, -6
OFFSET_OUT_OF_RANGE = 1
TOPIC_RESOURCE = 2
# With these, a closed segment is copied and leaves the disk within about a second.
QUICK: Mapping[str, object] = {
    **TEST_PROPERTIES,
    "remote.log.manager.task.interval.ms": 200,
    "log.retention.check.interval.ms": 200,
    "log.initial.task.delay.ms": 100,
    "log.segment.delete.delay.ms": 0,
    "rlmm.config.remote.log.metadata.topic.num.partitions": 3,
}
TIERED: Mapping[str, object] = {
    "remote.storage.enable": "true",
    "local.retention.bytes": 1,
    "retention.ms": -1,
    "internal.segment.bytes": 4096,
    "index.interval.bytes": 512,
}


def value_at(offset: int) -> bytes:
    return f"record {offset} ".encode().ljust(200, b".")


def write(cluster: Cluster, topic: str, count: int) -> None:
    """Appends batches of five records to partition 0. Each value names its offset."""
    first = offset_of(cluster, topic, LATEST)
    for base in range(first, first + count, 5):
        produce(cluster, topic, wire.batch([value_at(offset).decode() for offset in range(base, base + 5)]))


def leader_of(cluster: Cluster, topic: str, partition: int = 0) -> Node:
    """It fails with an OSError, which `wait_for` takes for "not yet"."""
    node = cluster.nodes.get(cluster.leader(topic, partition))
    if not node or not node.process:
        raise OSError(f"{topic} has no leader that runs")
    return node


def list_offset(node: Node, topic: str, timestamp: int, partition: int = 0) -> Struct:
    topics = [{"name": topic, "partitions": [{"partitionIndex": partition, "timestamp": timestamp}]}]
    answer = node.ask("ListOffsets", 11, replicaId=-1, topics=topics, timeoutMs=10_000)
    return dict(answer["topics"][0]["partitions"][0])


def offset_of(cluster: Cluster, topic: str, timestamp: int, partition: int = 0) -> int:
    def answer() -> Struct | None:
        found = list_offset(leader_of(cluster, topic, partition), topic, timestamp, partition)
        return None if found["errorCode"] else found

    return int(wait_for(f"offset {timestamp} of {topic}", answer)["offset"])


def wait_until_remote_only(cluster: Cluster, topic: str, offset: int) -> None:
    """Waits until the leader's disk has no record below `offset`."""
    wait_for(f"{topic} to leave the disk", lambda: offset_of(cluster, topic, EARLIEST_LOCAL) >= offset)


def fetch(
    node: Node, topic: str, offset: int, partition: int = 0, isolation: int = 0, max_bytes: int = 1 << 20
) -> Struct:
    wanted = {"partition": partition, "fetchOffset": offset, "partitionMaxBytes": max_bytes}
    topics = [{"topic": topic, "partitions": [wanted]}]
    answer = node.ask("Fetch", 12, maxWaitMs=100, minBytes=1, isolationLevel=isolation, topics=topics)
    return dict(answer["responses"][0]["partitions"][0])


def fetch_records(cluster: Cluster, topic: str, offset: int, partition: int = 0, **options: int) -> Struct:
    """Asks until records come. The one error after which a consumer would skip records is a failure."""

    def attempt() -> Struct | None:
        answer = fetch(leader_of(cluster, topic, partition), topic, offset, partition, **options)
        assert answer["errorCode"] != OFFSET_OUT_OF_RANGE, f"offset {offset} of {topic} is out of range"
        return answer if answer["records"] else None

    return wait_for(f"offset {offset} of {topic}", attempt)


def batches_in(records: bytes) -> Iterator[tuple[range, bytes]]:
    """Each whole batch, with its offsets."""
    while len(records) >= 61 and len(records) >= (size := 12 + struct.unpack_from(">i", records, 8)[0]):
        base, last_delta = struct.unpack_from(">q", records)[0], struct.unpack_from(">i", records, 23)[0]
        yield range(base, base + last_delta + 1), records[:size]
        records = records[size:]


def check_all_records(cluster: Cluster, topic: str, offsets: range) -> None:
    """The leader must serve exactly these offsets, with the values that `write` gave them."""
    served = range(offset_of(cluster, topic, EARLIEST), offset_of(cluster, topic, LATEST))
    assert served == offsets, f"{topic} has {served}, not {offsets}"
    offset = offsets.start
    while offset < offsets.stop:
        for base, _, _, values in wire.read_batches(fetch_records(cluster, topic, offset)["records"]):
            assert base <= offset and values == [value_at(base + at) for at in range(len(values))], offset
            offset = base + len(values)


def objects_in(bucket: Path, suffix: str = "") -> Sequence[Path]:
    """The files of a directory that serves as the bucket, while a node changes it."""
    while True:
        with contextlib.suppress(FileNotFoundError):
            return sorted(path for path in bucket.rglob(f"*{suffix}") if path.is_file())
