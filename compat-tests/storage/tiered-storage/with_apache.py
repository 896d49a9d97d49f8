"""Apache Kafka with Aiven's plug-in and kavka share one bucket, and each uses what the other wrote.

Each start of a JVM costs seconds, so each test asks many things of one cluster.
"""

import contextlib
import dataclasses
import json
import os
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import servers
import tiering_plugin
import wire
from asking import ask_any, reassign, set_configs
from cluster import APACHE, BROKER, KAVKA, Cluster, Kind, Node, Struct, apache, wait_for
from results import expect
from tiering import (
    EARLIEST,
    EARLIEST_LOCAL,
    LATEST,
    QUICK,
    TIERED,
    TOPIC_RESOURCE,
    batches_in,
    check_all_records,
    fetch_records,
    leader_of,
    list_offset,
    objects_in,
    offset_of,
    value_at,
    wait_until_remote_only,
    write,
)

RECORDS_IN_A_SEGMENT = 15


@dataclasses.dataclass(frozen=True)
class Format:
    chunk_size: int
    is_compressed: bool = False
    # The last one encrypts.
    key_pairs: Sequence[str] = ()
    has_custom_metadata: bool = False

    def settings(self, cluster: Cluster) -> dict[str, object]:
        fields = "REMOTE_SIZE,OBJECT_PREFIX,OBJECT_KEY" if self.has_custom_metadata else None
        return {
            "rsm.config.chunk.size": self.chunk_size,
            "rsm.config.compression.enabled": str(self.is_compressed).lower(),
            "rsm.config.custom.metadata.fields.include": fields,
            **(tiering_plugin.encryption(cluster.directory, self.key_pairs) if self.key_pairs else {}),
        }

    def describes(self, manifest: Path) -> bool:
        found = json.loads(manifest.read_text())
        key_pair = found["encryption"]["dataKey"].partition(":")[0] if "encryption" in found else None
        return bool(
            found["chunkIndex"]["originalChunkSize"] == self.chunk_size
            and found["compression"] == self.is_compressed
            and key_pair == (self.key_pairs[-1] if self.key_pairs else None)
        )


@contextlib.contextmanager
def tiered_cluster(*nodes: Node) -> Iterator[Cluster]:
    """A cluster that is neither formatted nor started."""
    with contextlib.closing(Cluster(nodes, properties=QUICK)) as cluster:
        cluster.properties |= tiering_plugin.settings(cluster.directory / "bucket", len(nodes))
        cluster.properties["rsm.config.key.prefix"] = "kafka/"
        try:
            yield cluster
        except BaseException:
            print(cluster.log_tail(), flush=True)
            raise


def objects_of(cluster: Cluster, topic: str, suffix: str = "") -> set[Path]:
    found = objects_in(cluster.directory / "bucket", suffix)
    # The folder's name ends with a hyphen and the 22 characters of the topic's id.
    return {path for path in found if path.parents[1].name[:-23] == topic}


def check(cluster: Cluster, topic: str) -> None:
    check_all_records(cluster, topic, range(offset_of(cluster, topic, LATEST)))


def write_and_tier(cluster: Cluster, topics: Sequence[str], form: Format) -> None:
    """Adds three segments to each topic, and makes sure that they have reached the bucket in this format."""
    before = {topic: objects_of(cluster, topic) for topic in topics}
    for topic in topics:
        write(cluster, topic, 3 * RECORDS_IN_A_SEGMENT + 5)
    for topic in topics:
        wait_until_remote_only(cluster, topic, offset_of(cluster, topic, LATEST) - RECORDS_IN_A_SEGMENT)
        added = objects_of(cluster, topic, ".rsm-manifest") - before[topic]
        assert sum(map(form.describes, added)) >= 3, f"{topic} was not written as {form}: {added}"


def expire(cluster: Cluster, topic: str) -> None:
    """Retention must take all of the topic's objects, and leave the segment that is on the disk."""
    assert objects_of(cluster, topic), f"{topic} has nothing that could expire"
    # An empty active segment would make retention keep the one before it.
    write(cluster, topic, 5)
    end = offset_of(cluster, topic, LATEST)
    # A topic from Apache Kafka 3.9 takes no change while its segments are smaller than 4.4 allows.
    configs = {"retention.bytes": 1, "segment.bytes": 1 << 20}
    set_configs(leader_of(cluster, topic), TOPIC_RESOURCE, topic, configs)
    wait_for(f"{topic} to expire", lambda: offset_of(cluster, topic, EARLIEST) >= end - RECORDS_IN_A_SEGMENT)
    wait_for(f"the objects of {topic} to go", lambda: not objects_of(cluster, topic))
    start = offset_of(cluster, topic, EARLIEST)
    assert start < end, f"{topic} has lost its active segment"
    check_all_records(cluster, topic, range(start, end))


