"""Churns at a steady pace, and compares what each node holds in the last third with the second third.

The first third fills the nodes. A third is judged by the mean of its samples, which evens out the saw-teeth
of segments, snapshots and cleanings. The samples come at random times, so that they keep step with none.
"""

import collections
import contextlib
import functools
import json
import os
import random
import re
import statistics
import subprocess
import threading
import time
import urllib.request
from pathlib import Path

import servers
from churn import KINDS, Round
from cluster import Node
from results import check, finish
from soak_cluster import LASTING_TOPIC, Client, SoakCluster

SECONDS = int(os.environ.get("SOAK_SECONDS", "1800"))
CHANGE_MAX = 0.10
# In each third, this share of the planned rounds of each kind must succeed.
SUCCESS_MIN = 0.95
FAILURES_SHOWN_MAX = 3
# Leaders return to their places only after some minutes, and the machine's disk may fill for other reasons.
NO_ALARMS = {"lopsided_leaders", "disk_nearly_full", "disk_filling"}

# Hours of churn would not fill these files, so they are held to their bounds and left out of the level.
FILE_BYTES_MAX = {".kavka_changes": 16 << 20, ".kavka_journal": 128 << 20}

# The values of each holder and measure, in each third.
Samples = dict[tuple[str, str], tuple[list[float], ...]]


def report(line: str) -> None:
    print(f"REPORT\t{line}\n", end="", flush=True)


def third_of(seconds: float) -> int:
    return int(3 * seconds / SECONDS)


class Churn:
    """Starts the rounds of one kind on time, each on a thread of its own, however long earlier ones take."""

    def __init__(self, cluster: SoakCluster, kind: str, period: float, play: Round) -> None:
        self.cluster, self.kind, self.period, self.play = cluster, kind, period, play
        self.planned = [third_of(number * period) for number in range(int(SECONDS / period))]
        self.succeeded: list[int] = []
        self.failures: list[str] = []
        self.thread = threading.Thread(target=self._pace, daemon=True)

    def _pace(self) -> None:
        # Without the random part, the rounds of all kinds would start in the same instant.
        start, rounds = time.monotonic() + random.Random(self.kind).uniform(0, self.period), []
        for number in range(len(self.planned)):
            time.sleep(max(0, start + number * self.period - time.monotonic()))
            rounds.append(threading.Thread(target=self._round, args=[number], daemon=True))
            rounds[-1].start()
        for each in rounds:
            each.join()

    def _round(self, number: int) -> None:
        with contextlib.closing(Client(self.cluster, self.kind, number)) as client:
            try:
                self.play(client)
                self.succeeded.append(self.planned[number])
            except Exception as error:
                self.failures.append(f"{client.name} failed: {error!r}"[:600])
                if len(self.failures) <= FAILURES_SHOWN_MAX:
                    report(self.failures[-1])

    def judge(self) -> None:
        counts = [(self.succeeded.count(third), self.planned.count(third)) for third in range(3)]
        report(f"{self.kind:16}" + "".join(f"{done:>6} of {planned:<4}" for done, planned in counts))
        assert all(done >= max(1, SUCCESS_MIN * planned) for done, planned in counts), self.failures[-1:]


def disk_kib(folder: Path) -> float:
    """Folders count too, so that empty ones cannot pile up unseen."""
    blocks = 0
    for parent, folders, files in os.walk(folder):
        for name in folders + files:
            with contextlib.suppress(FileNotFoundError):
                status = os.stat(f"{parent}/{name}")
                if name in FILE_BYTES_MAX:
                    assert status.st_size <= FILE_BYTES_MAX[name], f"{name} has {status.st_size} bytes"
                else:
                    blocks += status.st_blocks
    return blocks / 2


def series_of(node: Node) -> list[str]:
    url = f"http://{node.properties['kavka.metrics.listener']}/metrics"
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=30) as response:
        return [line for line in response.read().decode().splitlines() if not line.startswith("#")]


def measure(cluster: SoakCluster) -> dict[tuple[str, str], float]:
    """It also tells the rounds which of their series are on the pages."""
    values = {("bucket", "disk, KiB"): disk_kib(cluster.bucket)}
    metrics_by_name = collections.defaultdict(set)
    for node in cluster.brokers:
        status = dict(re.findall(r"(\w+):\s+(\d+)", Path(f"/proc/{node.pid}/status").read_text()))
        series = series_of(node)
        of_node = {
            # The pages of the program's file are left out. They would hide a growing heap.
            "memory, KiB": int(status["RssAnon"]) + int(status["VmSwap"]),
            "descriptors": len(os.listdir(f"/proc/{node.pid}/fd")),
            "threads": int(status["Threads"]),
            "disk, KiB": disk_kib(node.data),
            "series": len(series),
        }
        values |= {(f"node {node.id}", name): value for name, value in of_node.items()}
        for line in series:
            if label := re.search(r'"(soak-[a-z-]+\d+)"', line):
                metrics_by_name[label[1]].add(line.partition("{")[0])
    cluster.metrics_by_name = metrics_by_name
    return values


def watch(cluster: SoakCluster, churns: list[Churn]) -> Samples:
    """It goes on after the last third, because the last rounds still wait for their series."""
    samples: Samples = collections.defaultdict(lambda: ([], [], []))
    start, pauses = time.monotonic(), random.Random(0)
    while any(churn.thread.is_alive() for churn in churns):
        cluster.check_running()
        values = measure(cluster)
        if (third := third_of(time.monotonic() - start)) < 3:
            for key, value in values.items():
                samples[key][third].append(value)
        time.sleep(pauses.uniform(1, 5))
    return samples


def judge_level(holder: str, name: str, thirds: tuple[list[float], ...]) -> None:
    second, last = statistics.fmean(thirds[1]), statistics.fmean(thirds[2])
    change = last / second - 1
    report(f"{holder:8}{name:14}{second:>14.1f}{last:>14.1f}{change:>+9.1%}")
    assert abs(change) <= CHANGE_MAX, f"it went from {second:.1f} to {last:.1f}"


def await_all_is_well(cluster: SoakCluster) -> None:
    command = [servers.kavka_binary(), "status", "--bootstrap-server", cluster.bootstrap, "--output", "json"]
    # The churn sends wrong passwords on purpose, and their finding lasts for two minutes.
    deadline = time.monotonic() + 200
    while True:
        findings = json.loads(subprocess.run(command, capture_output=True, check=False).stdout)["findings"]
        alarms = [it for it in findings if it["kind"] not in NO_ALARMS]
        if not alarms:
            return
        assert time.monotonic() < deadline, alarms
        time.sleep(1)


def main() -> None:
    cluster = SoakCluster()
    with cluster:
        churns = [Churn(cluster, kind, period, play) for kind, (period, play) in KINDS.items()]
        for churn in churns:
            churn.thread.start()
        samples = watch(cluster, churns)
        check("soak", "all is well after the churn", lambda: await_all_is_well(cluster))
        for node in cluster.brokers:
            cluster.stop(node.id)
            cluster.start(node.id)
            cluster.wait_for_full_isr(LASTING_TOPIC)
        check("soak", "all is well after a clean roll", lambda: await_all_is_well(cluster))
    report("The rounds that succeeded in each third:")
    for churn in churns:
        check("soak", f"churn of {churn.kind}", churn.judge)
    report(f"{'The means:':22}{'second third':>14}{'last third':>14}{'change':>9}")
    for (holder, name), thirds in samples.items():
        check("soak", f"{holder}: {name}", functools.partial(judge_level, holder, name, thirds))


if __name__ == "__main__":
    main()
    finish()
