"""console-share-consumer."""

import json

import reading
from comparison import Comparison
from reading import QUICK, SERIALIZATION, running

import wire

TOOL = f"console-share-consumer @B {QUICK}"
FORMATTERS = "org.apache.kafka.tools.consumer"
DETAILS = "--formatter-property print.offset=true --formatter-property print.delivery=true"
GROUP_RESOURCE = 32


def compare(it: Comparison) -> None:
    reading.fill(it.cluster, "shc-a", [b"1111", b"2222", b"three", b"4444"])
    for flags in (
        "",
        "--topic shc-a --release --reject",
        "--topic shc-a --group shc-g --command-property group.id=shc-h",
        "--topic shc-a --command-property auto.offset.reset=earliest",
        "--topic shc-a --formatter com.example.Formatter",
        "--topic shc-a --from-beginning",
    ):
        it.same(f"{TOOL} {flags}", code=1)
    it.same("console-share-consumer @ALICE --topic shc-a --timeout-ms 300")
    refused = it.kavka("console-share-consumer @ALICE --topic shc-a --output json")
    assert refused.code == 1 and b"Not authorized" in refused.stderr
    acknowledgements(it)
    one_at_a_time(it)
    for topic, key, name in (
        ("__consumer_offsets", "shc-loop", "ShareGroup"),
        ("__share_group_state", "shc-loop", "group.share.ShareGroupState"),
    ):
        it.same(f"{reading.part_with(it, topic, key)} --formatter {FORMATTERS}.{name}MessageFormatter")


def begin_at_earliest(it: Comparison, group: str) -> None:
    config = {"name": "share.auto.offset.reset", "configOperation": 0, "value": "earliest"}
    resource = {"resourceType": GROUP_RESOURCE, "resourceName": group, "configs": [config]}
    answer = it.cluster.brokers[0].ask("IncrementalAlterConfigs", 1, resources=[resource])
    assert answer["responses"][0]["errorCode"] == 0, answer
    it.cluster.wait_for_metadata()


def acknowledgements(it: Comparison) -> None:
    """Each run gets a new group through the file, and what the group has left is read afterwards."""
    groups: list[str] = []
    config = it.file("shc.properties", "")
    line = f"{TOOL} --topic shc-a --command-config {config}"

    def new_group() -> None:
        groups.append(f"shc-{len(groups)}")
        begin_at_earliest(it, groups[-1])
        config.write_text(f"group.id={groups[-1]}\n")

    def same(flags: str, left: int, code: int = 0) -> None:
        then = f"{line} --max-messages {left} --formatter-property print.offset=true"
        it.same(f"{line} {flags}", code=code, before=[new_group], then=then)

    integers = f"--value-deserializer {SERIALIZATION}.IntegerDeserializer"
    same(f"--max-messages 2 {DETAILS}", left=2)
    same("--max-messages 3 --reject", left=1)
    same("--max-messages 1 --release --enable-systest-events", left=4)
    same(f"--max-messages 4 {integers}", left=2, code=1)
    same(f"--max-messages 3 {integers} --reject-message-on-error", left=1)
    it.same(f"{line} --timeout-ms 200")
    old = f"{TOOL} --topic shc-a --consumer-config {config} --property print.offset=true --max-messages 1"
    java, ours = it.differs(old, "warning about an old spelling", before=[new_group])
    assert java.stdout.endswith(ours.stdout) and ours.stdout == b"Offset:0\t1111\n"


def one_at_a_time(it: Comparison) -> None:
    """There are more records than a record may have deliveries, so none may be acquired in vain."""
    it.cluster.create_topic("shc-loop", partitions=3)
    values = [f"{partition}-{number}" for partition in range(3) for number in range(3)]
    for partition in range(3):
        reading.produce(it.cluster, "shc-loop", wire.batch(values[3 * partition :][:3]), partition)
    begin_at_earliest(it, "shc-loop")
    line = f"{TOOL} --topic shc-loop --group shc-loop"
    records = [it.json(f"{line} --max-messages 1") for _ in values]
    assert sorted((each["value"], each["delivery_count"]) for each in records) == [
        (each, 1) for each in values
    ]
    with running(it, f"{line} --output json") as tool:
        reading.produce(it.cluster, "shc-loop", wire.batch(["before the signal"]))
        assert tool.stdout and json.loads(tool.stdout.readline())["value"] == "before the signal"
        tool.terminate()
        assert tool.wait() == 143
    reading.produce(it.cluster, "shc-loop", wire.batch(["after the signal"]))
    assert it.kavka(f"{line} --max-messages 1").text == "after the signal\n"
