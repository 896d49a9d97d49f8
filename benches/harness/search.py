"""The part `search` of the console's bench: how fast a search reads, and what it does to producers."""

import concurrent.futures
import functools
import html
import json
import re
import resource
import statistics
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable

import servers
import wire
from cluster import wait_for
from harness import free_pages
from harness.benches import LATENCY_RATE, MB, Round
from harness.registry import is_acknowledged, offer
from harness.systems import System

MEGABYTES = 1000
ORDERS = 1_000_000
ORDERS_OF_A_BATCH = 200
PARTITIONS = 6
TURNS = 3
# One stall of a shared machine decides the p99 of its turn, so these need more.
LATENCY_TURNS = 9
ABSENT = "customer-4711"
ORDER_FIELDS = {
    "id": "long",
    "customer": "string",
    "total": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
    "placed": {"type": "long", "logicalType": "timestamp-millis"},
    "items": {"type": "array", "items": "string"},
}


def get(url: str | urllib.request.Request) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=60) as response:
        return str(response.read().decode())


def in_console(address: str, query: str, goes_on: Callable[[], bool] = lambda: True) -> None:
    """Asks for one step after the other, as the page's script does."""
    page = get(f"http://{address}/records?{query}")
    while step := re.search(r'<a [^>]*id="search-on"[^>]*>', page):
        if not goes_on():
            return
        (link,) = re.findall(r'href="(?:\./)?([^"]*)"', step[0])
        page = get(f"http://{address}/{html.unescape(link)}")
    if not re.search("No record (holds this text|matches)", page):
        raise RuntimeError(f"the search for {query} has not read everything")


def in_tool(system: System, *flags: str) -> None:
    """The tool fails unless it has read everything."""
    command = [str(servers.kavka_binary()), "search", "--bootstrap-server", system.address, *flags]
    subprocess.run(command, check=True, capture_output=True)


def measure(round: Round, label: str, amount: float, unit: str, search: Callable[[], None]) -> None:
    def cpu_seconds() -> float:
        tools = resource.getrusage(resource.RUSAGE_CHILDREN)
        return round.system.cpu_seconds() + tools.ru_utime + tools.ru_stime

    for _ in range(TURNS):
        began, cpu_before = time.monotonic(), cpu_seconds()
        search()
        round.higher(f"search {label}: by the clock", f"{unit}/s", amount / (time.monotonic() - began))
        # The kernel counts a node's time in hundredths of a second.
        round.higher(f"search {label}: by CPU", f"{unit}/s", amount / max(0.01, cpu_seconds() - cpu_before))


def plain_text(round: Round, system: System, console: str, label: str, record_size: int) -> str:
    """Returns the topic that it has filled."""
    topic, size = system.topic(PARTITIONS), round.bytes(MEGABYTES)
    free_pages.touch(size)
    done = system.load(
        "run", topic=topic, partitions=PARTITIONS, producers=2, record_size=record_size, bytes=size
    )
    # Otherwise the kernel would write the pages back during a measurement.
    subprocess.run(["sync", "-f", system.directory], check=True)
    ways = {
        "console": functools.partial(in_console, console, f"topic={topic}&q={ABSENT}"),
        "tool": functools.partial(in_tool, system, "--topic", topic, "--text", ABSENT),
    }
    for way, search in ways.items():
        measure(round, f"{label}, {way}", done["produced_bytes"] / MB, "MB", search)
    return topic


def avro_order(schema_id: int, number: int) -> bytes:
    def long(value: int) -> bytes:
        groups = [2 * value >> shift & 0x7F for shift in range(0, value.bit_length() + 1, 7)]
        return bytes([*(group | 0x80 for group in groups[:-1]), groups[-1]])

    def sized(content: bytes) -> bytes:
        return long(len(content)) + content

    fields = [long(number), sized(b"customer-%d" % number), sized((1999 + number).to_bytes(3, "big"))]
    fields += [long(wire.START_MS), long(2), sized(b"article-17"), sized(b"article-%d" % number), long(0)]
    return b"\0" + schema_id.to_bytes(4, "big") + b"".join(fields)


def avro(round: Round, system: System, console: str, registry: str) -> None:
    topic = system.topic(PARTITIONS)
    fields = [{"name": name, "type": kind} for name, kind in ORDER_FIELDS.items()]
    schema = offer(json.dumps({"type": "record", "name": "Order", "fields": fields}))
    request = urllib.request.Request(f"http://{registry}/subjects/{topic}-value/versions", schema)
    request.add_header("Content-Type", "application/json")
    schema_id = json.loads(wait_for("the registry", lambda: get(request)))["id"]
    batch = wire.batch([(b"order-%d" % it, avro_order(schema_id, it)) for it in range(ORDERS_OF_A_BATCH)])
    data = [{"name": topic, "partitionData": [{"index": it, "records": batch} for it in range(PARTITIONS)]}]
    requests = max(1, int(ORDERS * round.scale) // (ORDERS_OF_A_BATCH * PARTITIONS))
    with wire.Connection(system.address) as connection:
        for _ in range(requests):
            connection.send("Produce", 9, acks=-1, timeoutMs=60_000, topicData=data)
            if not is_acknowledged(connection):
                raise RuntimeError("the broker has refused orders")
    flags = ["--topic", topic, "--field", f"customer={ABSENT}", "--schema-registry", f"http://{registry}"]
    ways = {
        "console": functools.partial(in_console, console, f"topic={topic}&field=customer={ABSENT}"),
        "tool": functools.partial(in_tool, system, *flags),
    }
    for way, search in ways.items():
        measure(
            round, f"Avro by a field, {way}", requests * ORDERS_OF_A_BATCH * PARTITIONS, "records", search
        )


def producers(round: Round, system: System, console: str, searched_topic: str) -> None:
    options = {"topic": system.topic(PARTITIONS), "partitions": PARTITIONS, "producers": 1}
    options |= {"batch_records": 4, "rate": LATENCY_RATE}

    def keep_searching(stop: threading.Event) -> None:
        while not stop.is_set():
            in_console(console, f"topic={searched_topic}&q={ABSENT}", lambda: not stop.is_set())

    def p99(has_search: bool) -> float:
        stop = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            searching = pool.submit(keep_searching, stop) if has_search else None
            try:
                done = system.load("run", seconds=round.seconds(4), skip_ms=500, **options)
            finally:
                stop.set()
        if searching:
            searching.result()
        for quantile in ("p50", "p99"):
            label = "beside it" if has_search else "alone"
            round.lower(f"search: produce {quantile} {label}", "us", done["produce_us"][quantile])
        return float(done["produce_us"]["p99"])

    system.load("run", seconds=2, **options)
    # The cases take turns, so that a change of the machine's mood hits both.
    turns = [(p99(False), p99(True)) for _ in range(LATENCY_TURNS)]
    alone, beside = (statistics.median(each) for each in zip(*turns, strict=True))
    round.lower("search: produce p99 beside it / alone", "ratio", beside / alone)


def search(round: Round, system: System, console: str, registry: str) -> None:
    """`console` and `registry` are the addresses at which the running node serves them."""
    topic = plain_text(round, system, console, "1 KiB records", 1024)
    plain_text(round, system, console, "100 B records", 100)
    avro(round, system, console, registry)
    round.lower("search: the node's resident memory afterwards", "MiB", system.memory_mib()[0])
    producers(round, system, console, topic)
