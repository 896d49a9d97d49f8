"""console-consumer and consumer-perf-test."""

import functools
import json
import signal
import struct
from collections.abc import Callable

import reading
from comparison import Comparison
from reading import QUICK, SERIALIZATION, committed, running

import cluster
import wire

TOOL = "console-consumer @B"
FORMATTERS = "org.apache.kafka.tools.consumer"
RECORDS: list[reading.Record] = [
    (b"k1", b"one", [(b"h1", b"x"), (b"h2", None)]),
    (None, "zwei \x1b ä".encode(), []),
    (b"k3", None, [(b"h", b"\xff")]),
    (b"\xfe\\", b"\xff\x00\xed\xa0\x80", []),
    (b"", b"", []),
]
ALL = f"{TOOL} {QUICK} --topic con-a --partition 0 --offset earliest --max-messages 5"
FIRST = f"{TOOL} {QUICK} --topic con-a --from-beginning --max-messages"


def compare(it: Comparison) -> None:
    it.cluster.create_topic("con-a")
    reading.produce(it.cluster, "con-a", reading.batch(RECORDS))
    # This creates the topic of the offsets, for which Java's first run would have to wait.
    assert committed(it.cluster, "con-none") == {}
    for part in (mistakes, positions, formats, deserializers, groups, transactions, internal_topics):
        part(it)
    for part in (old_spellings, json_lines, new_partitions, slow_and_leaving_readers, performance):
        part(it)


def mistakes(it: Comparison) -> None:
    for flags in (
        "",
        "--topic con-a --include con-a",
        "--include con-a --partition 0",
        "--include (",
        "--topic con-a --offset 1",
        "--topic con-a --partition 0 --offset -1",
        "--topic con-a --partition 0 --offset first",
        "--topic con-a --partition 0 --offset 1 --from-beginning",
        "--topic con-a --partition 0 --group con-g",
        "--topic con-a --group con-g --command-property group.id=con-h",
        "--topic con-a --from-beginning --command-property auto.offset.reset=latest",
        "--topic con-a --command-property auto.offset.reset=smallest",
        "--topic con-a --command-property group.protocol=consumer --command-property session.timeout.ms=9000",
        "--topic con-a --isolation-level committed",
        "--topic con-a --max-messages many",
        "--topic con-a --formatter com.example.Formatter",
        "--topic con-a --command-config /no/such/file",
        "--topic con-a --command-property a=b --consumer-property a=b",
    ):
        it.same(f"{TOOL} {flags}", code=1)
    it.same("console-consumer --topic con-a", code=1)
    keys = ("print.keys=true", "print.offset=false", "key.deserializer.encoding=UTF-8")
    warned = it.link(f"{FIRST} 1 " + " ".join(f"--formatter-property {key}" for key in keys))
    assert (warned.code, warned.text, warned.stderr.count(b"Warning")) == (0, "one\n", 1), warned
    assert b"Did you mean print.key?" in warned.stderr, warned
    nothing = "Processed a total of 0 messages"
    it.same("console-consumer @ALICE --topic con-a --partition 0", in_stderr=nothing)
    it.same("console-consumer @ALICE --topic con-a --group con-g", in_stderr=nothing)
    it.same(f"{TOOL} {QUICK} --topic con-a --command-property auto.offset.reset=none", in_stderr=nothing)
    assert it.kavka("console-consumer @ALICE --topic con-a --output json").code == 1


