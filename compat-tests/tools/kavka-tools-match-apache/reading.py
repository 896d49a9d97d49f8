"""What the tests of the consumers share: records with any content, offsets of groups, and running tools."""

import base64
import contextlib
import json
import struct
import subprocess
from collections.abc import Iterator, Sequence
from typing import Any

from comparison import Comparison

import cluster
import servers
import wire
from cluster import Cluster

Header = tuple[bytes, bytes | None]
Record = tuple[bytes | None, bytes | None, Sequence[Header]]

SERIALIZATION = "org.apache.kafka.common.serialization"
# Java's consumer waits for its last fetch when it closes.
QUICK = "--command-property fetch.max.wait.ms=20"


def _number(value: int) -> bytes:
    rest, out = (value << 1) ^ (value >> 63), b""
    while rest > 0x7F:
        rest, out = rest >> 7, out + bytes([rest & 0x7F | 0x80])
    return out + bytes([rest])


def _sized(data: bytes | None) -> bytes:
    return _number(-1) if data is None else _number(len(data)) + data


def batch(records: Sequence[Record]) -> bytes:
    """Unlike `wire.batch`, it takes null values and headers."""
    encoded = b""
    for delta, (key, value, headers) in enumerate(records):
        fields = _sized(key) + _sized(value) + _number(len(headers))
        fields += b"".join(_sized(name) + _sized(content) for name, content in headers)
        encoded += _sized(b"\0\0" + _number(delta) + fields)
    count, time = len(records), wire.START_MS
    covered = struct.pack(">hiqqqhii", 0, count - 1, time, time, -1, -1, -1, count) + encoded
    return struct.pack(">qiibI", 0, len(covered) + 9, -1, 2, wire.crc32c(covered)) + covered


def produce(nodes: Cluster, topic: str, records: bytes, partition: int = 0, **fields: Any) -> None:
    topics = [{"name": topic, "partitionData": [{"index": partition, "records": records}]}]

    def is_stored() -> bool:
        leader = nodes[nodes.leader(topic, partition)]
        answer = leader.ask("Produce", 9, acks=-1, timeoutMs=30_000, topicData=topics, **fields)
        return bool(answer["responses"][0]["partitionResponses"][0]["errorCode"] == 0)

    cluster.wait_for(f"a write to {topic}", is_stored)


def fill(nodes: Cluster, topic: str, values: Sequence[bytes]) -> None:
    """Creates a topic of one partition with one batch."""
    nodes.create_topic(topic)
    produce(nodes, topic, batch([(None, value, []) for value in values]))


def ask_coordinator(nodes: Cluster, key: str, name: str, version: int, /, **fields: Any) -> cluster.Struct:
    """Repeats a request to the coordinator of a group or a transaction until it has no error."""

    def attempt() -> cluster.Struct | None:
        key_type = int("transactionalId" in fields)
        found = nodes.live_brokers()[0].ask("FindCoordinator", 3, key=key, keyType=key_type)
        if found["errorCode"] != 0:
            return None
        answer = nodes[found["nodeId"]].ask(name, version, **fields) | {"coordinator": found["nodeId"]}
        return None if answer.get("errorCode") else answer

    return cluster.wait_for(f"{name} for {key}", attempt)


def committed(nodes: Cluster, group: str) -> dict[str, int]:
    topics = ask_coordinator(nodes, group, "OffsetFetch", 7, groupId=group, topics=None)["topics"]
    offsets = {
        f"{topic['name']}-{each['partitionIndex']}": each["committedOffset"]
        for topic in topics
        for each in topic["partitions"]
    }
    return dict(sorted(offsets.items()))


@contextlib.contextmanager
def running(it: Comparison, line: str) -> Iterator[subprocess.Popen[bytes]]:
    """kavka's tool with pipes that nobody reads yet. `timeout` keeps a test from waiting for ever."""
    command = ["timeout", "--foreground", "--signal=KILL", "60", servers.kavka_binary(), *it.words(line)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.terminate()


def part_with(it: Comparison, topic: str, key: str) -> str:
    """A command line that reads what an internal topic holds now in a partition that mentions `key`."""
    line = f"console-consumer @B {QUICK} --topic {topic} --from-beginning"
    records = [
        json.loads(each) for each in it.kavka(f"{line} --exit-at-end --output json").stdout.splitlines()
    ]

    def key_of(record: cluster.Struct) -> bytes:
        found = record["key"]
        return found.encode() if isinstance(found, str) else base64.b64decode(found["base64"])

    partition = next(each["partition"] for each in records if key.encode() in key_of(each))
    count = sum(each["partition"] == partition for each in records)
    return f"{line} --partition {partition} --max-messages {count}"
