"""Three nodes of both roles, three replicas and acks=all, beside the bare program that replicates too.

`--match` selects among the loads by their labels.
"""

import contextlib
import dataclasses
import os
import re
import shutil
import signal
import statistics
import subprocess
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

import servers
from cluster import COMBINED, Cluster, wait_for
from harness import free_pages, warm_up
from harness.benches import GB, MB, Round, bench
from harness.clusters import (
    DURABLE_ACKS,
    SAMPLES,
    create_replicated,
    running_cluster,
    switch_off_durable_acks,
)
from harness.systems import Report, System, generator_command, run_generator, wait_until_it_listens

NODES = 3
PARTITIONS, MANY_PARTITIONS = 6, 100
RATE, SYNCED_RATES = 500, (1000, 2000)
# A real client puts waiting records into one request. The generator cannot, so it may send more requests.
IN_FLIGHT = 100
STEADY = f"{RATE} records a second"
STEADY_SYNCED = f"{RATE} a second, flush.messages=1"
SYNCED = f"{MANY_PARTITIONS} partitions"
# Whether each record is synced, and whether the producer is idempotent.
SYNCED_CASES = {
    "without syncs": (False, False),
    "flush.messages=1": (True, False),
    "flush.messages=1, idempotent": (True, True),
}
# The records of 1 KiB in a batch, and the megabytes of one sample.
FULL_SPEED = {"batches of 16 KiB": (16, 300), "batches of 1 MB": (960, 500)}
PROPERTIES = {"min.insync.replicas": 2, "log.initial.task.delay.ms": 500, "log.segment.delete.delay.ms": 500}
WITHOUT_DURABLE_ACKS = {**PROPERTIES, DURABLE_ACKS: "false"}


@dataclasses.dataclass
class Topic:
    """A new topic, and the processes that serve it."""

    system: System
    address: str
    name: str
    partitions: int
    pids: Sequence[int]

    def run(self, **options: object) -> Report:
        options |= {"address": self.address, "topic": self.name, "partitions": self.partitions}
        options |= {"find_leaders": "true", "acks": -1}
        return run_generator(generator_command([self.system.load_binary, "run"], options), self.pids)

    def run_steadily(self, rate: int, seconds: float, is_idempotent: bool = False) -> Report:
        """Each record goes alone to the next partition, and one consumer reads them all."""
        sessions = str(self.system.kind != "bare").lower()
        options = {"producers": 1, "consumers": 1, "sessions": sessions, "batch_records": 1}
        options["idempotent"] = str(is_idempotent).lower()
        return self.run(rate=rate, seconds=seconds, skip_ms=500, in_flight=IN_FLIGHT, **options)


# It takes the number of partitions, and whether each record is synced.
NewTopic = Callable[[int, bool], contextlib.AbstractContextManager[Topic]]


@contextlib.contextmanager
def topic_of_brokers(system: System, cluster: Cluster, partitions: int, syncs: bool) -> Iterator[Topic]:
    """The topic is deleted afterwards, so that a long warm-up fills neither the disk nor the page cache."""
    system.topics += 1
    name = f"load-{system.topics}"
    create_replicated(system, cluster, name, partitions, configs={"flush.messages": 1} if syncs else {})
    yield Topic(system, cluster[1].address, name, partitions, [node.pid for node in cluster.brokers])
    cluster[1].ask("DeleteTopics", 5, topicNames=[name], timeoutMs=60_000)
    wait_for(f"{name} to go", lambda: not any(any(it.data.glob(f"{name}-*")) for it in cluster.brokers))


@contextlib.contextmanager
def topic_of_bare_program(system: System, partitions: int, syncs: bool) -> Iterator[Topic]:
    """The bare program knows only one topic, so each gets new processes."""
    ports, processes = servers.free_ports(NODES), []
    addresses = [f"127.0.0.1:{port}" for port in ports]
    options = {"nodes": ",".join(addresses), "partitions": partitions, "syncs": str(syncs).lower()}
    try:
        for port, address in zip(ports, addresses, strict=True):
            (directory := system.directory / str(port)).mkdir()
            own = {"address": address, "directory": directory}
            command = generator_command([system.load_binary, "bare"], options | own)
            processes.append(subprocess.Popen(command, stderr=subprocess.DEVNULL))
            wait_until_it_listens(port, processes[-1])
        yield Topic(system, addresses[0], "load", partitions, [process.pid for process in processes])
    finally:
        for process in processes:
            process.kill()
            process.wait()
        system.fresh()


