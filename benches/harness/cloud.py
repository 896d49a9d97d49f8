"""The bench of a slow disk: how long the work on some partitions holds up the producers of others.

Each kind of work prepares itself on a fast disk, measures one step, and fails if that step did not happen.
"""

import contextlib
import dataclasses
import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import wire
from cluster import COMBINED, Cluster, Node, wait_for
from harness import warm_up
from harness.benches import Round, bench
from harness.cloud_clients import PROBE_TOPIC, TIMEOUT_SECONDS, Client, by_topic, unrelated_producers
from harness.cloud_topics import ROLL_MS, Topics, replicas_of, require_success
from harness.clusters import running_cluster
from harness.slow_disk import SlowDisk
from harness.systems import System, note

PARTITIONS = 1000
DELAYS_MS = (2, 10)
PROPERTIES = {
    "min.insync.replicas": 2,
    "auto.leader.rebalance.enable": "false",
    # With these, work begins soon after its cause, and does not reach into the next measurement.
    "log.initial.task.delay.ms": 0,
    "log.retention.check.interval.ms": 1000,
    "log.cleaner.backoff.ms": 1000,
    "log.cleaner.min.cleanable.ratio": 0.01,
    "log.segment.delete.delay.ms": 500,
}
# The producers go on for this long after a step, if the nodes still sync in the background.
AFTERMATH_SECONDS = 3
COLD_READERS = 4
COLD_BATCH_BYTES = 16_000
# A leader has answered a follower's fetch after this time.
FETCH_WAIT_SECONDS = 0.7
WARM_UP_SECONDS = 20
CREATION, DELETION = "creation of topics", "deletion of topics"


@dataclasses.dataclass
class Trial:
    """One kind of work at one delay."""

    round: Round
    disk: SlowDisk
    topics: Topics
    kind: str
    # Without a delay, the work only prepares other work or warms up, and gives no figures.
    delay_ms: int

    @property
    def cluster(self) -> Cluster:
        return self.topics.cluster

    @contextlib.contextmanager
    def measured(self, without: Node | None = None, after: Callable[[], object] = str) -> Iterator[None]:
        """Slows the disk down, and produces to each node but `without`. `after` ends the preparation."""
        if not self.delay_ms:
            after()
            yield
            return
        self.disk.wait_until_idle(TIMEOUT_SECONDS)
        nodes = [node for node in self.cluster.brokers if node is not without]
        syncs, writes, misses = self.disk.syncs, self.disk.writes, self.disk.misses
        after()
        with self.disk.delayed(self.delay_ms), unrelated_producers(nodes) as waits:
            began = time.monotonic()
            yield
            seconds = time.monotonic() - began
            self.disk.wait_until_idle(AFTERMATH_SECONDS)
        self.add(f"{self.kind}: longest wait", max(waits.values()))
        by_leader = ", ".join(f"{wait * 1000:.0f} ms at node {node}" for node, wait in waits.items())
        calls = f"{self.disk.syncs - syncs} syncs with {self.disk.writes - writes} writes"
        calls += f" and {self.disk.misses - misses} misses"
        note(f"    {self.delay_ms} ms, {self.kind}: {seconds:.1f} s, {calls}; waited {by_leader}")

    def add(self, figure: str, seconds: float) -> None:
        self.round.lower(f"{self.delay_ms} ms, {figure}", "ms", seconds * 1000)

    def other_than_controller(self) -> Node:
        """A node whose absence causes no election in the quorum."""
        active = self.cluster.active_controller()
        return [node for node in self.cluster.brokers if node.id != active][-1]


def creation(trial: Trial, topics: Topics) -> None:
    with trial.measured():
        topics.create()


def no_work(trial: Trial, _: Topics) -> None:
    with trial.measured():
        time.sleep(3 if trial.delay_ms else 0)


def one_batch_each(trial: Trial, topics: Topics) -> None:
    with trial.measured():
        topics.write(topics.partitions)


def first_rolls(trial: Trial, topics: Topics) -> None:
    with trial.measured():
        topics.roll(topics.partitions)


def later_rolls(trial: Trial, topics: Topics) -> None:
    if not topics.rolls:
        topics.roll(topics.partitions)
    with trial.measured():
        topics.roll(topics.partitions)


