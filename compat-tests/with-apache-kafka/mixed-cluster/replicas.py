"""Compares the segment files of replicas. Each replica rolls its own segments, so batches are compared."""

import struct
from collections.abc import Sequence

from cluster import METADATA_TOPIC, Cluster, Node, wait_for

Batches = dict[int, bytes]

BATCH_HEADER_BYTES = 61
COMPACTED_TOPIC = "load-compacted"
# As in Load.java.
COMPACTED_KEYS = 4


def read_batches(node: Node, partition: str) -> Batches:
    """The whole batches in the replica's segments, by base offset."""
    batches = {}
    for segment in sorted(node.directory.glob(f"data*/{partition}/*.log")):
        data, position = segment.read_bytes(), 0
        while position + BATCH_HEADER_BYTES <= len(data):
            offset, length = struct.unpack_from(">qi", data, position)
            end = position + 12 + length
            if length <= 0 or end > len(data):
                break
            batches[offset], position = data[position:end], end
    return batches


def end_offset(batches: Batches) -> int:
    if not batches:
        return 0
    last = max(batches)
    (last_offset_delta,) = struct.unpack_from(">i", batches[last], 23)
    return int(last + last_offset_delta + 1)


def read_replicas(nodes: Sequence[Node], partition: str, high_watermark: int) -> dict[int, Batches]:
    """Each node's batches below the high watermark, once all nodes have reached it."""

    def read() -> dict[int, Batches] | None:
        logs = {node.id: read_batches(node, partition) for node in nodes}
        return logs if all(end_offset(log) >= high_watermark for log in logs.values()) else None

    logs = wait_for(f"all replicas of {partition} to reach offset {high_watermark}", read)
    return {
        node_id: {offset: batch for offset, batch in log.items() if offset < high_watermark}
        for node_id, log in logs.items()
    }


def expect_equal(partition: str, logs: dict[int, Batches], complete_from: int = 0) -> None:
    """Below `complete_from` a replica may lack a batch, but may not hold a different one."""
    for offset in sorted({offset for log in logs.values() for offset in log}):
        found = {
            key: log.get(offset) for key, log in logs.items() if offset in log or offset >= complete_from
        }
        assert len(set(found.values())) == 1, (
            f"the replicas of {partition} differ at offset {offset}: {found}"
        )


def high_watermark(cluster: Cluster, topic: str, index: int) -> int:
    def ask() -> list[int]:
        topics = [{"name": topic, "partitions": [{"partitionIndex": index, "timestamp": -1}]}]
        answers = (node.ask("ListOffsets", 7, replicaId=-1, topics=topics) for node in cluster.brokers)
        partitions = (answer["topics"][0]["partitions"][0] for answer in answers)
        return [each["offset"] for each in partitions if each["errorCode"] == 0]

    return max(wait_for(f"the leader of {topic}-{index}", ask))


def compare_topics(cluster: Cluster) -> None:
    topics = cluster.brokers[0].ask("Metadata", 12, topics=None)["topics"]
    replicated = [topic for topic in topics if topic["name"].startswith(("load-", "__"))]
    assert {COMPACTED_TOPIC, "__consumer_offsets", "__transaction_state"} < {t["name"] for t in replicated}
    for topic in replicated:
        for index in range(len(topic["partitions"])):
            partition = f"{topic['name']}-{index}"
            end = high_watermark(cluster, topic["name"], index)
            complete_from = 0
            if topic["name"] == COMPACTED_TOPIC:
                _wait_until_cleaned(cluster, partition, end)
                complete_from = end - COMPACTED_KEYS
            expect_equal(partition, read_replicas(cluster.brokers, partition, end), complete_from)


def _wait_until_cleaned(cluster: Cluster, partition: str, written: int) -> None:
    wait_for(
        f"every replica of {partition} to be compacted",
        lambda: all(len(read_batches(node, partition)) < written for node in cluster.brokers),
    )


def compare_metadata_logs(cluster: Cluster) -> None:
    partition = f"{METADATA_TOPIC}-0"
    logs = read_replicas(list(cluster.nodes.values()), partition, cluster.quorum()["highWatermark"])
    # The log of a node that downloaded a snapshot begins where that snapshot ends.
    expect_equal(partition, logs, complete_from=max(min(log) for log in logs.values()))
