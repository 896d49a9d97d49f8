"""One trial: a copy of the sample gets faults on one node, which must then lead. Clients look for harm.

It runs in namespaces of its own. It reads a pickled `Trial` from a file, and leaves its `Verdict` there.
"""

import contextlib
import dataclasses
import pickle
import re
import subprocess
import sys
import time
from pathlib import Path

import bad_blocks
import examination
import lies
import sample_data
from cluster import METADATA_TOPIC, PATIENCE_SECONDS, Cluster, Node, wait_for
from examination import ORDERS, PARTITIONS, WRITTEN, Partition
from sample_data import VICTIM, Sample

# The victim runs, it alone has been stopped, or the whole cluster has been stopped while the victim led.
RUNNING, STOPPED, ALL_STOPPED = STATES = ("running", "stopped", "all stopped")
LOG_DIRECTORY = "log directory"


@dataclasses.dataclass(frozen=True)
class Cell:
    state: str
    # A topic's name, or LOG_DIRECTORY.
    place: str
    kind: str
    fault: str

    @property
    def is_of_node(self) -> bool:
        return self.place in (LOG_DIRECTORY, METADATA_TOPIC)

    def __str__(self) -> str:
        return f"{self.place}, {self.kind}, {self.fault}"


def folder_of(data: Path, place: str, index: int = 0) -> Path:
    return data if place == LOG_DIRECTORY else data / f"{place}-{index}"


@dataclasses.dataclass
class Trial:
    sample: Sample
    # These have the same state and fault.
    cells: list[Cell]

    def partition_of(self, cell: Cell) -> Partition:
        neighbours = [each for each in self.cells if each.place == cell.place]
        return cell.place, 0 if cell.is_of_node else neighbours.index(cell)


@dataclasses.dataclass
class Verdict:
    # The first broken promise of each partition, and under None that of the cluster.
    harm: dict[Partition | None, str] = dataclasses.field(default_factory=dict)
    # What the victim said last, if it has exited.
    last_words: str | None = None
    # The cells whose file was not there at that moment, or had nothing to damage.
    missed: list[Cell] = dataclasses.field(default_factory=list)


class Judge:
    def __init__(self, trial: Trial, cluster: Cluster, verdict: Verdict) -> None:
        self.sample, self.cluster, self.verdict = trial.sample, cluster, verdict
        self.records = {partition: list(records) for partition, records in trial.sample.records.items()}
        self.topics = set(examination.PARTITION_COUNTS)

    def unharmed(self, partitions: list[Partition]) -> list[Partition]:
        return [partition for partition in partitions if partition not in self.verdict.harm]

    def note(self, partition: Partition | None, harm: str) -> None:
        self.verdict.harm.setdefault(partition, harm)

    def append(self, key: str) -> None:
        producer = examination.new_producer(self.cluster)
        for partition, written in examination.write(producer, self.unharmed(WRITTEN), [key]).items():
            end = self.records[partition][-1][0] + 1
            if not written:
                self.note(partition, "a producer gets no acknowledgement")
            elif written[0][0] != end:
                self.note(partition, f"a new record gets offset {written[0][0]} in place of {end}")
            self.records[partition] += written
        producer.purge()

    def create_topic(self, name: str) -> None:
        node, topic = self.cluster.brokers[-1], {"name": name, "numPartitions": 1, "replicationFactor": 2}

        def is_created() -> bool:
            self.cluster.check_running()
            node.ask("CreateTopics", 7, topics=[topic], timeoutMs=5000)
            return (name, 0) in examination.states(self.cluster)

        wait_for(f"the sound nodes to create the topic {name}", is_created, examination.CLIENT_SECONDS)
        self.topics.add(name)

    def examine(self, partitions: list[Partition], when: str) -> None:
        expected = {each: self.records[each] for each in self.unharmed(partitions) if each in WRITTEN}
        for partition, found in examination.read(self.cluster, expected).items():
            if found != expected[partition]:
                wrong, missing = set(found) - set(expected[partition]), set(expected[partition]) - set(found)
                self.note(
                    partition, f"{when}, a consumer gets {len(wrong)} wrong records and misses {len(missing)}"
                )
        answers = examination.ask(self.cluster, self.unharmed(partitions), self.sample.questions)
        for partition in answers:
            for question, right in self.sample.answers[partition].items():
                if (answer := answers[partition].get(question, "not answered")) != right:
                    self.note(partition, f"{when}, {question}: {answer!s:.80} in place of {right!s:.80}")

    def has_victim_exited(self) -> bool:
        victim = self.cluster[VICTIM]
        if victim.process and victim.process.poll() is not None:
            victim.process = None
            lines = victim.log().splitlines()
            errors = [line for line in lines if re.search(r"\bERROR\b|^\D", line)]
            # The first error tends to name the file, and the last ones the remedy.
            self.verdict.last_words = " ".join(dict.fromkeys(errors[:1] + errors[-2:])) or "nothing"
        self.cluster.check_running()
        return victim.process is None

    def await_healing(self) -> None:
        """A partition has healed when the victim has led it throughout an examination."""
        ailing, deadline = set(PARTITIONS), time.monotonic() + PATIENCE_SECONDS
        examined_at = time.monotonic()
        while (ailing := ailing - self.verdict.harm.keys()) and not self.has_victim_exited():
            with contextlib.suppress(OSError):
                sample_data.elect(self.cluster)
                led = sample_data.led_by(self.cluster, VICTIM)
                if ailing <= led.keys() or time.monotonic() > examined_at + 5:
                    self.examine(sorted(ailing), "after the fault")
                    ailing -= {
                        each for each, _ in led.items() & sample_data.led_by(self.cluster, VICTIM).items()
                    }
                    examined_at = time.monotonic()
                elif time.monotonic() > deadline:
                    for partition in ailing - led.keys():
                        self.note(partition, "the node neither heals nor stops")
            if time.monotonic() > deadline + 2 * examination.CLIENT_SECONDS:
                for partition in ailing:
                    self.note(partition, "the node keeps losing the leadership")
            time.sleep(0.1)

    def check_sound_nodes(self) -> None:
        """Clients then get their answers from node 2, and the files of both nodes are compared."""
        self.has_victim_exited()
        self.cluster.stop(VICTIM)
        self.examine(PARTITIONS, "without the victim")
        self.create_topic("late")
        if forgotten := self.topics - {topic for topic, _ in examination.states(self.cluster)}:
            self.note(None, f"the topics {forgotten} are gone")
        for node in self.cluster.live_brokers():
            for partition in WRITTEN:
                before = sample_data.log_bytes(self.sample.data(node.id), partition)
                if not sample_data.log_bytes(node.data, partition).startswith(before):
                    self.note(partition, f"the log of the sound node {node.id} has changed")
            for partition in PARTITIONS:
                if any(node.data.glob("{}-{}.*-stray".format(*partition))):
                    self.note(partition, f"the sound node {node.id} has set records aside")