@bench("cluster", rounds=3, seconds=600, starts=True)
def cluster_limit(round: Round, system: System) -> None:
    """Three replicas at full speed, at a steady rate and with syncs, each beside its limit."""
    with contextlib.ExitStack() as stack:
        new_topic: NewTopic = partial(topic_of_bare_program, system)
        pids = []
        if system.kind != "bare":
            cluster = stack.enter_context(running_cluster(system, [COMBINED] * NODES, PROPERTIES))
            new_topic = partial(topic_of_brokers, system, cluster)
            pids = [node.pid for node in cluster.brokers]
        for label in filter(round.wants, FULL_SPEED):
            full_speed(round, new_topic, pids, label)
        if round.wants(STEADY):
            with new_topic(PARTITIONS, False) as topic:
                steady(round, topic)
        # The remaining rows show what `flush.messages` adds to a node that does not sync otherwise.
        if system.kind == "kavka" and (round.wants(STEADY_SYNCED) or round.wants(SYNCED)):
            switch_off_durable_acks(cluster)
        if round.wants(STEADY_SYNCED):
            with new_topic(PARTITIONS, True) as topic:
                steady_synced(round, topic)
        # On two cores, Apache Kafka's times at these rates are only those of a queue that grows.
        if round.wants(SYNCED) and system.kind != "apache":
            for rate in SYNCED_RATES:
                synced(round, new_topic, rate)


def full_speed(round: Round, new_topic: NewTopic, pids: Sequence[int], label: str) -> None:
    batch_records, megabytes = FULL_SPEED[label]

    def step() -> Report:
        with new_topic(PARTITIONS, False) as topic:
            return topic.run(producers=4, batch_records=batch_records, bytes=round.bytes(megabytes))

    warm_up.until_steady(round.system.kind, pids, step, round.warm_up_scale)
    for _ in range(SAMPLES):
        free_pages.touch(NODES * round.bytes(megabytes))
        done = step()
        size = done["produced_bytes"]
        round.lower(f"{label}: CPU", "s/GB", done["broker_cpu_seconds"] / (size / GB))
        round.higher(f"{label}: throughput", "MB/s", size / MB / done["seconds"])


def steady(round: Round, topic: Topic) -> None:
    step = partial(topic.run_steadily, RATE, round.seconds(4))
    warm_up.until_steady(round.system.kind, topic.pids, step, round.warm_up_scale)
    for _ in range(SAMPLES):
        sleeps = sleeps_of(topic.pids)
        done = step()
        records = done["produced_records"]
        round.lower(f"{STEADY}: CPU", "us/record", done["broker_cpu_seconds"] / records * 1e6)
        for quantile in ("p50", "p99"):
            round.lower(f"{STEADY}: end to end {quantile}", "us", done["end_to_end_us"][quantile])
        round.lower(f"{STEADY}: wake-ups", "a record", (sleeps_of(topic.pids) - sleeps) / records)
    if calls := system_calls_for_a_record(topic.pids, step):
        round.lower(f"{STEADY}: system calls", "a record", calls)


def steady_synced(round: Round, topic: Topic) -> None:
    os.sync()
    step = partial(topic.run_steadily, RATE, round.seconds(4))
    warm_up.until_steady(round.system.kind, topic.pids, step, round.warm_up_scale)
    for _ in range(SAMPLES):
        done = step()
        cpu_us = done["broker_cpu_seconds"] / done["produced_records"] * 1e6
        round.lower(f"{STEADY_SYNCED}: CPU", "us/record", cpu_us)


def sleeps_of(pids: Sequence[int]) -> int:
    """How often the present threads of these processes have gone to sleep."""
    count = 0
    for task in (task for pid in pids for task in Path(f"/proc/{pid}/task").iterdir()):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            count += int(re.findall(r"\bvoluntary_ctxt_switches:\s*(\d+)", (task / "status").read_text())[0])
    return count


def system_calls_for_a_record(pids: Sequence[int], step: Callable[[], Report]) -> float | None:
    """Counting slows the calls down, so it gets a step of its own. It needs perf, and the right to trace."""
    if not shutil.which("perf"):
        return None
    command = ["perf", "stat", "-x", ",", "-e", "raw_syscalls:sys_enter", "-p", ",".join(map(str, pids))]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as counter:
        try:
            records = step()["produced_records"]
        finally:
            counter.send_signal(signal.SIGINT)
        count = re.search(r"^(\d+),", counter.communicate()[1], re.MULTILINE)
    return int(count[1]) / records if count else None


def synced(round: Round, new_topic: NewTopic, rate: int) -> None:
    label, medians = f"{rate:,} a second on {SYNCED}", []
    for case, (syncs, is_idempotent) in SYNCED_CASES.items():
        with new_topic(MANY_PARTITIONS, syncs) as topic:
            os.sync()
            step = partial(topic.run_steadily, rate, round.seconds(3), is_idempotent)
            warm_up.until_steady(round.system.kind, topic.pids, step, round.warm_up_scale)
            samples = [step()["end_to_end_us"]["p50"] for _ in range(SAMPLES)]
        for sample in samples:
            round.lower(f"{label}, {case}: end to end p50", "us", sample)
        medians.append(statistics.median(samples))
    round.lower(f"{label}: with / without syncs", "ratio", medians[1] / medians[0])
