"""Makes the data of three stopped nodes once, for each trial to copy. Node 1 has led all of it last."""

import dataclasses
import subprocess
import time
from pathlib import Path
from typing import Any

import examination
from cluster import Cluster, Node, wait_for
from examination import GROUPS, LATEST, LOG_START, OFFSETS, ORDERS, PARTITIONS, TRANSACTIONS, WRITERS, WRITTEN

VICTIM = 1
ROUNDS = 6
PROPERTIES = {
    "default.replication.factor": 3,
    "min.insync.replicas": 2,
    "offsets.topic.num.partitions": examination.PARTITION_COUNTS[OFFSETS],
    "transaction.state.log.num.partitions": examination.PARTITION_COUNTS[TRANSACTIONS],
    "internal.metadata.log.segment.bytes": 16384,
    "metadata.log.max.record.bytes.between.snapshots": 8192,
}
TOPIC_CONFIGS: dict[str, dict[str, object]] = {
    ORDERS: {"internal.segment.bytes": 9000, "index.interval.bytes": 1000},
    LATEST: {"internal.segment.bytes": 9000, "cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0},
    OFFSETS: {"internal.segment.bytes": 1000, "cleanup.policy": "compact"},
    TRANSACTIONS: {"internal.segment.bytes": 1000, "cleanup.policy": "compact"},
}


@dataclasses.dataclass
class Sample:
    directory: Path
    # The metadata log names these, so each trial needs a network of its own.
    ports: dict[int, tuple[int, int]]
    records: examination.Records
    questions: examination.Questions
    answers: examination.Answers

    def data(self, node_id: int) -> Path:
        return self.directory / f"node-{node_id}" / "data"

    @property
    def running_data(self) -> Path:
        """A copy of the victim's directory from before its shutdown."""
        return self.directory / "running"


def prefer(cluster: Cluster, node_id: int) -> None:
    replicas = sorted(cluster.nodes, key=lambda each: each != node_id)
    topics = [
        {"name": topic, "partitions": [{"partitionIndex": index, "replicas": replicas} for index in indexes]}
        for topic, indexes in examination.by_topic(PARTITIONS).items()
    ]

    def is_preferred() -> bool:
        cluster.brokers[-1].ask("AlterPartitionReassignments", 0, topics=topics)
        now = examination.states(cluster)
        return all(now[partition]["replicaNodes"] == replicas for partition in PARTITIONS)

    wait_for(f"node {node_id} to be the preferred leader", is_preferred)


def led_by(cluster: Cluster, node_id: int) -> dict[examination.Partition, int]:
    """The leader epochs of the partitions that the node leads, with all replicas in sync."""
    return {
        partition: state["leaderEpoch"]
        for partition, state in examination.states(cluster).items()
        if state["leaderId"] == node_id and len(state["isrNodes"]) == len(cluster.nodes)
    }


def elect(cluster: Cluster) -> None:
    cluster.brokers[-1].ask("ElectLeaders", 2, topicPartitions=None, timeoutMs=5000)


def make_leader(cluster: Cluster, node_id: int) -> None:
    def leads() -> bool:
        cluster.check_running()
        elect(cluster)
        return led_by(cluster, node_id).keys() >= set(PARTITIONS)

    prefer(cluster, node_id)
    wait_for(f"node {node_id} to lead", leads)


def commit_offset(cluster: Cluster, group: str, index: int) -> None:
    """Each commit is for another partition, so that no record of the group is redundant."""
    offset = {"partitionIndex": index, "committedOffset": 777 + index, "committedMetadata": "." * 200}

    def is_committed() -> bool:
        leader = cluster[cluster.leader(OFFSETS, examination.coordinator_index(group, OFFSETS))]
        answer = leader.ask(
            "OffsetCommit", 8, groupId=group, topics=[{"name": ORDERS, "partitions": [offset]}]
        )
        return bool(answer["topics"][0]["partitions"][0]["errorCode"] == 0)

    wait_for(f"a commit of {group}", is_committed)


def write_round(cluster: Cluster, number: int, plain: Any) -> examination.Records:
    """Writes plain records and transactions. Returns the records that a consumer may get."""
    writer = examination.new_producer(cluster, {"transactional.id": WRITERS[number]})
    writer.init_transactions(60)
    writes = [examination.write(plain, WRITTEN, [f"often-{key}" for key in range(4)])]
    orders = [partition for partition in WRITTEN if partition[0] == ORDERS]
    for step in range(3):
        writer.begin_transaction()
        written = examination.write(writer, orders, ["first", "second"])
        if step == 1:
            writer.commit_transaction(60)
            writes.append(written)
        else:
            writer.abort_transaction(60)
        writes.append(examination.write(plain, WRITTEN, [f"once-{number}-{step}-{key}" for key in range(3)]))
    for group in GROUPS:
        commit_offset(cluster, group, 2 * number)
        commit_offset(cluster, group, 2 * number + 1)
    return {
        partition: [record for each in writes for record in each.get(partition, [])] for partition in WRITTEN
    }


def fill(cluster: Cluster) -> tuple[examination.Records, list[int]]:
    """Returns what a consumer must get, and a time from each round."""
    for topic, configs in TOPIC_CONFIGS.items():
        cluster.create_topic(
            topic, replicas=[[1, 2, 3]] * examination.PARTITION_COUNTS[topic], configs=configs
        )
    plain, rounds, times_ms = examination.new_producer(cluster), [], []
    for number in range(ROUNDS):
        make_leader(cluster, 2 if number % 2 == 0 else VICTIM)
        times_ms.append(int(time.time() * 1000))
        rounds.append(write_round(cluster, number, plain))
    # A consumer gets the last records only after all markers. Then a plain record can end each log.
    examination.read(cluster, rounds[-1])
    rounds.append(examination.write(plain, WRITTEN, ["end"]))
    # These roll the compacted topic, so that the cleaner reaches all keys that occur twice.
    compacted = [partition for partition in WRITTEN if partition[0] == LATEST]
    rounds += [
        examination.write(plain, compacted, [f"last-{step}-{key}" for key in range(4)]) for step in range(7)
    ]
    records = {partition: [it for each in rounds for it in each.get(partition, [])] for partition in WRITTEN}
    for partition in compacted:
        records[partition] = sorted({record[1]: record for record in records[partition]}.values())
    for partition in set(WRITTEN) - set(compacted):
        records[partition] = [record for record in records[partition] if record[0] >= LOG_START]
    starts = [
        {"partitionIndex": index, "offset": LOG_START} for index in examination.by_topic(WRITTEN)[ORDERS]
    ]
    cluster[VICTIM].ask("DeleteRecords", 2, topics=[{"name": ORDERS, "partitions": starts}], timeoutMs=30000)
    change = {"resourceType": 2, "resourceName": ORDERS, "configs": [{"name": "retention.ms", "value": "-1"}]}
    cluster[VICTIM].ask("IncrementalAlterConfigs", 1, resources=[change])
    cluster.wait_for_metadata()
    return records, times_ms


def log_bytes(data: Path, partition: examination.Partition) -> bytes:
    return b"".join(path.read_bytes() for path in sorted((data / "{}-{}".format(*partition)).glob("*.log")))


def prepare(directory: Path) -> Sample:
    # The preparation hurries the cleaner, and the deletion of the files that it has replaced.
    properties = PROPERTIES | {"log.cleaner.backoff.ms": 200, "log.segment.delete.delay.ms": 0}
    with Cluster([Node(1), Node(2), Node(3)], properties=properties, directory=directory) as cluster:
        records, times_ms = fill(cluster)

        def is_compacted() -> bool:
            copies = [{log_bytes(node.data, partition) for node in cluster.brokers} for partition in WRITTEN]
            return all(len(each) == 1 for each in copies) and examination.read(cluster, records) == records

        wait_for("all replicas to have just the acknowledged records", is_compacted, pause_max=1)
        end = min(each[-1][0] for each in records.values())
        last_epoch = min(led_by(cluster, VICTIM).values())
        earliest = -2
        questions = examination.Questions(
            [*range(LOG_START, end, 9), end], [earliest, *times_ms], list(range(1, last_epoch + 1)), set()
        )
        answers = examination.ask(cluster, PARTITIONS, questions)
        producers: Any = answers[ORDERS, 0]["the producers"]
        questions.producer_ids = {producer[0] for producer in producers}
        ports = {node.id: (node.port, node.controller_port) for node in cluster.brokers}
        sample = Sample(directory, ports, records, questions, answers)
        # A file may be deleted during the copy.
        subprocess.run(["cp", "-a", cluster[VICTIM].data, sample.running_data], check=False)
        cluster.stop(3, 2, VICTIM)
    return sample
