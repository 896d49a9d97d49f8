"""get-offsets."""

from comparison import Comparison
from replica_cases import produce

import wire

START = wire.START_MS


def compare(it: Comparison) -> None:
    it.cluster.create_topic("go-a", 12)
    it.cluster.create_topic("go-b", 3)
    for partition, timestamp in [(0, START), (0, START + 2000), (0, START + 1000), (2, START), (11, START)]:
        produce(it, "go-a", partition, wire.batch(["a", "b"], timestamp=timestamp))
    produce(it, "go-b", 1, wire.batch(["a"]))
    times(it)
    filters(it)
    failures(it)

    server = f"--broker-list {it.cluster.bootstrap} --topic go-b"
    java, ours = it.differs(f"get-offsets {server}", "`--broker-list`")
    assert (java.code, ours.code, ours.text) == (1, 0, "go-b:0:0\ngo-b:1:1\ngo-b:2:0\n"), ours
    it.same("run-class org.apache.kafka.tools.GetOffsetShell @B --topic go-b")
    assert it.link(f"run-class kafka.tools.GetOffsetShell {server} --time -1").text == ours.text
    assert it.json(f"get-offsets @B --topic-partitions go-a:-2 --time {START + 1}") == {
        "offsets": [
            {"topic": "go-a", "partition": 0, "offset": 2},
            {"topic": "go-a", "partition": 1, "offset": None},
        ]
    }
    assert it.kavka("get-offsets @B --topic go-b --time -7 --output json").code == 1


def times(it: Comparison) -> None:
    names = "latest earliest max-timestamp earliest-local latest-tiered earliest-pending-upload".split()
    for time in [*names, *range(-7, 1), START, START + 1, START + 2000, START + 2001]:
        it.same(f"get-offsets @B --topic go-a --time {time}")


def filters(it: Comparison) -> None:
    for flags in [
        "--topic go-a",
        "--topic 'go-.*'",
        "--topic 'go-a, go-b' --partitions 1,2,",
        "--topic '\"go-b\"' --partitions ''",
        "--topic go-a --partitions 11,0,99",
        "--topic 'go-.*|__.*' --exclude-internal-topics",
        "--topic-partitions go-b",
        "--topic-partitions go-b:",
        "--topic-partitions go-a:11,go-b:1",
        "--topic-partitions go-a:2-11",
        "--topic-partitions go-a:10-,go-b:-2,",
        "--topic-partitions go-b:-,go-b:1",
        "--topic-partitions 'go-[ab]:0'",
        "--topic-partitions :11-12 --exclude-internal-topics --time earliest",
        "-topic=go-b -time=-2",
    ]:
        it.same(f"get-offsets @B {flags}")
    it.same("get-offsets @ADMIN --topic go-b")


def failures(it: Comparison) -> None:
    for flags in ["@B --topic go-missing", "@B --topic-partitions go-b:3-", "@ALICE --topic go-b"]:
        it.same(f"get-offsets {flags}", code=1, in_stderr="Could not match any topic-partitions")
    for flags, message in [
        ("@B --time yesterday", "Malformed time argument yesterday"),
        ("@B --partitions 1,x", "--partitions expects a comma separated list"),
        ("@B --topic-partitions go-a:x", "Invalid rule specification: go-a:x"),
        ("@B --topic '*'", "* is an invalid regex"),
        ("@B --topic go-a --topic-partitions go-b", "--topic-partitions cannot be used with"),
        ("--topic go-a", "Missing required argument"),
    ]:
        it.same(f"get-offsets {flags}", code=1, in_stderr=message)
