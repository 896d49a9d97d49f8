"""The memory of one node with many partitions that hold records, and with many TLS connections."""

import contextlib
import resource
import ssl
import time

import wire
from harness.benches import Round, bench
from harness.systems import System
from harness.tls import start_with_tls

PARTITIONS = 4000
CONNECTIONS = 5000
SETTLING_SECONDS = 3


def settled_memory_mib(system: System) -> float:
    time.sleep(SETTLING_SECONDS)
    return system.memory_mib()[0]


@bench("sizing", rounds=1, seconds=45, systems=("kavka",), starts=True)
def sizing(round: Round, system: System) -> None:
    """What partitions with records and idle TLS connections add to a node's memory."""
    options = start_with_tls(system)
    idle = settled_memory_mib(system)
    topic = system.topic(PARTITIONS)
    system.load("run", topic=topic, producers=4, partitions=PARTITIONS, bytes=round.bytes(1000))
    with_records = settled_memory_mib(system)
    round.lower("partitions with records: memory more", "MiB", with_records - idle)

    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(options["tls_authority"])
    with contextlib.ExitStack() as stack:
        address = f"127.0.0.1:{options['tls_port']}"
        connections = [stack.enter_context(wire.Connection(address, tls=context)) for _ in range(CONNECTIONS)]
        # Right after its handshake, each request would wait 40 ms for a delayed acknowledgement of TCP.
        for connection in connections:
            connection.ask("Metadata", 12, topics=[])
        round.lower("idle TLS connections: memory more", "MiB", settled_memory_mib(system) - with_records)
