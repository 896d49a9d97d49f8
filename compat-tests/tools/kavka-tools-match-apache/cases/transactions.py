"""transactions, on open, ended and hanging transactions that raw requests have made."""

import functools
import json
import time
from typing import Any

from comparison import Comparison

import wire
from cluster import Node, Struct, wait_for

TOPIC = "txn-orders"
VERIFICATION = "transaction.partition.verification.enable"
# The test ends long before these records are another minute old.
OLD_MS = int(time.time() * 1000) - 20 * 60_000
# The last two columns before the partitions are the start and the duration.
DURATION = r"(?<=\t)\d+ *(?=\ttxn-orders)"


def compare(it: Comparison) -> None:
    it.cluster.create_topic(TOPIC, partitions=3)
    begin(it, "txn-empty", [])
    producer = begin(it, "txn-open", [0, 1, 2])
    list_and_describe(it, producer)
    hanging(it)
    it.same(
        "transactions @B forceTerminateTransaction --transactionalId txn-open",
        before=[lambda: begin(it, "txn-open", [0])],
        then=lambda: state_of(it, "txn-open"),
    )
    assert state_of(it, "txn-open") == "Empty"
    it.same("transactions @ALICE forceTerminateTransaction --transactionalId txn-open", code=1)
    java, ours = it.differs("transactions -v", "without a commit id")
    assert java.text.startswith(f"{ours.text.strip()} (Commit:")


def state_of(it: Comparison, name: str) -> str:
    return str(it.json(f"transactions @B describe --transactional-id {name}")["state"])


def produce(it: Comparison, name: str, partition: int, producer_id: int, epoch: int) -> Struct:
    records = wire.batch(["a", "b"], producer_id, epoch, 0, transactional=True, timestamp=OLD_MS)
    topics = [{"name": TOPIC, "partitionData": [{"index": partition, "records": records}]}]
    leader = it.cluster[it.cluster.leader(TOPIC, partition)]
    answer = leader.ask("Produce", 9, transactionalId=name, acks=-1, timeoutMs=10_000, topicData=topics)
    return dict(answer["responses"][0]["partitionResponses"][0])


def begin(it: Comparison, name: str, partitions: list[int]) -> Struct:
    """Opens a transaction that has written to these partitions."""

    def initialize() -> tuple[Node, Struct] | None:
        found = it.cluster[1].ask("FindCoordinator", 3, key=name, keyType=1)
        if found["errorCode"] != 0:
            return None
        node = it.cluster[found["nodeId"]]
        answer = node.ask("InitProducerId", 4, transactionalId=name, transactionTimeoutMs=600_000)
        return None if answer["errorCode"] else (node, answer)

    coordinator, producer = wait_for(f"a producer id for {name}", initialize)
    fields: dict[str, Any] = {
        "v3AndBelowTransactionalId": name,
        "v3AndBelowProducerId": producer["producerId"],
        "v3AndBelowProducerEpoch": producer["producerEpoch"],
    }
    for index in partitions:
        coordinator.ask(
            "AddPartitionsToTxn", 3, v3AndBelowTopics=[{"name": TOPIC, "partitions": [index]}], **fields
        )
        written = produce(it, name, index, producer["producerId"], producer["producerEpoch"])
        assert written["errorCode"] == 0, written
    return producer


def list_and_describe(it: Comparison, producer: Struct) -> None:
    for flags in [
        "",
        "--duration-filter 86400000",
        "--duration-filter -1",
        "--transactional-id-pattern txn-o.*",
    ]:
        it.same(f"transactions @B list {flags}")
    it.same("transactions @ALICE list")
    it.same("transactions @B list --transactional-id-pattern (", code=1, in_stderr="Failed to list")
    it.same("transactions @B", code=1)
    it.same("transactions list", code=1)
    it.same("transactions @B describe --transactional-id txn-empty")
    it.same("transactions @B describe --transactional-id txn-open", mask=DURATION)
    it.same("transactions @B describe --transactional-id txn-none", code=1, in_stderr="Failed to describe")
    it.same("transactions @ALICE describe --transactional-id txn-open", code=1)
    producers = f"describe-producers --topic {TOPIC} --partition"
    it.same(f"transactions @B {producers} 0")
    it.same(f"transactions @B {producers} 1 --broker-id 1")
    it.same(f"transactions @ALICE {producers} 0", code=1, in_stderr="Failed to describe producers")
    it.same(f"transactions @B {producers} first", code=1)
    listed = it.json("transactions @B list --transactional-id-pattern txn-open")["transactions"]
    assert [(each["producer_id"], each["state"]) for each in listed] == [(producer["producerId"], "Ongoing")]
    described = it.json("transactions @B describe --transactional-id txn-open")
    assert described["partitions"] == [{"topic": TOPIC, "partition": index} for index in range(3)]
    assert [each["start_offset"] for each in it.json(f"transactions @B {producers} 0")["producers"]] == [0]


