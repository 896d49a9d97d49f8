"""Looks at the cluster over connections that stay open, so that looking costs the producers little."""

import collections
import math
import ssl
import threading
import time
from pathlib import Path

import wire
from cluster import Struct

Span = tuple[float, float]


class Onlooker:
    """It asks for the moves five times a second, at rest too, and notes when there were any."""

    def __init__(self, admin: Path, host: str) -> None:
        self._tls = ssl.create_default_context(cafile=admin / "ca.crt")
        self._login = ("SCRAM-SHA-512", "admin", (admin / "password").read_text().strip())
        self._connection = self._connect(host)
        self.is_moving = False
        # Each is the time between two answers of which at least one has listed a move.
        self.moving: list[Span] = []
        threading.Thread(target=self._watch, args=[self._connect(host)], daemon=True).start()

    def _connect(self, host: str) -> wire.Connection:
        return wire.Connection(f"{host}:9092", timeout=300, tls=self._tls, login=self._login)

    def _watch(self, connection: wire.Connection) -> None:
        last = time.time()
        while True:
            time.sleep(0.2)
            try:
                has_moves = bool(connection.ask("ListPartitionReassignments", 0, topics=None)["topics"])
            except OSError:
                return
            now = time.time()
            if has_moves or self.is_moving:
                self.moving.append((last, now))
            last, self.is_moving = now, has_moves

    def partitions(self) -> list[Struct]:
        """Each has its topic's name as `topic`."""
        topics = self._connection.ask("Metadata", 12, topics=None)["topics"]
        return [each | {"topic": topic["name"]} for topic in topics for each in topic["partitions"]]

    def replicas(self, topic: str | None = None) -> collections.Counter[int]:
        chosen = (each for each in self.partitions() if topic in (None, each["topic"]))
        return collections.Counter(broker for each in chosen for broker in each["replicaNodes"])

    def leaders(self, topic: str | None = None) -> collections.Counter[int]:
        return collections.Counter(it["leaderId"] for it in self.partitions() if topic in (None, it["topic"]))


def milliseconds_within(latencies: list[tuple[float, float]], spans: list[Span]) -> list[float]:
    """The latencies of the records that were sent in these spans, sorted."""
    return sorted(1000 * took for sent, took in latencies if any(a <= sent < b for a, b in spans))


def percentile(ascending: list[float], percent: int) -> float:
    return ascending[math.ceil(len(ascending) * percent / 100) - 1] if ascending else math.nan