def retention(trial: Trial, topics: Topics) -> None:
    """Leaves a closed segment, as retention usually does. A log that has durable records needs more syncs."""

    def has_two_segments(_: object, folder: Path) -> bool:
        return sum(".log" in name for name in os.listdir(folder)) == 2

    while len(topics.rolls) < 2:
        topics.roll(topics.partitions)
    with trial.measured():
        topics.configure(topics.names, "retention.ms", wire.START_MS - topics.time_ms + ROLL_MS * 3 // 2)
        topics.wait_for_replicas("only two segments", topics.partitions, has_two_segments)


def purges(trial: Trial, topics: Topics) -> None:
    """Moves the log starts into the last closed segments."""
    while len(topics.rolls) < 2:
        topics.roll(topics.partitions)
    offsets = {each: offset + 1 for each, offset in topics.rolls[-2].items()}
    with contextlib.ExitStack() as stack, trial.measured():
        connections = []
        for node in trial.cluster.brokers:
            for name, indexes in by_topic(topics.led_by(node)).items():
                starts = [{"partitionIndex": index, "offset": offsets[name, index]} for index in indexes]
                connections.append(
                    stack.enter_context(wire.Connection(node.address, timeout=TIMEOUT_SECONDS))
                )
                request = [{"name": name, "partitions": starts}]
                connections[-1].send("DeleteRecords", 1, topics=request, timeoutMs=TIMEOUT_SECONDS * 1000)
        for connection in connections:
            (topic,) = connection.receive()["topics"]
            for each in topic["partitions"]:
                if each["lowWatermark"] != offsets[topic["name"], each["partitionIndex"]]:
                    raise RuntimeError(f"a log start has not risen: {each}")


def cold_readers(trial: Trial, topics: Topics) -> None:
    node = trial.cluster[1]
    partitions = [each for each in topics.led_by(node) if each[0] in topics.names[:COLD_READERS]]
    offsets = topics.write(partitions, COLD_BATCH_BYTES)
    # The readers are behind, so they do not get the last batch.
    topics.write(partitions, COLD_BATCH_BYTES)

    def read(name: str, indexes: list[int]) -> int:
        """Returns how many batches it has read."""
        places = [
            {
                "partition": index,
                "fetchOffset": offsets[name, index],
                "partitionMaxBytes": COLD_BATCH_BYTES + 100,
            }
            for index in indexes
        ]
        request = wire.encode_request("Fetch", 11, {"topics": [{"topic": name, "partitions": places}]})
        batches, deadline = 0, time.monotonic() + (4 if trial.delay_ms else 1)
        with contextlib.closing(Client(node)) as client:
            while time.monotonic() < deadline:
                for index in indexes:
                    os.posix_fadvise(files[name, index], 0, 0, os.POSIX_FADV_DONTNEED)
                client.send(request)
                if len(client.receive()) < len(indexes) * COLD_BATCH_BYTES:
                    raise RuntimeError("a cold reader has not got its records")
                batches += len(indexes)
        return batches

    with contextlib.ExitStack() as stack:
        files = {
            each: stack.enter_context(max(topics.folder(node, each).glob("*.log")).open("rb")).fileno()
            for each in partitions
        }
        # The kernel drops only pages that are on the disk.
        for file in files.values():
            os.fdatasync(file)
        misses, shares = trial.disk.misses, by_topic(partitions)
        with trial.measured(), ThreadPoolExecutor(COLD_READERS) as pool:
            batches = sum(pool.map(read, shares, shares.values()))
    if trial.delay_ms and trial.disk.misses - misses < batches / 2:
        raise RuntimeError("the reads were not cold; the directory must be on a disk")


def compaction(trial: Trial, topics: Topics) -> None:
    """Cleans only one topic, because a cleaner takes one partition at a time however many wait."""

    def log_bytes(folder: Path) -> int:
        while True:
            with contextlib.suppress(FileNotFoundError):
                return sum(path.stat().st_size for path in folder.glob("*.log"))

    partitions = [each for each in topics.partitions if each[0] == topics.names[0]]
    topics.roll(partitions)
    folders = [topics.folder(node, each) for node in trial.cluster.brokers for each in partitions]
    before = {folder: log_bytes(folder) for folder in folders}
    with trial.measured():
        topics.configure(topics.names[:1], "cleanup.policy", "compact")
        topics.wait_for_replicas(
            "fewer bytes", partitions, lambda _, folder: log_bytes(folder) < before[folder]
        )


def deletion(trial: Trial, topics: Topics) -> None:
    def is_gone(node: Node) -> bool:
        return not any(name.startswith(tuple(topics.names)) for name in os.listdir(node.data))

    with trial.measured():
        answer = topics.ask("DeleteTopics", 3, topicNames=topics.names, timeoutMs=TIMEOUT_SECONDS * 1000)
        require_success("DeleteTopics", answer["responses"])
        wait_for("the folders to go", lambda: all(map(is_gone, trial.cluster.brokers)), TIMEOUT_SECONDS)


def truncation(trial: Trial, topics: Topics) -> None:
    """A paused node misses a batch of each partition that it follows, and becomes the leader of them all."""
    node = trial.other_than_controller()
    first = {each: replicas_of(each[1]) for each in topics.partitions if replicas_of(each[1])[0] != node.id}
    topics.prefer({each: sorted(ids, key=lambda id: id != node.id) for each, ids in first.items()})
    lost = {}

    def diverge() -> None:
        trial.cluster.pause(node.id)
        time.sleep(FETCH_WAIT_SECONDS)
        lost.update(topics.write(list(first), acks=1))
        topics.elect()
        topics.wait_for_states(
            "new leaders", lambda each, state: each not in first or state.leader == node.id
        )

    with trial.measured(after=diverge):
        trial.cluster.resume(node.id)
        if topics.write(list(first)) != lost:
            raise RuntimeError("the new leader has not written over the records that it missed")
    topics.prefer(first)
    topics.restore_leaders()


def fail_over(trial: Trial, topics: Topics) -> None:
    node = trial.other_than_controller()
    assert node.process
    with trial.measured(without=node):
        began = time.monotonic()
        node.process.terminate()
        topics.write(topics.led_by(node), without=node)
        seconds = time.monotonic() - began
    trial.add("from a clean stop until its partitions take records", seconds)
    trial.cluster.stop(node.id)


Kinds = dict[str, Callable[[Trial, Topics], None]]

# These run in this order, on new topics for each delay.
LIFE_OF_TOPICS: Kinds = {
    CREATION: creation,
    "no work": no_work,
    "one batch for each partition": one_batch_each,
    "first rolls": first_rolls,
    "later rolls": later_rolls,
    "retention": retention,
    "purges": purges,
    "cold readers": cold_readers,
    "compaction": compaction,
    DELETION: deletion,
}
# These come last, because a JVM that has restarted is no longer warm.
CHANGES_OF_LEADERS: Kinds = {"truncation": truncation, "fail-over": fail_over}


def warm(round: Round, disk: SlowDisk, cluster: Cluster, partitions: int) -> None:
    """Runs the unrelated producers at full speed. JVMs also do each kind of work on fewer partitions."""
    is_jvm = round.system.kind == "apache"
    with warm_up.compilers_first([node.pid for node in cluster.brokers]):
        with unrelated_producers(cluster.brokers, pause=0):
            time.sleep(max(2, WARM_UP_SECONDS * round.warm_up_scale) if is_jvm else 1)
        if is_jvm:
            topics = Topics(cluster, "warm-up", partitions // 5)
            for kind, work in LIFE_OF_TOPICS.items():
                if kind == DELETION:
                    truncation(Trial(round, disk, topics, "truncation", 0), topics)
                work(Trial(round, disk, topics, kind, 0), topics)


@bench("cloud", rounds=1, seconds=540, systems=("apache", "kavka"), starts=True)
def cloud(round: Round, system: System) -> None:
    """Syncs and cache misses of 2 and 10 ms: what work on 1,000 partitions does to other producers."""
    disk, partitions = SlowDisk(system.directory.parent), int(PARTITIONS * round.scale)

    def wants(kind: str, delay_ms: int) -> bool:
        return round.wants(f"{delay_ms} ms, {kind}")

    with running_cluster(system, [COMBINED] * 3, PROPERTIES, disk.give_to) as cluster:
        cluster.create_topic(PROBE_TOPIC, 3)
        warm(round, disk, cluster, partitions)
        for delay_ms in DELAYS_MS:
            if any(wants(kind, delay_ms) for kind in LIFE_OF_TOPICS):
                topics = Topics(cluster, f"at-{delay_ms}-ms", partitions)
                for kind, work in LIFE_OF_TOPICS.items():
                    if wants(kind, delay_ms) or kind in (CREATION, DELETION):
                        work(
                            Trial(round, disk, topics, kind, delay_ms if wants(kind, delay_ms) else 0), topics
                        )
        topics = Topics(cluster, "moving", partitions)
        changes = [(kind, each) for kind in CHANGES_OF_LEADERS for each in DELAYS_MS if wants(kind, each)]
        if changes:
            topics.create()
            # A log that has durable records needs more syncs.
            topics.roll(topics.partitions)
        for kind, delay_ms in changes:
            cluster.start()
            topics.restore_leaders()
            topics.write(topics.partitions)
            CHANGES_OF_LEADERS[kind](Trial(round, disk, topics, kind, delay_ms), topics)
