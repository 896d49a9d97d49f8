"""Gives a cluster the state that clusters have in practice, and checks that this state survives."""

import shutil
from pathlib import Path

import replicas
import servers
import wire
from asking import ask_any, produce, reassign, set_configs
from cluster import Cluster, Node, wait_for

OLD_SEGMENT = servers.ROOT / "tests/golden/old-formats/data/mixed-0/00000000000000000000.log"
LOG_DIRS = ("data", "data-2", "data-3")
BROKER_RESOURCE, CLIENT_METRICS_RESOURCE = 4, 16
# Copying BATCHES of BATCH_BYTES at the slow rate takes longer than any scenario.
BATCHES, BATCH_BYTES, SLOW_RATE, FAST_RATE = 100, 500_000, 100_000, 1 << 30
RATES = ("follower.replication.throttled.rate", "replica.alter.log.dirs.io.max.bytes.per.second")


def folders(node: Node, pattern: str) -> list[Path]:
    return list(node.directory.glob(f"data*/{pattern}"))


class OpenTransaction:
    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster, self.name = cluster, name
        cluster.create_topic(name)
        found = ask_any(
            cluster.brokers, "InitProducerId", 4, transactionalId=name, transactionTimeoutMs=900_000
        )
        self.id, self.epoch = found["producerId"], found["producerEpoch"]
        ask_any(
            cluster.brokers,
            "AddPartitionsToTxn",
            3,
            v3AndBelowTransactionalId=name,
            v3AndBelowProducerId=self.id,
            v3AndBelowProducerEpoch=self.epoch,
            v3AndBelowTopics=[{"name": name, "partitions": [0]}],
        )
        self._send("first", 0)

    def finish(self) -> None:
        # The other program must recognise this retry as a duplicate.
        self._send("first", 0)
        self._send("second", 1)
        assert self._committed() == [], "an open transaction is visible"
        producer = {"transactionalId": self.name, "producerId": self.id, "producerEpoch": self.epoch}
        ask_any(self.cluster.brokers, "EndTxn", 3, committed=True, **producer)
        assert wait_for("the commit", self._committed) == ["first", "second"]

    def _send(self, value: str, sequence: int) -> None:
        produce(self.cluster, self.name, wire.batch([value], self.id, self.epoch, sequence, True), self.name)

    def _committed(self) -> list[str]:
        with self.cluster[self.cluster.leader(self.name)].connect() as connection:
            return list(wire.committed_values(connection, self.name))


class SlowMoves:
    """Broker 3 copies a partition from broker 2, while broker 2 moves it to another of its directories."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self.cluster, self.topic = cluster, topic
        configs = {
            "min.insync.replicas": 1,
            "retention.ms": -1,
            "follower.replication.throttled.replicas": "0:3",
        }
        cluster.create_topic(topic, replicas=[[2]], configs=configs)
        self._set_rate(SLOW_RATE)
        batch = wire.batch(["x" * BATCH_BYTES])
        for _ in range(BATCHES):
            produce(cluster, topic, batch)
        online = (file.parent for file in folders(cluster[2], "meta.properties"))
        self.target = next(path for path in online if not (path / f"{topic}-0").exists())
        move = {"path": str(self.target), "topics": [{"name": topic, "partitions": [0]}]}
        ask_any([cluster[2]], "AlterReplicaLogDirs", 2, dirs=[move])
        reassign(cluster, topic, [2, 3])

    def expect_unfinished_on(self, node: Node) -> None:
        if node.id == 2:
            assert folders(node, f"{self.topic}-0.*-future"), "the move between directories ended early"
        if node.id == 3:
            assert self.cluster.partitions(self.topic)[0]["isrNodes"] == [2], "the reassignment ended early"

    def finish(self) -> None:
        cluster, partition = self.cluster, f"{self.topic}-0"
        self._set_rate(FAST_RATE)
        cluster.wait_for_full_isr(self.topic)
        wait_for("the move to end", lambda: folders(cluster[2], partition) == [self.target / partition])
        replicas.expect_equal(partition, replicas.read_replicas([cluster[2], cluster[3]], partition, BATCHES))

    def _set_rate(self, rate: int) -> None:
        for node_id in (2, 3):
            set_configs(self.cluster[node_id], BROKER_RESOURCE, str(node_id), dict.fromkeys(RATES, rate))
        self.cluster.wait_for_metadata()


class OldDisks:
    """Broker 1 has a segment of Kafka 2.8 in an old message format, a stray log and a failed directory."""

    # A restart under load may set uncommitted records aside, so other stray logs may be listed first.
    FINDINGS = ("formats in old-0", "stray logs of", " stray-0", "would be offline", "are offline: spread-")

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, node = cluster, cluster[1]
        configs = {"min.insync.replicas": 1, "retention.ms": -1}
        cluster.create_topic("old", replicas=[[1]], configs=configs)
        cluster.create_topic("spread", partitions=6, configs=configs)
        wait_for("the logs", lambda: len(folders(node, "spread-*")) == 6)
        # The broker tells the controller where it has put them within the next two idle records.
        offset = cluster.quorum()["highWatermark"]
        wait_for("the directory assignments", lambda: cluster.quorum()["highWatermark"] > offset + 2)
        cluster.stop(1)
        (old,) = folders(node, "old-0")
        for index in old.glob("*index"):
            index.unlink()
        shutil.copy(OLD_SEGMENT, old)
        self.stray = node.data / f"stray-0.{'a' * 32}-stray"
        shutil.copytree(OLD_SEGMENT.parent, self.stray)
        failed = next(node.directory / name for name in LOG_DIRS[1:] if name != old.parent.name)
        self.offline = {int(path.name.split("-")[1]) for path in failed.glob("spread-*")}
        shutil.rmtree(failed)
        failed.touch()
        cluster.start(1)

    def verify(self) -> None:
        topics = [{"topic": "old", "partitions": [{"partition": 0, "partitionMaxBytes": 1 << 20}]}]
        answer = ask_any([self.cluster[1]], "Fetch", 12, topics=topics)
        assert answer["responses"][0]["partitions"][0]["records"] == OLD_SEGMENT.read_bytes()
        assert (self.stray / OLD_SEGMENT.name).exists(), "the stray log was deleted"
        self.cluster.wait_for_partitions(
            "spread",
            "to lack only the replicas of the failed directory",
            lambda each: len(each["isrNodes"]) == 3 - (each["partitionIndex"] in self.offline),
        )


def store_quota_user_and_subscription(cluster: Cluster) -> list[str]:
    """Returns what `kavka check` must say about them."""
    quota = {
        "entity": [{"entityType": "client-id", "entityName": "greedy"}],
        "ops": [{"key": "producer_byte_rate", "value": 1e6}],
    }
    ask_any(cluster.brokers, "AlterClientQuotas", 1, entries=[quota])
    user = {
        "name": "accounting",
        "mechanism": 1,
        "iterations": 4096,
        "salt": b"salt",
        "saltedPassword": bytes(32),
    }
    ask_any(cluster.brokers, "AlterUserScramCredentials", 0, upsertions=[user])
    set_configs(cluster[1], CLIENT_METRICS_RESOURCE, "latencies", {"interval.ms": 60_000})
    return ["quotas of client-id=greedy", "accounting", "subscriptions: latencies"]