def positions(it: Comparison) -> None:
    one = f"{TOOL} {QUICK} --topic con-a --partition 0"
    it.same(f"{FIRST} 5", in_stderr="Processed a total of 5 messages")
    it.same(f"{FIRST} 0")
    it.same(f"{FIRST} 1 --enable-systest-events")
    it.same(f"{one} --offset 1 --max-messages 2")
    it.same(f"{one} --from-beginning --max-messages 2")
    it.same(f"{one} --timeout-ms 200")
    it.same(f"{one} --offset 99 --command-property auto.offset.reset=earliest --max-messages 1")
    it.same(f"{one} --offset 99 --command-property auto.offset.reset=none")
    it.same(f"{TOOL} {QUICK} --include 'con-[a]|other' --from-beginning --max-messages 5")
    it.same(
        f"{TOOL} {QUICK} --topic con-a --command-property auto.offset.reset=by_duration:P1D --max-messages 2"
    )
    it.same(f"console-consumer @ADMIN {QUICK} --topic con-a --from-beginning --max-messages 2")


def formats(it: Comparison) -> None:
    columns = ["timestamp", "partition", "offset", "delivery", "epoch", "headers", "key"]
    every_column = [f"print.{column}=true" for column in columns]
    for properties in (
        *every_column,
        " ".join(every_column),
        "print.value=false",
        "print.value=no print.offset=TRUE print.key=true",
        "print.key=true key.separator== line.separator=; null.literal=",
        "print.headers=true headers.separator=+",
    ):
        it.same(ALL + "".join(f" --formatter-property {each}" for each in properties.split()))
    config = it.file("con-formatter.properties", "print.key=true\r\nkey.separator=\\t|\r\nnull.literal=-\r\n")
    it.same(f"{ALL} --formatter-config {config} --formatter-property null.literal=none")
    for name in ("Default", "Logging", "NoOp"):
        it.same(f"{ALL} --formatter {FORMATTERS}.{name}MessageFormatter")


def deserializers(it: Comparison) -> None:
    for name in ("String", "Bytes", "ByteBuffer"):
        class_name = f"{SERIALIZATION}.{name}Deserializer"
        it.same(
            f"{ALL} --key-deserializer {class_name} --value-deserializer {class_name} "
            f"--formatter-property headers.deserializer={class_name} "
            "--formatter-property print.key=true --formatter-property print.headers=true"
        )
    for encoding in ("ISO-8859-1", "US-ASCII"):
        it.same(
            f"{ALL} --value-deserializer {SERIALIZATION}.StringDeserializer "
            f"--formatter-property value.deserializer.deserializer.encoding={encoding}"
        )
    values = [struct.pack(">f", each) for each in (0.1, -1e10, float("inf"))]
    values += [struct.pack(">d", each) for each in (0.1, 1e-5, float("nan"))]
    values += [b"\xff\xfe", b"\1", b"\2", b"123E4567-e89b-12d3-a456-426614174000", b"1-2-3-4-5"]
    reading.fill(it.cluster, "con-numbers", values)
    line = f"{TOOL} {QUICK} --topic con-numbers --partition 0 --offset 0 --max-messages {len(values)}"
    for name in ("Short", "Integer", "Long", "Float", "Double", "Boolean", "UUID", "Void"):
        it.same(f"{line} --value-deserializer {SERIALIZATION}.{name}Deserializer --skip-message-on-error")
    failing = f"{line} --value-deserializer {SERIALIZATION}.IntegerDeserializer"
    it.same(f"{failing} --formatter-property print.offset=true", code=1)
    _, ours = it.differs(
        f"{line} --value-deserializer com.example.Avro", "A deserializer that is not built in"
    )
    assert ours.code == 1 and b"com.example.Avro" in ours.stderr
    _, ours = it.differs(f"{ALL} --value-deserializer {SERIALIZATION}.ByteArrayDeserializer", "`[B@")
    assert ours.stdout == it.link(ALL).stdout


def forget(it: Comparison, group: str) -> Callable[[], object]:
    return lambda: reading.ask_coordinator(it.cluster, group, "DeleteGroups", 2, groupsNames=[group])


