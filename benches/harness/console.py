"""What the console adds to an idle node, its pages with 10,000 topics and groups, and its search."""

import functools
import statistics
import time
import urllib.request

import servers
import wire
from cluster import wait_for
from harness.benches import Round, bench
from harness.search import search
from harness.systems import System

COUNT = 10_000
AT_ONCE = 500
TURNS = 3
# The console has sampled the node's counters again by then.
IDLE_SECONDS = 12
PAGES = """
    ./ brokers broker?id=1 broker-configs?id=1 broker-restart?id=1 topics topics?q=99&page=2
    topic?name=topic-7 topic-groups?name=topic-7 topic-configs?name=topic-7 topic-delete?name=topic-7
    records?topic=topic-7 records?topic=topic-7&q=absent record?topic=topic-7&partition=0&offset=0
    produce?topic=topic-7 groups groups?q=99&page=2 group?id=group-7 group-members?id=group-7
    group-reset?id=group-7 group-reset-preview?id=group-7&to=latest group-delete?id=group-7
    moves balance leaders access users quotas
""".split()


def start(system: System, listener: str, *flags: str) -> None:
    system.fresh()
    system.spawn([*system.command(), "--override", f"kavka.console.listener={listener}", *flags])
    system.load("first", topic="warm-up-first", timeout=60)


def idle_mib(system: System, listener: str) -> float:
    start(system, listener)
    time.sleep(IDLE_SECONDS)
    return system.memory_mib()[0]


def fill(connection: wire.Connection, count: int) -> None:
    """Each topic gets one group."""
    for first in range(0, count, AT_ONCE):
        names = [f"topic-{index}" for index in range(first, min(count, first + AT_ONCE))]
        topics = [{"name": name, "numPartitions": 1, "replicationFactor": 1} for name in names]
        connection.ask("CreateTopics", 7, topics=topics, timeoutMs=60_000)

    def produce() -> bool:
        records = [{"index": 0, "records": wire.batch(["a record"] * 1000)}]
        data = [{"name": "topic-7", "partitionData": records}]
        answer = connection.ask("Produce", 9, acks=-1, timeoutMs=60_000, topicData=data)
        return not answer["responses"][0]["partitionResponses"][0]["errorCode"]

    def commit(index: int) -> bool:
        topics = [{"name": f"topic-{index}", "partitions": [{"partitionIndex": 0, "committedOffset": 0}]}]
        answer = connection.ask("OffsetCommit", 8, groupId=f"group-{index}", topics=topics)
        return not answer["topics"][0]["partitions"][0]["errorCode"]

    connection.ask("FindCoordinator", 3, key="group-0")
    wait_for("the records", produce)
    for index in range(count):
        wait_for("the commit", functools.partial(commit, index))


def seconds_of(url: str) -> float:
    began = time.monotonic()
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=60) as response:
        response.read()
    return time.monotonic() - began


@bench("console", rounds=1, seconds=300, systems=("kavka",), starts=True)
def console(round: Round, system: System) -> None:
    """The memory of an unused console, the speed of a search, and each page with 10,000 topics and groups."""
    address = f"127.0.0.1:{servers.free_ports(1)[0]}"
    if round.wants("memory"):
        turns = [(idle_mib(system, ""), idle_mib(system, address)) for _ in range(TURNS)]
        without, with_console = (statistics.median(each) for each in zip(*turns, strict=True))
        round.lower("idle memory without a console", "MiB", without)
        round.lower("idle memory with an unused console", "MiB", with_console)
    if round.wants("search"):
        registry = f"127.0.0.1:{servers.free_ports(1)[0]}"
        start(system, address, "--override", f"kavka.schema.registry.listener={registry}")
        search(round, system, address, registry)
    if round.wants("pages"):
        start(system, address)
        with wire.Connection(system.address, timeout=120) as connection:
            fill(connection, max(10, int(COUNT * round.scale)))
        for page in PAGES:
            slowest = max(seconds_of(f"http://{address}/{page.removeprefix('./')}") for _ in range(TURNS))
            round.lower(f"pages: {page}", "ms", slowest * 1000)