def append(cluster: Cluster, topic: str, batch: bytes, transactional_id: str | None = None) -> int:
    """Returns the batch's offset."""
    data = [{"name": topic, "partitionData": [{"index": 0, "records": batch}]}]
    fields: Struct = {"transactionalId": transactional_id, "acks": -1, "timeoutMs": 20_000, "topicData": data}
    answer = ask_any([leader_of(cluster, topic)], "Produce", 9, **fields)
    return int(answer["responses"][0]["partitionResponses"][0]["baseOffset"])


def new_producer(cluster: Cluster, transactional_id: str | None = None) -> Struct:
    if transactional_id:
        ask_any(cluster.brokers, "FindCoordinator", 3, key=transactional_id, keyType=1)
    fields: Struct = {"transactionalId": transactional_id, "transactionTimeoutMs": 600_000}
    answer = ask_any(cluster.brokers, "InitProducerId", 4, **fields)
    return {key: answer[key] for key in ("producerId", "producerEpoch")}


class Payments:
    """A topic with interleaved transactions and times that are out of order, and what it must answer."""

    TOPIC = "payments"
    # A small letter writes a batch in that producer's transaction. "+" commits it and "-" aborts it. The
    # first abort is three segments after its first batch, and the last one stays on the disk.
    STEPS = "a b b+ b b b b b+ b b b b- b a- a a+ b+ a a- a b b b b+ a b b b+ b b b b+ a-"

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        # Both are keyed by the offset of a batch.
        self.is_aborted: dict[int, bool] = {}
        self.times: dict[int, int] = {}

    def write(self) -> None:
        cluster = self.cluster
        producers = {name: new_producer(cluster, name) for name in "ab"}
        sequences = dict.fromkeys(producers, 0)
        open_batches: dict[str, list[int]] = {name: [] for name in producers}
        for number, step in enumerate(self.STEPS.split()):
            name, outcome = step[0], step[1:]
            producer = producers[name]
            if outcome:
                ask_any(
                    cluster.brokers, "EndTxn", 3, transactionalId=name, committed=outcome == "+", **producer
                )
                self.is_aborted |= dict.fromkeys(open_batches[name], outcome == "-")
                open_batches[name] = []
                continue
            if not open_batches[name]:
                topics = [{"name": self.TOPIC, "partitions": [0]}]
                fields = {f"v3AndBelow{key[0].upper()}{key[1:]}": value for key, value in producer.items()}
                fields |= {"v3AndBelowTransactionalId": name, "v3AndBelowTopics": topics}
                ask_any(cluster.brokers, "AddPartitionsToTxn", 3, **fields)
            # These times lie ahead of the markers', so that no search below finds a marker.
            time = wire.START_MS + 1_800_000 + 100 * number - 450 * (number % 3)
            identity = producer["producerId"], producer["producerEpoch"], sequences[name]
            offset = append(cluster, self.TOPIC, wire.batch(["." * 200] * 5, *identity, True, time), name)
            sequences[name] += 5
            open_batches[name].append(offset)
            self.times[offset] = time
        wait_until_remote_only(cluster, self.TOPIC, max(self.times) - 2 * RECORDS_IN_A_SEGMENT)

    def check(self) -> None:
        for offset, is_aborted in self.is_aborted.items():
            expect(self._is_told_to_skip(offset), is_aborted, f"whether the batch at {offset} is aborted")
        for time in sorted(time + step for time in self.times.values() for step in (0, 1)):
            later = (each for each in self.times.items() if each[1] >= time)
            expect(self._search(time), min(later, default=(-1, -1)), f"the first record at {time}")

    def _is_told_to_skip(self, offset: int) -> bool:
        """Fetches one batch alone, so that the answer cannot rely on a marker that comes with it."""
        answer = fetch_records(self.cluster, self.TOPIC, offset, isolation=1, max_bytes=1)
        offsets, batch = next(batches_in(answer["records"]))
        expect(offsets.start, offset, "the batch's offset")
        producer = wire.read_batches(batch)[0][1]
        aborted = answer["abortedTransactions"] or []
        return any(each["producerId"] == producer and each["firstOffset"] <= offset for each in aborted)

    def _search(self, time: int) -> tuple[int, int]:
        def answer() -> tuple[int, int] | None:
            found = list_offset(leader_of(self.cluster, self.TOPIC), self.TOPIC, time)
            return None if found["errorCode"] else (found["offset"], found["timestamp"])

        return wait_for(f"the search for {time}", answer)