def groups(it: Comparison) -> None:
    def same(group: str, line: str, *before: str) -> None:
        it.same(line, before=[forget(it, group), *before], then=lambda: committed(it.cluster, group))

    for protocol in ("classic", "consumer"):
        group = f"con-{protocol}"
        member = f"--group {group} --command-property group.protocol={protocol}"
        same(group, f"{FIRST} 2 {member}")
        same(group, f"{FIRST} 2 {member} --formatter-property print.offset=true", f"{FIRST} 2 {member}")
        static = member.replace(group, f"con-static-{protocol}") + " --command-property group.instance.id=i"
        printed = [it.kavka(f"{FIRST} 1 {static}").stdout for _ in RECORDS]
        assert b"".join(printed) == it.link(ALL).stdout, printed
        assert it.kavka(f"{TOOL} --topic con-a {member} --exit-at-end").stdout == b"\n"
    same("con-g", f"{FIRST} 2 --group con-g --command-property enable.auto.commit=false")
    same("con-g", f"{FIRST} 3 --command-property group.id=con-g")
    # A record that was not printed is not committed, and a start at the end is.
    it.kavka(f"{FIRST} 9 --group con-bad --value-deserializer {SERIALIZATION}.LongDeserializer")
    assert committed(it.cluster, "con-bad") == {"con-a-0": 0}
    it.prepare(f"{TOOL} --topic con-a --group con-end --exit-at-end")
    assert committed(it.cluster, "con-end") == {"con-a-0": 5}
    # The first client id gets the only partition. The other member may end only when that is consumed.
    line = f"{TOOL} --topic con-a --from-beginning --group con-idle"
    line += " --command-property heartbeat.interval.ms=50 --command-property auto.commit.interval.ms=50"
    idle = f"{line} --command-property client.id=b --exit-at-end"
    for commits in (False, True):
        owner = f"{line} --command-property client.id=a --command-property enable.auto.commit={commits}"
        with running(it, owner) as tool:
            assert tool.stdout and tool.stdout.readline()
            outcome = it.kavka(idle if commits else f"{idle} --timeout-ms 1000")
            assert (outcome.stdout, b"No record came" in outcome.stderr) == (b"", not commits), outcome
            assert outcome.code == (0 if commits else 1), outcome
            tool.terminate()
            tool.wait()


def transact(it: Comparison, name: str, values: list[str], commits: bool) -> None:
    def ask(request: str, **fields: object) -> cluster.Struct:
        return reading.ask_coordinator(it.cluster, name, request, 3, transactionalId=name, **fields)

    found = ask("InitProducerId", transactionTimeoutMs=60_000)
    producer = {key: found[key] for key in ("producerId", "producerEpoch")}
    add = {f"v3AndBelow{key[0].upper()}{key[1:]}": value for key, value in producer.items()}
    add |= {"v3AndBelowTransactionalId": name, "v3AndBelowTopics": [{"name": "con-txn", "partitions": [0]}]}

    def is_added() -> bool:
        answer = it.cluster[found["coordinator"]].ask("AddPartitionsToTxn", 3, **add)
        return not answer["resultsByTopicV3AndBelow"][0]["resultsByPartition"][0]["partitionErrorCode"]

    cluster.wait_for("the transaction to begin", is_added)
    records = wire.batch(values, found["producerId"], found["producerEpoch"], 0, transactional=True)
    reading.produce(it.cluster, "con-txn", records, transactionalId=name)
    ask("EndTxn", committed=commits, **producer)


