"""The bench of many partitions. It compares kavka with itself at a smaller size."""

import contextlib
import json
import os
import statistics
import subprocess
import time
from collections.abc import Callable

from cluster import KINDS, Cluster, Node
from harness.benches import Round, bench
from harness.clusters import create_replicated, running_cluster
from harness.systems import (
    System,
    generator_command,
    memory_bytes,
    note,
    run_generator,
    stat_cpu_seconds,
)

RATE = 500
FEW, MANY, IDLE = 6, 3_000, 10_000
SMALL_BROKER, LARGE_BROKER = 10_000, 100_000
PARTITIONS_OF_TOPIC = 1_000
# The first fetch of a session names all its partitions, and is not measured.
SETTLING_SECONDS = 1
PATIENCE_SECONDS = 900

# The CPU, the median and the p99 of one load.
Costs = dict[str, float]


@bench("scale", rounds=1, seconds=480, systems=("kavka",), starts=True)
def scale(round: Round, system: System) -> None:
    """What many partitions cost: a steady load, no load, and the life of a broker with 100,000."""
    if round.wants("one broker"):
        one_broker(round, system)
    if round.wants("three nodes"):
        three_nodes(round, system)


def three_nodes(round: Round, system: System) -> None:
    many, idle = (max(FEW, int(count * round.scale)) for count in (MANY, IDLE))
    roles, properties = ["broker,controller"] * 3, {"min.insync.replicas": 2}
    with running_cluster(system, roles, properties) as cluster:
        create_replicated(round.system, cluster, "few", FEW)
        alone = steady_load(round, cluster, "few", FEW, f"{FEW} partitions")
        for index, first in enumerate(range(0, idle, PARTITIONS_OF_TOPIC)):
            create_replicated(round.system, cluster, f"idle-{index}", min(PARTITIONS_OF_TOPIC, idle - first))
        beside = steady_load(round, cluster, "few", FEW, f"{FEW} beside {idle:,} idle ones")
        for figure in ("CPU", "p99"):
            round.lower(f"beside idle ones / alone: {figure}", "ratio", beside[figure] / alone[figure])
        no_load(round, cluster, idle)
    with running_cluster(system, roles, properties) as cluster:
        create_replicated(round.system, cluster, "many", many)
        spread = steady_load(round, cluster, "many", many, f"{many:,} partitions")
        for figure in ("CPU", "median"):
            round.lower(f"{many:,} / {FEW} partitions: {figure}", "ratio", spread[figure] / alone[figure])


def cpu_seconds(cluster: Cluster) -> list[float]:
    return [stat_cpu_seconds(node.pid) for node in cluster.brokers]


def steady_load(round: Round, cluster: Cluster, topic: str, partitions: int, label: str) -> Costs:
    """Each record goes to the next partition, and one consumer with fetch sessions reads them all."""
    options = {
        "address": cluster[1].address,
        "topic": topic,
        "partitions": partitions,
        "find_leaders": "true",
        "acks": -1,
        "producers": 1,
        "consumers": 1,
        "sessions": "true",
        "batch_records": 1,
        "rate": RATE,
        "seconds": SETTLING_SECONDS + round.seconds(10),
        "skip_ms": SETTLING_SECONDS * 1500,
    }

    def step() -> Costs:
        os.sync()
        command = generator_command([round.system.load_binary, "run"], options)
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as generator:
            assert generator.stdout
            generator.stdout.readline()  # ready
            time.sleep(SETTLING_SECONDS)
            began, before = time.monotonic(), sum(cpu_seconds(cluster))
            report = generator.stdout.read()
            cores = (sum(cpu_seconds(cluster)) - before) / (time.monotonic() - began)
        if generator.returncode != 0:
            raise RuntimeError(f"the load on {label} failed")
        latency = json.loads(report)["end_to_end_us"]
        return {"CPU": cores * 100, "median": latency["p50"], "p99": latency["p99"]}

    # The first step gives each partition its first record.
    samples = [step() for _ in range(1 + round.samples)][1:]
    for sample in samples:
        round.lower(f"{label}: CPU of all nodes", "% of a core", sample["CPU"])
        for figure in ("median", "p99"):
            round.lower(f"{label}: end to end {figure}", "us", sample[figure])
    return {figure: statistics.median(sample[figure] for sample in samples) for figure in samples[0]}


