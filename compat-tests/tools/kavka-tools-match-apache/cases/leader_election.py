"""leader-election."""

import functools

from comparison import Comparison
from replica_cases import json_file

from asking import ask_any

TOPICS = ("le-a", "le-b", "le-orders")
PARTITIONS = 7
PREFERRED = "leader-election @B --election-type preferred"


def leaders(it: Comparison) -> list[int]:
    return [each["leaderId"] for topic in TOPICS for each in it.cluster.partitions(topic)]


def prefer_another(it: Comparison) -> None:
    """Afterwards broker 1 leads each partition, and broker 2 is its preferred leader."""

    def reorder(replicas: list[int]) -> None:
        partitions = [{"partitionIndex": index, "replicas": replicas} for index in range(PARTITIONS)]
        topics = [{"name": topic, "partitions": partitions} for topic in TOPICS]
        ask_any(it.cluster.brokers, "AlterPartitionReassignments", 0, topics=topics)

    reorder([1, 2])
    it.prepare(f"{PREFERRED} --all-topic-partitions")
    reorder([2, 1])
    it.cluster.wait_for_metadata()


def compare(it: Comparison) -> None:
    for topic in TOPICS:
        it.cluster.create_topic(topic, replicas=[[1, 2]] * PARTITIONS)
    before, then = [functools.partial(prefer_another, it)], functools.partial(leaders, it)

    def listed(name: str, *partitions: tuple[str, int]) -> str:
        entries = [{"topic": topic, "partition": index} for topic, index in partitions]
        return f"--path-to-json-file {json_file(it, f'le-{name}', {'partitions': entries})}"

    every = listed("every", *((topic, index) for topic in reversed(TOPICS) for index in range(PARTITIONS)))
    mixed = listed("mixed", ("le-b", 3), ("le-missing", 0), ("le-a", 1), ("le-a", 70), ("le-orders", 0))
    for flags in ["--topic le-a --partition 1", "--all-topic-partitions", every]:
        it.same(f"{PREFERRED} {flags}", before=before, then=then)
    assert set(leaders(it)) == {2}
    it.same(f"{PREFERRED} {mixed}", code=1, before=before, then=then, in_stderr="2 replica(s) could not")
    for flags in [
        "--election-type PREFERRED --topic le-a --partition 1",
        "--election-type unclean --topic le-a --partition 0",
        "--election-type Unclean --all-topic-partitions",
        f"--election-type unclean {every}",
        f"--election-type preferred {listed('none')}",
    ]:
        it.same(f"leader-election @B {flags}", then=then)
    for flags in [
        "--topic le-missing --partition 0",
        "--topic le-a --partition -1",
        "--topic le-a",
        "--topic le-a --partition x",
        "--all-topic-partitions --partition 0",
        "--all-topic-partitions --topic le-a --partition 0",
        "",
        listed("twice", ("le-a", 0), ("le-a", 0)),
        f"--path-to-json-file {json_file(it, 'le-wrong', {'topics': []})}",
    ]:
        it.same(f"{PREFERRED} {flags}", code=1)
    it.same("leader-election @B --all-topic-partitions", code=1)
    it.same("leader-election @B --all-topic-partitions --election-type best", code=1)
    it.same("leader-election @ALICE --election-type preferred --topic le-a --partition 0", code=1)

    empty = it.file("le.properties", "")
    java, ours = it.differs(
        f"{PREFERRED} --admin.config {empty} --topic le-a --partition 1", "warning about an old spelling"
    )
    assert java.text.split("\n", 1)[1] == ours.text and b"deprecated" in ours.stderr, (java, ours)
    assert it.json(f"{PREFERRED} {listed('two', ('le-a', 0), ('le-a', 1))}")["partitions"] == [
        {"topic": "le-a", "partition": 0, "elected": True, "error": None},
        {"topic": "le-a", "partition": 1, "elected": False, "error": None},
    ]
    it.prepare(f"{PREFERRED} {every}")