def set_verification(it: Comparison, value: str | None) -> None:
    configs = [{"name": VERIFICATION, "configOperation": int(value is None), "value": value}]
    resources = [{"resourceType": 4, "resourceName": "", "configs": configs}]
    answer = it.cluster[1].ask("IncrementalAlterConfigs", 1, resources=resources)
    assert answer["responses"][0]["errorCode"] == 0, answer
    it.cluster.wait_for_metadata()


def hanging(it: Comparison) -> None:
    find = f"transactions @B find-hanging --topic {TOPIC}"
    abort = f"transactions @B abort --topic {TOPIC} --partition"

    def found() -> list[tuple[int, int]]:
        outcome = it.kavka(f"{find} --output json")
        listed = json.loads(outcome.stdout)["transactions"]
        assert outcome.code == (2 if listed else 0), outcome
        return sorted((each["partition"], each["producer_id"]) for each in listed)

    def hang(partition: int, producer_id: int) -> bool:
        return not produce(it, "txn-x", partition, producer_id, 3)["errorCode"]

    # The open transaction is old enough, but its coordinator knows it.
    it.same(find)
    # Without this check, a leader takes records of a transaction that no coordinator knows. Two of the ids
    # share a bucket of a hash map.
    set_verification(it, "false")
    try:
        for partition, producer_id in [(0, 900_001), (1, 900_001), (0, 900_017), (2, 900_000)]:
            wait_for("a hanging transaction", functools.partial(hang, partition, producer_id))
    finally:
        set_verification(it, None)
    assert found() == [(0, 900_001), (0, 900_017), (1, 900_001), (2, 900_000)]
    it.same(f"transactions @B find-hanging --max-transaction-timeout 15 --topic {TOPIC}")
    it.same(f"{find} --partition 1")
    it.same(f"{find} --max-transaction-timeout 60")
    it.same("transactions @B find-hanging --broker-id 2")
    it.same("transactions @B find-hanging", code=1, in_stderr="requires either --topic or --broker-id")
    it.same("transactions @B find-hanging --broker-id 1 --partition 0", code=1, in_stderr="requires --topic")
    it.same("transactions @B find-hanging --topic txn-none", code=1)
    it.same(f"{abort} 0", code=1, in_stderr="must be identified")
    it.same(f"{abort} 0 --start-offset 99", code=1, in_stderr="Could not find any open transactions")
    it.same(f"{abort} 0 --producer-id 900001", code=1, in_stderr="--producer-epoch")
    it.same(f"{abort} 0 --producer-id 900001 --producer-epoch 2 --coordinator-epoch 0", code=1, then=found)

    # Kafka's tool aborts one of the two transactions in partition 0, and kavka's the other.
    java = it.java(f"{abort} 0 --start-offset 2")
    assert (java.code, java.stdout, len(found())) == (0, b"", 3), java
    ours = it.link(f"{abort} 0 --start-offset 4")
    assert (ours.code, ours.stdout, len(found())) == (0, b"", 2), ours
    it.prepare(f"{abort} 2 --producer-id 900000 --producer-epoch 3 --coordinator-epoch -1")
    assert found() == [(1, 900_001)]
    it.same(f"{abort} 1 --producer-id 900001 --producer-epoch 3 --coordinator-epoch 0", then=found)
    assert found() == []
    it.same(f"transactions @B describe-producers --topic {TOPIC} --partition 0")