def no_load(round: Round, cluster: Cluster, partitions: int) -> None:
    """A minute includes the periodic checkpoints."""
    seconds, before = round.seconds(60), cpu_seconds(cluster)
    time.sleep(seconds)
    for start, end in zip(before, cpu_seconds(cluster), strict=True):
        share = (end - start) / seconds * 100
        round.lower(f"{partitions:,} partitions, no load: CPU of a node", "% of a core", share)


class LoneBroker:
    """One node of both roles, and the steps of its life."""

    def __init__(self, system: System, partitions: int, stack: contextlib.ExitStack) -> None:
        self.system = system
        self.topics = [f"topic-{index}" for index in range(max(1, partitions // PARTITIONS_OF_TOPIC))]
        self.partitions = len(self.topics) * PARTITIONS_OF_TOPIC
        # Without these, the folders of a deleted topic would stay for a minute.
        properties = {"log.segment.delete.delay.ms": 0, "log.initial.task.delay.ms": 0}
        self.node = Node(1, KINDS[system.kind])
        directory = system.directory / f"{partitions}-partitions"
        self.cluster = stack.enter_context(Cluster([self.node], properties=properties, directory=directory))
        self.bytes_when_empty = memory_bytes(self.node.pid)[0]

    def load(self, command: str, **options: object) -> None:
        options |= {"address": self.node.address}
        run_generator(generator_command([self.system.load_binary, command], options), [])

    def kib_of_partition(self) -> float:
        return (memory_bytes(self.node.pid)[0] - self.bytes_when_empty) / 1024 / self.partitions

    def create(self) -> None:
        for topic in self.topics:
            self.load("create", topic=topic, partitions=PARTITIONS_OF_TOPIC)

    def stop(self) -> None:
        assert self.node.process
        self.node.process.terminate()
        if self.node.process.wait(PATIENCE_SECONDS) not in (0, 143):
            raise RuntimeError(f"the node did not stop cleanly\n{self.node.log_tail()}")
        self.node.process = None

    def start(self) -> None:
        self.cluster.start(wait=False)
        self.load("first", topic=self.topics[-1], timeout=PATIENCE_SECONDS)

    def delete(self) -> None:
        for topic in self.topics:
            answer = self.node.ask("DeleteTopics", 5, topicNames=[topic], timeoutMs=60_000)
            if answer["responses"][0]["errorCode"] != 0:
                raise RuntimeError(f"deleting {topic} failed: {answer}")
        deadline = time.monotonic() + PATIENCE_SECONDS
        while self.has_folders():
            if time.monotonic() > deadline:
                raise RuntimeError("the folders of the deleted topics are still there")
            time.sleep(0.05)

    def has_folders(self) -> bool:
        with os.scandir(self.node.data) as entries:
            return any(entry.name.startswith("topic-") for entry in entries)


def one_broker(round: Round, system: System) -> None:
    """Both sizes take each step in turn, because ext4 is slow to create files after many deletions."""
    steps: dict[str, Callable[[LoneBroker], None]] = {
        "creating": LoneBroker.create,
        "stopping": LoneBroker.stop,
        "starting": LoneBroker.start,
        "deleting": LoneBroker.delete,
    }
    with contextlib.ExitStack() as stack:
        brokers = [
            LoneBroker(system, int(size * round.scale), stack) for size in (SMALL_BROKER, LARGE_BROKER)
        ]
        small, large = brokers
        for name, step in steps.items():
            seconds = []
            for broker in brokers:
                note(f"    {name} {broker.partitions:,} partitions")
                os.sync()
                began = time.monotonic()
                step(broker)
                seconds.append(time.monotonic() - began)
                round.lower(f"{name} {broker.partitions:,} partitions", "s", seconds[-1])
            round.lower(
                f"{name}: {large.partitions:,} / {small.partitions:,}", "ratio", seconds[1] / seconds[0]
            )
            if name in ("creating", "starting"):
                round.lower(f"memory of an idle partition after {name}", "KiB", large.kib_of_partition())
