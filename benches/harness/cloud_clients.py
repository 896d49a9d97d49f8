"""The clients of the bench `cloud`.

They share the processors with the nodes, and `wire` is slow, so they pack their frequent requests by hand.
"""

import contextlib
import multiprocessing
import socket
import struct
import time
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import wire
from cluster import Node

TIMEOUT_SECONDS = 180
PRODUCE, METADATA = 0, 3
PROBE_TOPIC = "unrelated"
PROBE_PAUSE_SECONDS = 0.01

# A topic's name and an index.
Partition = tuple[str, int]


class State(NamedTuple):
    leader: int
    in_sync: int


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


class Client:
    def __init__(self, node: Node) -> None:
        self.socket = socket.create_connection((node.host, node.port), TIMEOUT_SECONDS)
        self.reader = self.socket.makefile("rb")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def send(self, request: bytes) -> None:
        self.socket.sendall(struct.pack(">i", len(request)) + request)

    def receive(self) -> bytes:
        """Returns a response without its correlation id."""
        size = self.reader.read(4)
        if not size:
            raise ConnectionError("closed by the broker")
        return self.reader.read(int.from_bytes(size))[4:]

    def send_batch(self, topic: str, indexes: list[int], batch: bytes, acks: int = -1) -> None:
        head = struct.pack(">hhihhhii", PRODUCE, 7, 0, -1, -1, acks, TIMEOUT_SECONDS * 1000, 1)
        records = b"".join(struct.pack(">ii", index, len(batch)) + batch for index in indexes)
        self.send(head + string(topic) + struct.pack(">i", len(indexes)) + records)

    def receive_offsets(self, topic: str) -> dict[Partition, int]:
        """Returns the offset of the batch in each partition that has taken it."""
        rows = struct.iter_unpack(">ihqqq", self.receive()[10 + len(topic) : -4])
        return {(topic, index): offset for index, error, offset, _, _ in rows if not error}

    def states(self) -> dict[Partition, State]:
        """Asks for the metadata of all topics."""
        self.send(struct.pack(">hhihi?", METADATA, 4, 0, -1, -1, False))
        data, position = self.receive(), 0

        def take(form: str) -> Any:
            nonlocal position
            values = struct.unpack_from(form, data, position)
            position += struct.calcsize(form)
            return values

        def take_string() -> str:
            return str(take(f"{max(0, take('>h')[0])}s")[0], "utf-8")

        for _ in range(take(">4xi")[0]):
            # A broker has an id, a host, a port and a rack.
            _ = take("4x"), take_string(), take("4x"), take_string()
        take_string()
        states = {}
        for _ in range(take(">4xi")[0]):
            take("2x")
            topic = take_string()
            for _ in range(take(">xi")[0]):
                index, leader, replicas = take(">2xiii")
                (in_sync,) = take(f">{4 * replicas}xi")
                position += 4 * in_sync
                states[topic, index] = State(leader, in_sync)
        return states


def by_topic(partitions: Iterable[Partition]) -> dict[str, list[int]]:
    indexes: dict[str, list[int]] = {}
    for topic, index in partitions:
        indexes.setdefault(topic, []).append(index)
    return indexes


def probe_once(client: Client, node: Node, batch: bytes) -> float:
    """Returns the seconds until the node has acknowledged a record for its partition of `PROBE_TOPIC`."""
    began = time.monotonic()
    while time.monotonic() - began < TIMEOUT_SECONDS:
        client.send_batch(PROBE_TOPIC, [node.id - 1], batch)
        if client.receive_offsets(PROBE_TOPIC):
            return time.monotonic() - began
        time.sleep(PROBE_PAUSE_SECONDS)
    raise RuntimeError(f"node {node.id} refuses the records of the unrelated producer")


@contextlib.contextmanager
def unrelated_producers(nodes: list[Node], pause: float = PROBE_PAUSE_SECONDS) -> Iterator[dict[int, float]]:
    """Produces to each node meanwhile. Afterwards the result holds the longest wait at each, in seconds.

    Each producer is a process, so that it never waits for Python's global lock.
    """
    context = multiprocessing.get_context("fork")
    is_over, longest = context.RawValue("b"), context.RawArray("d", len(nodes))
    batch, connected = wire.batch(["x" * 100]), context.Barrier(len(nodes) + 1, timeout=TIMEOUT_SECONDS)

    def produce(place: int) -> None:
        client = Client(nodes[place])
        connected.wait()
        while not is_over.value:
            longest[place] = max(longest[place], probe_once(client, nodes[place], batch))
            time.sleep(pause)

    processes = [context.Process(target=produce, args=(place,)) for place in range(len(nodes))]
    waits: dict[int, float] = {}
    for process in processes:
        process.start()
    try:
        connected.wait()
        yield waits
    finally:
        is_over.value = True
        for process in processes:
            process.join()
    if any(process.exitcode for process in processes) or not all(longest):
        raise RuntimeError("an unrelated producer has failed")
    waits.update(zip((node.id for node in nodes), longest, strict=True))
