"""Clients that stop where real ones would go on: in an open transaction, or with records in their hands."""

import time

import wire
from asking import ask_any, errors_in, produce
from cluster import Cluster, wait_for

ACCEPT, RELEASE = 1, 2
PATIENT_GROUPS = {f"group.consumer.{key}timeout.ms": 600_000 for key in ("session.", "max.session.")}


def fresh(*values: str, **options: int) -> bytes:
    """A batch that retention leaves alone."""
    return bytes(wire.batch(values, timestamp=int(time.time() * 1000), **options))


def open_transaction(cluster: Cluster, name: str, *topics: str) -> dict[str, object]:
    """Writes a record to partition 0 of each topic. It returns the fields with which EndTxn names it."""
    ask_any(cluster.brokers, "FindCoordinator", 3, key=name, keyType=1)
    given = ask_any(cluster.brokers, "InitProducerId", 4, transactionalId=name, transactionTimeoutMs=600_000)
    producer, epoch = given["producerId"], given["producerEpoch"]
    ask_any(
        cluster.brokers,
        "AddPartitionsToTxn",
        3,
        v3AndBelowTransactionalId=name,
        v3AndBelowProducerId=producer,
        v3AndBelowProducerEpoch=epoch,
        v3AndBelowTopics=[{"name": topic, "partitions": [0]} for topic in topics],
    )
    for topic in topics:
        batch = fresh("undecided", producer_id=producer, producer_epoch=epoch, sequence=0, transactional=True)
        produce(cluster, topic, batch, name)
    return {"transactionalId": name, "producerId": producer, "producerEpoch": epoch}


class Member:
    """The only member of a consumer group. It sends no further heartbeat, so it needs `PATIENT_GROUPS`."""

    def __init__(self, cluster: Cluster, group: str, topic: str) -> None:
        self.cluster, self.topic, self.names = cluster, topic, {"groupId": group, "memberId": "only"}
        ask_any(cluster.brokers, "FindCoordinator", 3, key=group)
        self.epoch = wait_for("an assignment", self._join)

    def _join(self) -> int:
        joining = {"rebalanceTimeoutMs": 60_000, "subscribedTopicNames": [self.topic], "topicPartitions": []}
        answer = ask_any(self.cluster.brokers, "ConsumerGroupHeartbeat", 1, **self.names, **joining)
        is_assigned = answer["assignment"] and answer["assignment"]["topicPartitions"]
        return int(answer["memberEpoch"]) if is_assigned else 0

    def commit(self, offset: int) -> None:
        topics = [{"name": self.topic, "partitions": [{"partitionIndex": 0, "committedOffset": offset}]}]
        fields = {"generationIdOrMemberEpoch": self.epoch, "topics": topics}
        ask_any(self.cluster.brokers, "OffsetCommit", 9, **self.names, **fields)


class ShareMember:
    """It reads partition 0 of a topic in which its group has a start offset. Its session ends with it."""

    def __init__(self, cluster: Cluster, group: str, topic: str) -> None:
        leader = cluster[cluster.leader(topic)]
        self.connection = leader.connect()
        self.topic_id = leader.ask("Metadata", 12, topics=[{"name": topic}])["topics"][0]["topicId"]
        self.group, self.epoch = group, 0

    def __enter__(self) -> ShareMember:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.close()

    def _in_session(self, api: str, batches: list[dict[str, object]], **fields: int) -> bool:
        partitions = [{"partitionIndex": 0, "acknowledgementBatches": batches}]
        topics = [{"topicId": self.topic_id, "partitions": partitions}]
        member = {"groupId": self.group, "memberId": "worker", "shareSessionEpoch": self.epoch}
        answer = self.connection.ask(api, 2, topics=topics, **member, **fields)
        assert not any(errors_in(answer)), answer
        self.epoch += 1
        return any(it.get("acquiredRecords") for topic in answer["responses"] for it in topic["partitions"])

    def acquire(self) -> None:
        limits = {"maxWaitMs": 500, "minBytes": 1, "maxRecords": 10, "batchSize": 10}
        wait_for("records", lambda: self._in_session("ShareFetch", [], **limits))

    def acknowledge(self, first: int, last: int, kind: int) -> None:
        batch = {"firstOffset": first, "lastOffset": last, "acknowledgeTypes": [kind]}
        self._in_session("ShareAcknowledge", [batch])


def asked_for_records_in_flight(connection: wire.Connection, group: str) -> bytes:
    """Asks a broker with kavka's own tagged field, and returns its whole response."""
    request = wire.encode_request(
        "DescribeShareGroupOffsets", 1, {"groups": [{"groupId": group, "topics": []}]}
    )
    # The last byte counts the tagged fields. This one has the tag 27483, and is empty.
    request = request[:-1] + b"\x01\xdb\xd6\x01\x00"
    connection.socket.sendall(len(request).to_bytes(4, "big") + request)
    with connection.socket.makefile("rb") as stream:
        return bytes(stream.read(int.from_bytes(stream.read(4), "big")))
