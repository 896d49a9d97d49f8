"""delete-records, and the forms in which people save the JSON files of all tools."""

import json

from comparison import Comparison
from replica_cases import json_file, produce, same_but_for_the_order

import wire

STARTS = "get-offsets @B --topic dr-a --time earliest"


def line(it: Comparison, name: str, *offsets: tuple[str, int, int], server: str = "@B") -> str:
    entries = [{"topic": topic, "partition": index, "offset": offset} for topic, index, offset in offsets]
    path = json_file(it, f"dr-{name}", {"version": 1, "partitions": entries})
    return f"delete-records {server} --offset-json-file {path}"


def compare(it: Comparison) -> None:
    # With one replica, no deletion waits for a follower's next fetch.
    it.cluster.create_topic("dr-a", replicas=[[1], [2], [3]])
    it.cluster.create_topic("dr-compact", configs={"cleanup.policy": "compact"})
    for partition in range(3):
        produce(it, "dr-a", partition, wire.batch(list("0123456789")))
    it.prepare(line(it, "first", ("dr-a", 0, 2), ("dr-a", 2, -1)))
    assert it.link(STARTS).text == "dr-a:0:2\ndr-a:1:0\ndr-a:2:10\n"

    for name, offset in [("some", 4), ("earlier", 1), ("beyond", 11), ("negative", -2), ("all", -1)]:
        it.same(line(it, name, ("dr-a", 0, offset)), then=STARTS)
    it.same(line(it, "compact", ("dr-compact", 0, 0)))
    it.same(line(it, "name", ("dr a", 0, 0)))
    it.same(line(it, "none"))
    it.same(line(it, "alice", ("dr-a", 1, 1), server="@ALICE"), then=STARTS)
    it.same(line(it, "twice", ("dr-a", 1, 1), ("dr-a", 1, 2)), code=1, in_stderr="partitions: dr-a-1")
    it.same("delete-records @B", code=1)
    it.same("delete-records @B --offset-json-file dr-missing.json", code=1)
    mixed = line(it, "mixed", ("dr-a", 1, 3), ("dr-a", 2, 99))
    same_but_for_the_order(it, mixed, then=STARTS)
    outcome = it.kavka(f"{mixed} --output json")
    done, failed = json.loads(outcome.stdout)["partitions"]
    assert done == {"topic": "dr-a", "partition": 1, "low_watermark": 3, "error": None}, done
    assert (outcome.code, failed["low_watermark"]) == (1, None) and "range" in failed["error"], outcome

    brief = it.file("dr.properties", "default.api.timeout.ms=300\nrequest.timeout.ms=300\n")
    unknown = line(it, "unknown", ("dr-missing", 0, 1), server=f"@B --command-config {brief}")
    java, ours = it.differs(unknown, "partition that does not exist")
    assert "TimeoutException" in java.text and "UnknownTopicOrPartitionException" in ours.text, (java, ours)
    files(it)


def files(it: Comparison) -> None:
    def with_file(name: str, content: str | bytes) -> str:
        return f"delete-records @B --offset-json-file {it.file(f'dr-{name}.json', content)}"

    text = json.dumps({"partitions": [{"topic": "dr-a", "partition": 1, "offset": 3}]}, indent=2)
    it.same(with_file("crlf", text.replace("\n", "\r\n") + "\r\n\r\n"))
    it.same(with_file("more", text + "\nEOF\n"))
    for encoding in ("utf-8-sig", "utf-16"):
        _, ours = it.differs(with_file(encoding, text.encode(encoding)), "byte-order mark")
        assert ours.text.endswith("partition: dr-a-1\tlow_watermark: 3\n"), ours
    for name, content, message in [
        ("empty", "", "dr-empty.json is empty"),
        ("cut", text[:-1], "A closing bracket or quote is missing"),
        ("curly", text.replace('"topic"', "“topic”"), "line 4 column 7. JSON needs straight double quotes"),
        ("quoted", text.replace("3", '"3"'), "partitions[0].offset must be a whole number without quotes"),
        ("typo", text.replace("offset", "Offset"), 'partitions[0] lacks the field "offset", but has'),
        ("version", '{"version": 2, "partitions": []}', "version must be 1, but is 2"),
    ]:
        it.same(with_file(name, content), code=1)
        outcome = it.link(with_file(name, content))
        assert message in outcome.stderr.decode(), outcome