def run_kavka_check(node: Node) -> None:
    command = [servers.kavka_binary(), "check", node.config_path, "--bootstrap-server", node.address]
    if node.kind != APACHE:
        # The check cannot see that no client of an older release uses the versions that were removed.
        command += ["--accept", "requests"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    printed = done.stdout + done.stderr
    assert done.returncode == 0 and "has read the remote segment" in printed, printed


def switch_off_and_on(cluster: Cluster, topic: str, form: Format) -> None:
    """This leaves a barrier in __remote_log_metadata, among the records of live segments."""
    write_and_tier(cluster, [topic], form)
    off = {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
    set_configs(leader_of(cluster, topic), TOPIC_RESOURCE, topic, off)
    wait_for(f"the objects of {topic} to go", lambda: not objects_of(cluster, topic))
    set_configs(leader_of(cluster, topic), TOPIC_RESOURCE, topic, {"remote.storage.enable": "true"})
    write_and_tier(cluster, [topic], form)


def take_turns(node: Node, stock: Kind, configs: Mapping[str, object]) -> None:
    """The topic "kept" grows in every turn. The other topics are expired by the kind that comes next."""
    with tiered_cluster(node) as cluster:

        def restart(kind: Kind, form: Format) -> Format:
            cluster.stop()
            node.kind, node.properties = kind, form.settings(cluster)
            cluster.start()
            return form

        cluster.format()
        form = restart(stock, Format(1100, is_compressed=True, has_custom_metadata=True))
        for topic in ("kept", "first", "second", "third", Payments.TOPIC):
            cluster.create_topic(topic, configs=configs)
        write_and_tier(cluster, ["kept", "first"], form)
        run_kavka_check(node)

        for form in (
            Format(1300),
            Format(1024, is_compressed=True, has_custom_metadata=True),
            Format(1500, key_pairs=["one"], has_custom_metadata=True),
            Format(1700, is_compressed=True, key_pairs=["one", "two"]),
        ):
            restart(KAVKA, form)
            check(cluster, "kept")
            write_and_tier(cluster, ["kept", "second"], form)
        check(cluster, "first")
        expire(cluster, "first")
        cluster.create_topic("again", configs=TIERED)
        switch_off_and_on(cluster, "again", form)
        again = range(offset_of(cluster, "again", EARLIEST), offset_of(cluster, "again", LATEST))
        payments = Payments(cluster)
        payments.write()
        payments.check()

        form = restart(stock, Format(2000, key_pairs=["one", "two", "three"]))
        check(cluster, "kept")
        check(cluster, "second")
        check_all_records(cluster, "again", again)
        payments.check()
        expect(objects_of(cluster, "first"), set(), "what is left of the topic that kavka expired")
        expire(cluster, "second")
        write_and_tier(cluster, ["kept", "third"], form)
        run_kavka_check(node)

        restart(KAVKA, Format(4096, key_pairs=["two", "three", "one"]))
        for topic in ("kept", "third"):
            check(cluster, topic)
            expire(cluster, topic)


def one_node_changes_its_kind_and_its_format() -> None:
    # kavka formats the node, which saves a JVM.
    take_turns(Node(1, KAVKA), APACHE, TIERED)


class OldNode(Node):
    """Apache Kafka 3.9 lacks the newest versions of ListOffsets."""

    def ask(self, name: str, version: int, /, **fields: Any) -> Struct:
        return super().ask(name, min(version, 9) if name == "ListOffsets" else version, **fields)


def one_node_is_taken_over_from_kafka_3_9_and_given_back() -> None:
    stock = apache("3.9.1")
    # That release allows small segments under the public name, and has no internal one.
    configs = {key.removeprefix("internal."): value for key, value in TIERED.items()}
    take_turns(OldNode(1, stock), stock, configs)


def elect(cluster: Cluster, topic: str, replicas: list[int]) -> None:
    """Gives the topic these replicas, and makes the first one its leader."""
    end = offset_of(cluster, topic, LATEST)
    reassign(cluster, topic, replicas)
    cluster.wait_for_partitions(
        topic,
        f"to be in sync on {replicas}",
        lambda each: each["replicaNodes"] == replicas and set(each["isrNodes"]) == set(replicas),
    )

    def leads() -> bool:
        partitions = [{"topic": topic, "partitions": [0]}]
        cluster[1].ask("ElectLeaders", 2, electionType=0, topicPartitions=partitions)
        return all(cluster.partitions(topic, node)[0]["leaderId"] == replicas[0] for node in cluster.brokers)

    wait_for(f"node {replicas[0]} to lead {topic}", leads)
    # Apache Kafka reads the high watermark for its answer, and then again to see whether it still lags. If
    # it rises in between, a new leader names an end below that of the old one.
    if cluster[replicas[0]].kind != KAVKA:
        wait_for(f"the high watermark of {topic}", lambda: offset_of(cluster, topic, LATEST) >= end)
    expect(offset_of(cluster, topic, LATEST), end, f"the end of {topic} after the election")


def join_and_lead(cluster: Cluster, topic: str, old: Node, new: Node, form: Format) -> None:
    """`old` alone tiers an idempotent batch. Then `new` gets a replica and is elected."""
    elect(cluster, topic, [old.id])
    wait_for(f"node {new.id} to drop {topic}", lambda: not (new.data / f"{topic}-0").exists())
    producer, first = new_producer(cluster), offset_of(cluster, topic, LATEST)
    values = [value_at(offset).decode() for offset in range(first, first + 5)]
    retried = wire.batch(values, producer["producerId"], producer["producerEpoch"], 0)
    expect(append(cluster, topic, retried), first, "the offset of the idempotent batch")
    write_and_tier(cluster, [topic], form)
    boundary, end = offset_of(cluster, topic, EARLIEST_LOCAL), offset_of(cluster, topic, LATEST)

    elect(cluster, topic, [new.id, old.id])
    expect(offset_of(cluster, topic, EARLIEST_LOCAL), boundary, f"where {new.kind} begins on its disk")
    # Only the snapshot in the bucket can tell of this producer. Apache Kafka 4.4 downloads it and deletes it
    # unread, whichever kind wrote it, so it would append the batch again.
    if new.kind == KAVKA:
        expect(append(cluster, topic, retried), first, "the offset of the retried batch")
    check_all_records(cluster, topic, range(end))


def join_and_lead_in_turn(cluster: Cluster, first: Node, second: Node, formats: dict[int, Format]) -> None:
    topic = f"first-on-{first.id}"
    cluster.create_topic(topic, replicas=[[first.id]], configs=TIERED)
    join_and_lead(cluster, topic, first, second, formats[first.id])
    write_and_tier(cluster, [topic], formats[second.id])
    # This leader knows the other's segments only from what it has heard as a follower.
    elect(cluster, topic, [first.id, second.id])
    check(cluster, topic)
    write_and_tier(cluster, [topic], formats[first.id])
    # The first node loses its replica and joins again, now on a history of four epochs and two writers.
    join_and_lead(cluster, topic, second, first, formats[second.id])
    expire(cluster, topic)


def both_kinds_join_at_the_boundary_and_lead_in_turn() -> None:
    ours, stock = Node(1), Node(2, roles=BROKER)
    formats = {
        ours.id: Format(1024, is_compressed=True, key_pairs=["one", "two"], has_custom_metadata=True),
        stock.id: Format(1200, is_compressed=True, key_pairs=["two", "one"]),
    }
    with tiered_cluster(ours, stock) as cluster:
        for node in cluster.brokers:
            node.properties = formats[node.id].settings(cluster)
        # kavka formats both nodes, which saves a JVM.
        cluster.format()
        stock.kind = APACHE
        cluster.start()
        join_and_lead_in_turn(cluster, ours, stock, formats)
        join_and_lead_in_turn(cluster, stock, ours, formats)


TESTS: list[Callable[[], None]] = [
    one_node_changes_its_kind_and_its_format,
    both_kinds_join_at_the_boundary_and_lead_in_turn,
]
if os.environ.get("KAVKA_LONG"):
    TESTS.append(one_node_is_taken_over_from_kafka_3_9_and_given_back)