def damage(trial: Trial, data: Path, disk: bad_blocks.BadBlocks | None, verdict: Verdict) -> None:
    for cell in trial.cells:
        path = lies.files_by_kind(folder_of(data, *trial.partition_of(cell))).get(cell.kind)
        if path is None or not lies.applies(cell.fault, path):
            verdict.missed.append(cell)
        elif disk:
            disk.spoil(path)
            if not bad_blocks.is_unreadable(path):
                verdict.missed.append(cell)
        else:
            other = (ORDERS if cell.is_of_node else METADATA_TOPIC, 0)
            lies.tell(cell.fault, path, sample_data.log_bytes(trial.sample.data(VICTIM), other))


def carry_out(trial: Trial, cluster: Cluster, verdict: Verdict) -> None:
    state, data = trial.cells[0].state, cluster[VICTIM].data
    disk = bad_blocks.BadBlocks(data) if trial.cells[0].fault == lies.READ_ERROR else None
    for node in cluster.brokers:
        subprocess.run(["cp", "-aT", trial.sample.data(node.id), node.data], check=True)
    judge = Judge(trial, cluster, verdict)
    if state != ALL_STOPPED:
        cluster.start()
        sample_data.make_leader(cluster, VICTIM)
        judge.append("before")
    if state == RUNNING:
        # The node must not trust what it has read or written before. As a follower it forgets its groups.
        judge.examine(PARTITIONS, "before the fault")
        sample_data.make_leader(cluster, 2)
    elif state == STOPPED:
        cluster.stop(VICTIM)
        judge.create_topic("meanwhile")
        judge.append("meanwhile")
    damage(trial, data, disk, verdict)
    cluster.start(wait=False)
    if state == RUNNING:
        sample_data.prefer(cluster, VICTIM)

    def is_serving() -> bool:
        judge.has_victim_exited()
        return examination.states(cluster).keys() >= set(PARTITIONS)

    wait_for("the sound nodes to serve", is_serving, examination.CLIENT_SECONDS)
    judge.await_healing()
    judge.append("after")
    judge.check_sound_nodes()


def run(trial: Trial, directory: Path) -> Verdict:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    nodes = [Node(id, port=port, controller_port=other) for id, (port, other) in trial.sample.ports.items()]
    cluster, verdict = Cluster(nodes, properties=sample_data.PROPERTIES, directory=directory), Verdict()
    try:
        carry_out(trial, cluster, verdict)
    except (AssertionError, OSError, RuntimeError, subprocess.SubprocessError) as error:
        verdict.harm[None] = f"{type(error).__name__}: {error}"
    finally:
        cluster.close()
    return verdict


def main() -> None:
    path = Path(sys.argv[1])
    path.write_bytes(pickle.dumps(run(pickle.loads(path.read_bytes()), path.parent)))