def transactions(it: Comparison) -> None:
    it.cluster.create_topic("con-txn")
    transact(it, "con-t1", ["a", "b", "c"], commits=True)
    transact(it, "con-t2", ["d"], commits=True)
    transact(it, "con-t3", ["x", "y", "z"], commits=False)
    line = f"{TOOL} {QUICK} --topic con-txn"
    stable = f"{line} --isolation-level read_committed"

    def has_all_markers() -> bool:
        it.prepare(forget(it, "con-txn"), f"{stable} --exit-at-end --group con-txn")
        return committed(it.cluster, "con-txn") == {"con-txn-0": 10}

    cluster.wait_for("the markers", has_all_markers)
    for count in range(6):
        assert (
            it.kavka(f"{stable} --tail {count} --exit-at-end").text.split() == [*"abcd"][max(0, 4 - count) :]
        )
    assert it.kavka(f"{line} --partition 0 --tail 4 --max-messages 2").text.split() == ["d", "x"]
    assert it.kavka(f"{line} --tail 1 --group con-g").code == 1
    assert b"does not exist" in it.kavka(f"{TOOL} --topic con-missing --exit-at-end").stderr
    assert b"does not exist" in it.kavka(f"{TOOL} --topic con-missing --tail 1").stderr
    assert it.kavka("topics @B --list --topic con-missing").text.split() == []
    reading.produce(it.cluster, "con-txn", wire.batch(["e"]))
    it.same(f"{line} --from-beginning --max-messages 8 --formatter-property print.offset=true")
    it.same(f"{stable} --from-beginning --max-messages 5 --formatter-property print.offset=true")


def internal_topics(it: Comparison) -> None:
    for topic, key, name in (
        ("__consumer_offsets", "con-classic", "Offsets"),
        ("__consumer_offsets", "con-classic", "GroupMetadata"),
        ("__transaction_state", "con-t3", "TransactionLog"),
    ):
        it.same(f"{reading.part_with(it, topic, key)} --formatter {FORMATTERS}.{name}MessageFormatter")
    offsets = reading.part_with(it, "__consumer_offsets", "con-classic")
    old_name = "'kafka.coordinator.group.GroupMetadataManager$OffsetsMessageFormatter'"
    _, ours = it.differs(f"{offsets} --formatter {old_name}", "names from before Kafka 4.0")
    assert b'"group":"con-classic"' in ours.stdout
    it.same(f"{ALL} --formatter {FORMATTERS}.OffsetsMessageFormatter".replace("messages 5", "messages 2"))


def old_spellings(it: Comparison) -> None:
    config = it.file("con-client.properties", "client.id=con\n")
    line = f"{TOOL} --topic con-a --partition 0 --offset 0 --max-messages 2"
    for flags in (
        "--property print.key=true",
        "--consumer-property client.id=con",
        f"--consumer.config {config}",
    ):
        java, ours = it.differs(f"{line} {flags}", "warning about an old spelling")
        assert java.stdout.split(b"\n", 1)[1] == ours.stdout and b"deprecated" in ours.stderr
    _, ours = it.differs(f"{TOOL} --whitelist con-a --from-beginning --max-messages 1", "`--whitelist`")
    assert ours.stdout == b"one\n"


def json_lines(it: Comparison) -> None:
    outcome = it.kavka(f"{TOOL} --topic con-a --from-beginning --exit-at-end --output json")
    records = [json.loads(line) for line in outcome.stdout.splitlines()]
    assert records[0] == {
        "topic": "con-a",
        "partition": 0,
        "offset": 0,
        "timestamp": wire.START_MS,
        "timestamp_type": "CreateTime",
        "leader_epoch": 0,
        "headers": [{"key": "h1", "value": "x"}, {"key": "h2", "value": None}],
        "key": "k1",
        "value": "one",
    }
    assert [each["value"] for each in records[1:]] == ["zwei \x1b ä", None, {"base64": "/wDtoIA="}, ""]
    assert outcome.code == 0 and it.kavka(f"{TOOL} --topic con-a --timeout-ms 1 --output json").code == 1


def new_partitions(it: Comparison) -> None:
    """A pattern finds a new topic, a new partition, and a topic that is deleted and created again."""
    line = f"{TOOL} --include con-new.* --from-beginning --command-property metadata.max.age.ms=100"
    for name, flags in (
        ("alone", ""),
        ("classic", "--group con-new-classic --command-property heartbeat.interval.ms=100"),
        ("consumer", "--group con-new-consumer --command-property group.protocol=consumer"),
    ):
        topic = f"con-new-{name}"
        with running(it, f"{line.replace('con-new', topic)} {flags}") as tool:
            assert tool.stdout
            reading.fill(it.cluster, topic, [b"new"])
            assert tool.stdout.readline() == b"new\n"
            it.prepare(f"topics @B --alter --topic {topic} --partitions 2")
            reading.produce(it.cluster, topic, wire.batch(["grown"]), partition=1)
            assert tool.stdout.readline() == b"grown\n"
            if not flags:
                it.prepare(f"topics @B --delete --topic {topic}")
                reading.fill(it.cluster, topic, [b"again"])
                assert tool.stdout.readline() == b"again\n"


