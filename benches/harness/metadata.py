"""What a Metadata request for all topics costs, which each client with a pattern sends again and again."""

import struct
from functools import partial

import wire
from harness.benches import Round, bench
from harness.systems import System
from harness.warm_up import until_steady

PARTITIONS = 10_000
VERSION = 12
# The CPU time of a process is counted in hundredths of a second.
STEP_CPU_SECONDS = 0.5


def ask(connection: wire.Connection, times: int) -> None:
    """It does not decode the responses, which would take Python far longer than they take the broker."""
    request = wire.encode_request("Metadata", VERSION, {"topics": None, "allowAutoTopicCreation": False})
    reader = connection.socket.makefile("rb")
    for _ in range(times):
        connection.socket.sendall(struct.pack(">i", len(request)) + request)
        (size,) = struct.unpack(">i", reader.read(4))
        if len(reader.read(size)) < PARTITIONS * 20:
            raise RuntimeError("the response lacks partitions")


def measure(round: Round, system: System, topics: int) -> None:
    partitions = PARTITIONS // topics
    system.load("create", topic="many", topics=topics, partitions=partitions, batch=1000 // partitions)
    with wire.Connection(system.address) as connection:
        until_steady(system.kind, [system.pid], partial(ask, connection, 300), round.warm_up_scale)
        for _ in range(round.samples):
            before, requests = system.cpu_seconds(), 0
            while (seconds := system.cpu_seconds() - before) < STEP_CPU_SECONDS:
                ask(connection, 100)
                requests += 100
            round.lower(f"10,000 partitions in {topics:,} topics: CPU", "ms", seconds / requests * 1000)


@bench("metadata", rounds=1, seconds=90, systems=("apache", "kavka"))
def of_large_topics(round: Round, system: System) -> None:
    """Metadata for ten topics of 1,000 partitions."""
    measure(round, system, 10)


@bench("metadata-topics", rounds=1, seconds=90, systems=("apache", "kavka"))
def of_small_topics(round: Round, system: System) -> None:
    """Metadata for 10,000 topics of one partition."""
    measure(round, system, PARTITIONS)
