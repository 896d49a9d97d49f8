"""Apache Kafka's brokers, which know no mirror, meet what a mirror writes."""

import contextlib
from collections.abc import Iterator
from typing import Any

import replicas
import wire
from application import GROUPS, TOPICS
from cluster import APACHE, BROKER, KAVKA, PATIENCE_SECONDS, Cluster, Node, uniform_cluster, wait_for
from mirror_tool import Mirror
from results import expect
from witness import EARLIEST, Side, write_segment

FAR = 5_000_000_123
MESSAGE_TOO_LARGE = 10
STATE = "_kavka_mirrors"


@contextlib.contextmanager
def far_source(*topics: str) -> Iterator[tuple[Side, Any]]:
    """Its logs begin at FAR, and have a gap, a commit and an abort. The producer's transaction is open."""
    with uniform_cluster(KAVKA, 1) as cluster:
        source = Side(cluster.bootstrap)
        for topic in topics:
            source.create(topic, 1, {"cleanup.policy": "compact"})
        cluster.stop()
        for topic in topics:
            folder = cluster[1].data / f"{topic}-0"
            for file in folder.glob("0*"):
                file.unlink()
            write_segment(folder, FAR, [FAR, FAR + 7])
        cluster.start()
        producer = source.producer({"transactional.id": "far", "transaction.timeout.ms": 900_000})
        producer.init_transactions(PATIENCE_SECONDS)
        for number, end in enumerate((producer.commit_transaction, producer.abort_transaction, None)):
            producer.begin_transaction()
            for topic in topics:
                producer.produce(topic, "in a transaction", f"key {number}")
            producer.flush(PATIENCE_SECONDS)
            if end:
                end(PATIENCE_SECONDS)
        for topic in topics:
            expect(source.offsets(topic, EARLIEST) + source.offsets(topic), [FAR, FAR + 13], topic)
        yield source, producer


def commit(source: Side, producer: Any) -> None:
    (end,) = source.offsets("marked")
    producer.commit_transaction(PATIENCE_SECONDS)
    wait_for("the marker", lambda: source.offsets("marked") == [end + 1])


def produce(node: Node, topic: str) -> tuple[int, int]:
    """Returns the error code and the offset."""
    data = [{"name": topic, "partitionData": [{"index": 0, "records": wire.batch([(b"local", b"1")])}]}]
    answer = node.ask("Produce", 9, transactionalId=None, acks=-1, timeoutMs=30_000, topicData=data)
    (partition,) = answer["responses"][0]["partitionResponses"]
    return partition["errorCode"], partition["baseOffset"]


def reopen(destination: Cluster) -> None:
    """The destination has the promoted topics of a move. At the end, kavka goes on with the copy."""
    copy, promoted = Side(destination.bootstrap), [*TOPICS, "forced"]
    with far_source("marked", "forced") as (source, producer):
        mirror = Mirror("far", source.address, destination)
        with mirror.copying():
            copy.expect_copy_of(source, "marked", "forced")
        mirror.call("promote", "--topics", "forced", "--force", says="Aborted the transaction")
        positions = [copy.positions(*it) for it in GROUPS.items()]
        before = {topic: copy.contents(topic) for topic in (*promoted, "marked", "_schemas", STATE)}
        # A clean stop saves the log starts, which a broker otherwise does only once a minute. After
        # the kill, Apache Kafka checks each batch and builds its own indexes.
        destination.exchange(1, KAVKA)
        destination.kill()
        destination.exchange(1, APACHE)
        for topic, contents in before.items():
            copy.expect_contents(topic, contents)
        expect([copy.positions(*it) for it in GROUPS.items()], positions, "the positions")
        expect(produce(destination[1], "marked"), (MESSAGE_TOO_LARGE, -1), "a produce")
        for topic in promoted:
            end = copy.offsets(topic)[0]
            expect(produce(destination[1], topic), (0, end), f"a produce to {topic}")
        destination.exchange(1, KAVKA)
        wait_for("all leaders", lambda: all(min(copy.offsets(it)) >= 0 for it in copy.topics()))
        commit(source, producer)
        with mirror.copying():
            copy.expect_copy_of(source, "marked")
            mirror.call("verify", "--topics", "marked", says="is equal to the source")


def lead(cluster: Cluster, topic: str, order: list[int]) -> None:
    """Gives the topic these replicas, and makes the first its leader."""
    topics = [{"name": topic, "partitions": [{"partitionIndex": 0, "replicas": order}]}]
    cluster[1].ask("AlterPartitionReassignments", 0, topics=topics)
    cluster.wait_for_partitions(topic, "to move", lambda it: it["replicaNodes"] == order)
    cluster.wait_for_full_isr(topic)
    cluster[1].ask("ElectLeaders", 2, topicPartitions=[{"topic": topic, "partitions": [0]}])
    cluster.wait_for_partitions(topic, "to change its leader", lambda it: it["leaderId"] == order[0])


def follow_and_lead() -> None:
    with uniform_cluster(KAVKA, 1) as destination, far_source("marked", "beside") as (source, producer):
        destination.add(Node(2, APACHE, BROKER))
        destination.format(2)
        kavka, apache = (Side(node.address) for node in destination.brokers)
        mirror = Mirror("mixed", source.address, destination)
        with mirror.copying():
            # It joins only now, because the mirror's state also needs a leader that runs kavka.
            destination.start(2)
            for topic in ("marked", "beside"):
                destination.wait_for_full_isr(topic)
                lead(destination, topic, [1, 2])
                kavka.expect_copy_of(source, topic)
            before = source.contents("marked")
            lead(destination, "marked", [2, 1])
            commit(source, producer)
            source.write(["marked", "beside"], 100, "zstd")
            mirror.wait_until_it_says("marked waits")
            mirror.wait_until_it_says("it runs Apache Kafka")
            kavka.expect_copy_of(source, "beside")
            apache.expect_contents("marked", before)
            expect(produce(destination[2], "marked"), (MESSAGE_TOO_LARGE, -1), "a produce")
            lead(destination, "marked", [1, 2])
            kavka.expect_copy_of(source, "marked")
            mirror.call("verify", says="is equal to the source")
        logs = replicas.read_replicas(destination.brokers, "marked-0", *source.offsets("marked"))
        replicas.expect_equal("marked-0", logs, complete_from=FAR)