def has_committed(it: Comparison, group: str) -> bool:
    return any(committed(it.cluster, group).values())


def slow_and_leaving_readers(it: Comparison) -> None:
    with running(it, f"{TOOL} --topic con-a --tail 1") as tool:
        assert tool.stdout and tool.stderr and tool.stdout.readline() == b"\n"
        tool.stdout.close()
        assert (tool.wait(), tool.stderr.read()) == (0, b"")
    reading.fill(it.cluster, "con-many", [b"%099d" % number for number in range(3000)])
    for number in (signal.SIGINT, signal.SIGTERM):
        group = f"con-blocked-{number}"
        line = f"{TOOL} --topic con-many --from-beginning --group {group}"
        with running(it, f"{line} --command-property auto.commit.interval.ms=20") as tool:
            # Nobody reads the pipe, and yet the member talks to its coordinator.
            cluster.wait_for("a commit", functools.partial(has_committed, it, group))
            tool.send_signal(number)
            assert tool.wait() == 128 + number and tool.stdout
            printed = tool.stdout.read().count(b"\n")
        assert 0 < committed(it.cluster, group)["con-many-0"] <= printed < 3000
        rest = it.kavka(f"{line} --exit-at-end").text.split()
        assert int(rest[0]) <= printed and int(rest[-1]) == 2999


def performance(it: Comparison) -> None:
    tool = f"consumer-perf-test @B {QUICK}"
    for flags in (
        "--topic con-a",
        "--num-records 1",
        "--topic con-a --include con-a --num-records 1",
        "--topic con-a --num-records 1 --messages 1",
        "--topic con-a --num-records 1 --reporting-interval 0",
        "--topic con-a --num-records 1 --date-format q",
        "--topic con-a --num-records 1 --command-property group.protocol=none",
    ):
        it.same(f"{tool} {flags}", code=1)
    old = f"{tool} --topic con-many --num-records 600 --threads 2 --num-fetch-threads 2"
    assert it.differs(old, "`--threads`")[1].code == 0
    it.same("consumer-perf-test @ALICE --topic con-a --num-records 1", code=1)
    # This leaves the times' form, the megabytes and the number of records.
    rates = (
        r"\d\d:\d\d:\d\d:\d{3}|(?<=\.\d{4}, )\d+\.\d{4}(?=, \d+, )|(?<=\d, )[\d.]+, \d+, \d+, \S+, \S+(?=\n)"
    )
    it.same(f"{tool} --topic con-many --num-records 600", mask=rates)
    it.same(
        f"{tool} --include con-a --num-records 5 --hide-header --date-format yyyy/MMM --fetch-size 99",
        mask=rates,
    )
    detailed = f"{tool} --topic con-a --show-detailed-stats --reporting-interval 99999"
    it.same(f"{detailed} --num-records 1 --from-latest --timeout 200 --socket-buffer-size 65536")
    it.same(
        f"{detailed} --num-records 5 --group con-perf",
        before=[forget(it, "con-perf")],
        then=lambda: committed(it.cluster, "con-perf"),
    )
    _, ours = it.differs(f"{detailed} --num-records 5 --print-metrics", "three totals")
    assert b"records-consumed-total : 5.000\n" in ours.stdout
    java, ours = it.differs(f"{detailed} --messages 5", "warning about an old spelling")
    assert java.stdout.split(b"\n", 1)[1] == ours.stdout
