"""Good and bad ShareFetch and ShareAcknowledge requests to the leader of one partition."""

from typing import Any

from share_requests import ShareClient

import wire
from cluster import Struct, wait_for
from transcript import Lines

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
# The first offset, the last offset and the types.
Range = tuple[int, int, list[int]]


class Member:
    """Its session epoch counts up with each request that its session accepts."""

    def __init__(self, client: ShareClient, connection: wire.Connection, name: str) -> None:
        self.client, self.connection, self.name = client, connection, name
        self.epoch = 0

    def ask(self, api: str, *ranges: Range, partition: int = 0, **fields: Any) -> Struct:
        keys = ("firstOffset", "lastOffset", "acknowledgeTypes")
        batches = [dict(zip(keys, each, strict=True)) for each in ranges]
        partitions = [{"partitionIndex": partition, "acknowledgementBatches": batches}]
        usual = {
            "groupId": self.client.name("g"),
            "memberId": self.name,
            "shareSessionEpoch": self.epoch,
            "topics": [{"topicId": self.client.topic_ids["t"], "partitions": partitions}],
        }
        answer: Struct = self.connection.ask(api, 2, **usual | fields)
        if answer["errorCode"] == 0:
            self.epoch = fields.get("shareSessionEpoch", self.epoch) + 1
        return answer

    def shown(self, request: str, answer: Struct) -> str:
        """Leaves out the bytes of the records, of which kavka may send fewer."""
        partitions = [each for topic in answer.pop("responses") for each in topic["partitions"]]
        for partition in partitions:
            partition.pop("records", None)
        return f"{self.name} {request}\n-> {self.client.text(answer)} {self.client.text(partitions)}"

    def fetch(self, *ranges: Range, **fields: Any) -> str:
        limits = {"maxWaitMs": 300, "minBytes": 1, "maxRecords": 10, "batchSize": 10}
        return self.shown(f"fetches {ranges} {fields}", self.ask("ShareFetch", *ranges, **limits | fields))

    def acknowledge(self, *ranges: Range, **fields: Any) -> str:
        return self.shown(f"acknowledges {ranges} {fields}", self.ask("ShareAcknowledge", *ranges, **fields))


def sessions(a: Member, b: Member) -> Lines:
    yield from (a.fetch(shareSessionEpoch=epoch) for epoch in (1, -1, -2))
    yield from (a.acknowledge(shareSessionEpoch=epoch) for epoch in (0, 1, -1))
    yield from (a.fetch(memberId=member_id) for member_id in ("", None, "m" * 37))
    yield from (a.fetch(groupId=None), a.fetch((0, 0, [ACCEPT])), a.fetch(isRenewAck=True))
    yield from (a.fetch(), b.fetch(), a.fetch())
    yield from (a.fetch(shareSessionEpoch=epoch) for epoch in (1, 9, -2))
    yield from (a.acknowledge(shareSessionEpoch=epoch) for epoch in (0, 1, 9))


def acknowledgements(a: Member, b: Member) -> Lines:
    """The partition has three batches of ten records."""
    yield from (a.fetch(maxWaitMs=10_000), b.acknowledge((0, 9, [ACCEPT])))
    malformed: list[list[Range]] = [
        [(2, 1, [ACCEPT])],
        [(1, 3, [ACCEPT, ACCEPT])],
        [(1, 1, [])],
        [(1, 1, [5])],
        [(1, 1, [RENEW])],
        [(4, 5, [ACCEPT]), (1, 2, [ACCEPT])],
    ]
    yield from (a.acknowledge(*ranges) for ranges in malformed)
    yield from (a.acknowledge((10, 10, [ACCEPT])), a.acknowledge((6, 10, [ACCEPT])))
    yield from (a.acknowledge((1, 1, [ACCEPT]), partition=1), a.acknowledge((0, 9, [RENEW]), isRenewAck=True))
    yield from (a.acknowledge((0, 0, [ACCEPT]), (5, 5, [ACCEPT])), a.acknowledge((4, 5, [ACCEPT])))
    yield from (b.acknowledge((4, 4, [ACCEPT])), a.acknowledge((0, 0, [RELEASE])))
    yield a.acknowledge((1, 4, [GAP, REJECT, RELEASE, RELEASE]))
    yield from (b.fetch(maxRecords=1, shareAcquireMode=1), b.fetch(maxRecords=3, shareAcquireMode=1))
    yield a.fetch((6, 9, [ACCEPT]), maxRecords=8, shareAcquireMode=1)
    yield a.fetch((12, 12, [RENEW]), isRenewAck=True, maxWaitMs=0, minBytes=0, maxBytes=0, maxRecords=0)
    yield from (a.fetch(maxRecords=1), a.fetch((3, 3, [ACCEPT])))
    yield from (a.acknowledge((12, 19, [ACCEPT]), shareSessionEpoch=-1), a.acknowledge(shareSessionEpoch=1))
    yield b.fetch(maxWaitMs=10_000)


def fetches(client: ShareClient) -> Lines:
    leader, topic = client.cluster[1], client.name("t")
    client.create_topic("t", 1)
    starts = [{"topicName": topic, "partitions": [{"startOffset": 0}]}]
    client.ask_group("g", "AlterShareGroupOffsets", 0, groupId=client.name("g"), topics=starts)
    with wire.Connection(leader.address) as first, wire.Connection(leader.address) as second:
        a, b = Member(client, first, "a"), Member(client, second, "b")
        yield from sessions(a, b)
        wait_for("the window to load", lambda: "not found in the cache" in a.acknowledge((0, 0, [ACCEPT])))
        for _ in range(3):
            data = [{"name": topic, "partitionData": [{"records": wire.batch(["v"] * 10)}]}]
            leader.ask("Produce", 9, acks=-1, timeoutMs=5000, topicData=data)
        yield from acknowledgements(a, b)
