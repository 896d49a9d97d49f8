"""What reading the metrics of 10,000 partitions costs, and what it does to the latency of produces."""

import concurrent.futures
import statistics
import threading
import time
import urllib.request
from pathlib import Path

import servers
from harness.benches import LATENCY_RATE, MB, Round, bench
from harness.systems import System

RULES = Path(__file__).with_name("scrape-rules.yml")
# Prometheus asks every 15 to 60 seconds. Here so many pages are read that they would show in the p99.
PAUSE_SECONDS = 1.0
TURNS = 3


def read_page(port: int) -> tuple[float, int]:
    """Returns the seconds and the bytes. Like Prometheus it asks for gzip, but it does not unpack."""
    request = urllib.request.Request(f"http://127.0.0.1:{port}/metrics", headers={"Accept-Encoding": "gzip"})
    began = time.monotonic()
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
        size = len(response.read())
    return time.monotonic() - began, size


def keep_reading(port: int | None, stop: threading.Event) -> list[tuple[float, int]]:
    pages = []
    while port and not stop.is_set():
        pages.append(read_page(port))
        stop.wait(PAUSE_SECONDS)
    return pages


def start_with_pages(system: System) -> dict[str, int]:
    own, agent = servers.free_ports(2)
    option = f"KAFKA_OPTS=-javaagent:jmx_prometheus_javaagent.jar=127.0.0.1:{agent}:{RULES}"
    system.spawn(["env", option, *system.command(), "--override", f"kavka.metrics.listener=127.0.0.1:{own}"])
    system.load("first", topic="warm-up-first", timeout=60)
    return {"own page": own, "agent's rules": agent}


@bench("scrape", rounds=1, seconds=120, systems=("kavka",), starts=True)
def scrape(round: Round, system: System) -> None:
    """Produces on a node with 10,000 partitions, without scrapes and with one about every second."""
    ports = start_with_pages(system)
    for _ in range(10):
        system.topic(max(1, int(1000 * min(1, round.scale))))
    options = {"topic": system.topic(6), "producers": 1, "partitions": 6, "batch_records": 4}
    options["rate"] = LATENCY_RATE
    system.load("run", seconds=round.seconds(5), **options)
    for name, port in ports.items():
        round.lower(f"{name}: first scrape", "ms", read_page(port)[0] * 1000)
    # The cases take turns, so that a change of the machine's mood hits all of them.
    for name, scraped in [("no scrapes", None), *ports.items()] * TURNS:
        stop = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            reading = pool.submit(keep_reading, scraped, stop)
            try:
                done = system.load("run", seconds=round.seconds(10), skip_ms=500, **options)
            finally:
                stop.set()
        for quantile in ("p50", "p99", "p99.9"):
            round.lower(f"{name}: produce {quantile}", "us", done["produce_us"][quantile.replace(".", "")])
        if pages := reading.result():
            round.lower(f"{name}: scrape", "ms", statistics.median(seconds for seconds, _ in pages) * 1000)
            round.lower(f"{name}: page with gzip", "MB", pages[-1][1] / MB)
        round.lower(f"{name}: resident memory", "MiB", system.memory_mib()[0])
