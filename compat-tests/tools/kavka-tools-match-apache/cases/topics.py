"""The tool `topics`."""

import os
import socket
import socketserver
import subprocess
import threading

import programs_of_tools
from comparison import Comparison

import cluster
import servers
import wire

ROUNDS = 1000 if os.environ.get("KAVKA_LONG") == "1" else 100
FILTERS = ["under-replicated", "under-min-isr", "at-min-isr", "unavailable"]
DELETE_NEW = "topics @B --delete --if-exists --topic tp-new.*"


def compare(it: Comparison) -> None:
    it.prepare(
        "topics @B --create --topic tp-a --replica-assignment 1:2:3,2:3:1,3:1:2"
        " --config retention.ms=86400000 --config cleanup.policy=compact,delete --config segment.ms=600000",
        "topics @B --create --topic tp-at-min --replica-assignment 1:2,3:1 --config min.insync.replicas=2",
        "topics @B --create --topic tp-under-min --replica-assignment 2 --config min.insync.replicas=2",
        *(f"topics @B --create --topic tp-{name} --partitions 2" for name in ("b.c", "b-c", "orders")),
    )
    # This makes the cluster create __consumer_offsets.
    it.cluster.brokers[0].ask("FindCoordinator", 4, coordinatorKeys=["tp-group"])
    it.cluster.wait_for_full_isr("__consumer_offsets")
    for part in (listing, describing, creating, refusing_to_create, altering, deleting, misusing):
        part(it)
    reassignment_shows(it)
    json_holds_the_same(it)
    metadata_stands_in(it)
    missing_broker_is_named(it)
    new_topics_show_at_once(it)
    it.prepare("topics @B --delete --topic tp-.*")
    tool_waits_for_its_node(it)


def listing(it: Comparison) -> None:
    for flags in [
        "",
        "--exclude-internal",
        "--topic tp-b.c",
        r"--topic 'tp-b\.c'",
        """--topic '"tp-a, tp-orders"'""",
        r"--topic '(?i)TP-\p{Alpha}+'",
        "--topic tp-none",
        "--topic __consumer_offsets --exclude-internal",
        "--delete-config retention.ms",
    ]:
        it.same(f"topics @B --list {flags}")
    it.same("topics @B -list -topic=tp-a stray")
    it.same("topics @ALICE --list --topic tp-.*")
    it.same("topics @B --list --topic '*'", code=1)
    it.same("topics @B --list --topic a --topic b", code=1)
    it.same("topics --version")


def describing(it: Comparison) -> None:
    topic_id = it.json("topics @B --list --topic tp-a")["topics"][0]["topic_id"]
    for flags in [
        "--topic tp-a",
        "--topic tp-.*",
        "--topic tp-a.*,tp-orders",
        "--topic tp-a,__consumer_offsets",
        "--topic tp-a,__consumer_offsets --exclude-internal",
        *(f"--topic tp-.* --partition-size-limit-per-response {limit}" for limit in (1, 2, 5)),
        *(f"--topic tp-.* --{name}-partitions" for name in FILTERS),
        "--topic tp-.* --under-min-isr-partitions --at-min-isr-partitions",
        "--topic tp-.* --topics-with-overrides",
        "--topic tp-none --if-exists",
        "--topic ''",
        f"--topic-id {topic_id}",
        f"--topic-id {topic_id} --topic tp-orders --if-exists",
        "--topic-id AAAAAAAAAAAAAAAAAAAAAA --topic tp-a",
        "--topic-id bbbbbbbbbbbbbbbbbbbbbb --if-exists",
    ]:
        it.same(f"topics @B --describe {flags}")
    it.same("topics @ADMIN --describe --topic tp-orders")
    it.same("topics @ALICE --describe --topic tp-orders", code=1)
    it.same("topics @B --describe --topic tp-none", code=1)
    for wrong in ["b" * 22, "b" * 25, "b" * 21, "b", "bbbb", "a/b"]:
        it.same(f"topics @B --describe --topic-id {wrong}", code=1)


def shape_of_new(it: Comparison, *, placed: bool) -> object:
    """What two runs share: the cluster picks the ids, and the replicas unless they were `placed`."""
    return [
        (each["name"], each["partition_count"], each["replication_factor"], each["configs"])
        + tuple(partition["replicas"] for partition in each["partitions"] if placed)
        for each in it.json("topics @B --describe --if-exists --topic tp-new.*")["topics"]
    ]


def change(it: Comparison, line: str, *before: str, code: int = 0) -> None:
    placed = "--replica-assignment" in line
    it.same(line, code=code, before=[DELETE_NEW, *before], then=lambda: shape_of_new(it, placed=placed))


def creating(it: Comparison) -> None:
    for flags in [
        "tp-new",
        "tp-new.dot --partitions 4 --replication-factor 2 --if-not-exists",
        "tp-new --replica-assignment '3 : 1, 1:2,'",
        "tp-new --config 'retention.ms = 5' --config retention.ms=6 --config local.retention.ms=3",
    ]:
        change(it, f"topics @B --create --topic {flags}")
    it.prepare(DELETE_NEW)
    it.same("topics @B --create --topic tp-a --if-not-exists")


def refusing_to_create(it: Comparison) -> None:
    for name in ["tp-a", "tp-b_c", "'tp new'", "''", ".."]:
        it.same(f"topics @B --create --topic {name}", code=1)
    for flags in [
        "--partitions 0",
        "--partitions many",
        "--replication-factor 0",
        "--replication-factor 40000",
        "--replication-factor 9",
        "--replica-assignment 1:1",
        "--replica-assignment 1:2,3",
        "--replica-assignment 1,,2",
        "--replica-assignment 1:x",
        "--replica-assignment 99",
        "--config retention.ms",
        "--config retention.ms=",
        "--config no.such=1",
        "--config retention.ms=soon",
        "--config segment.bytes=5",
        "--config cleanup.policy=never",
        "--config min.compaction.lag.ms=9 --config max.compaction.lag.ms=8",
        "--config remote.storage.enable=true",
    ]:
        it.same(f"topics @B --create --topic tp_refused {flags}", code=1)
    it.same("topics @ALICE --create --topic tp-refused", code=1)
    line = "topics @B --create --topic tp-refused --config segment.ms=x --config flush.ms=x"
    java, ours = it.differs(line, "the error names the first by alphabet")
    assert "segment.ms" in java.text and "flush.ms" in ours.text


def altering(it: Comparison) -> None:
    create = "topics @B --create --replica-assignment 1:2 --topic"
    change(it, "topics @B --alter --topic tp-new.* --partitions 3", f"{create} tp-new", f"{create} tp-new2")
    grow = "topics @B --alter --topic tp-new --partitions"
    change(it, f"{grow} 3 --replica-assignment 1:2,3:1,2:3", f"{create} tp-new")
    it.same(f"{grow} 3", code=1)
    it.same(f"{grow} 2", code=1)
    it.same(f"{grow} 5 --replica-assignment 1:2,3:1,2:3,1:3", code=1)
    it.same("topics @B --alter --topic tp-none --partitions 3", code=1)
    it.same("topics @B --alter --topic tp-none --partitions 3 --if-exists")

    # Java's tool keeps the added partitions in a hash map, where 16 comes before 15.
    first = ",".join(["1"] * 15)
    for is_java, expected in [(True, [[3], [2]]), (False, [[2], [3]])]:
        it.prepare(DELETE_NEW, f"topics @B --create --topic tp-new --replica-assignment {first}")
        line = f"{grow} 17 --replica-assignment {first},2,3"
        assert (it.java(line) if is_java else it.link(line)).code == 0
        it.cluster.wait_for_metadata()
        assert [each["replicaNodes"] for each in it.cluster.partitions("tp-new")[15:]] == expected


def deleting(it: Comparison) -> None:
    create = [f"topics @B --create --topic tp-new{name}" for name in (".x", "-x", "-xy")]
    for pattern in ("tp-new[.-]x", "tp-new-x,tp-none", r"'tp-new\.x'"):
        change(it, f"topics @B --delete --topic {pattern}", *create)
    line = "topics @B --delete --topic tp-new.x"
    for is_java, left in [(True, ["tp-new-xy"]), (False, ["tp-new-x", "tp-new-xy"])]:
        it.prepare(DELETE_NEW, *create)
        outcome = it.java(line) if is_java else it.link(line)
        it.cluster.wait_for_metadata()
        assert (outcome.code, outcome.stdout) == (0, b""), outcome
        assert it.link("topics @B --list --topic tp-new.*").text.split() == left
    it.same("topics @B --delete --topic tp-none", code=1)
    it.same("topics @B --delete --topic tp-none --if-exists")
    it.same("topics @B --delete --topic ''", then="topics @B --list")
    it.same("topics @ALICE --delete --topic tp-a", code=1)


def misusing(it: Comparison) -> None:
    for flags in [
        "",
        "--list --describe",
        "--lis",
        "--create",
        "--delete",
        "--describe --if-exists",
        "--alter --topic tp-a",
        "--alter --topic tp-a --partitions 9 --config retention.ms=1",
        "--alter --topic tp-a --partitions 9 --replication-factor 1",
        "--create --topic tp-refused --replica-assignment 1 --partitions 1",
        "--create --topic tp-refused --if-exists",
        "--list --unavailable-partitions",
        "--describe --topics-with-overrides --at-min-isr-partitions",
        "--delete --topic tp-a --exclude-internal",
        "--list --command-config /no/such/file",
        "--list --zookeeper localhost:2181",
    ]:
        it.same(f"topics @B {flags}", code=1)
    it.same("topics --list", code=1)


def reassignment_shows(it: Comparison) -> None:
    """A throttle of one byte a second holds the move up, once the first fetch has used the quota."""
    it.cluster.create_topic(
        "tp-moving", replicas=[[1]], configs={"leader.replication.throttled.replicas": "*"}
    )
    it.prepare("configs @B --alter --broker 1 --add-config leader.replication.throttled.rate=1")
    try:
        data = [{"index": 0, "records": wire.batch(["x" * 600_000])}]
        topics = [{"name": "tp-moving", "partitionData": data}]
        for _ in range(4):
            it.cluster[1].ask("Produce", 9, acks=1, timeoutMs=30_000, topicData=topics)
        move = {"name": "tp-moving", "partitions": [{"partitionIndex": 0, "replicas": [2]}]}
        it.cluster[1].ask("AlterPartitionReassignments", 0, timeoutMs=30_000, topics=[move])
        it.cluster.wait_for_metadata()
        it.same("topics @B --describe --topic tp-moving")
        it.same("topics @B --describe --topic tp-moving --under-replicated-partitions")
        moving = it.json("topics @B --describe --topic tp-moving")["topics"][0]["partitions"][0]
        assert (moving["adding_replicas"], moving["removing_replicas"]) == ([2], [1]), moving
    finally:
        it.prepare(
            "topics @B --delete --topic tp-moving",
            "configs @B --alter --broker 1 --delete-config leader.replication.throttled.rate",
        )


def json_holds_the_same(it: Comparison) -> None:
    [topic] = it.json("topics @B --describe --topic tp-a")["topics"]
    assert (topic["partition_count"], topic["replication_factor"], topic["is_internal"]) == (3, 3, False)
    assert topic["configs"]["cleanup.policy"] == "compact,delete"
    assert [each["replicas"] for each in topic["partitions"]] == [[1, 2, 3], [2, 3, 1], [3, 1, 2]]
    assert topic["partitions"][0]["adding_replicas"] is None
    short = it.json("topics @B --describe --topic tp-.* --under-min-isr-partitions")["topics"]
    assert [each["name"] for each in short] == ["tp-under-min"]
    assert it.json("topics @B --list --topic tp-none") == {"topics": []}
    missing = it.kavka("topics @B --describe --topic tp-none --output json")
    assert (missing.code, missing.stdout, missing.stderr.count(b"does not exist")) == (1, b"", 1), missing


def metadata_stands_in(it: Comparison) -> None:
    """A relay hides DescribeTopicPartitions from ApiVersions, as if the broker ran with ZooKeeper."""
    host, port = it.cluster[1].address.rsplit(":", 1)

    class Relay(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            with socket.create_connection((host, int(port))) as broker, broker.makefile("rb") as answers:
                while length := self.rfile.read(4):
                    request = self.rfile.read(int.from_bytes(length))
                    broker.sendall(length + request)
                    length = answers.read(4)
                    answer = answers.read(int.from_bytes(length))
                    if request.startswith(b"\x00\x12"):
                        answer = answer.replace(b"\x00\x4b\x00\x00\x00\x00", b"\x7f\x4b\x00\x00\x00\x00")
                    self.wfile.write(length + answer)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay:
        threading.Thread(target=relay.serve_forever, args=[0.01], daemon=True).start()
        try:
            old = it.link(
                f"topics --bootstrap-server 127.0.0.1:{relay.server_address[1]} --describe --topic tp-a"
            )
        finally:
            relay.shutdown()
    new = it.link("topics @B --describe --topic tp-a")
    assert old.text == new.text.replace("Elr: ", "Elr: N/A") != new.text, old


def missing_broker_is_named(it: Comparison) -> None:
    address = f"127.0.0.1:{servers.free_ports(1)[0]}"
    hurry = it.file("hurry.properties", "default.api.timeout.ms=200\nrequest.timeout.ms=200\n")
    line = f"topics --bootstrap-server {address} --command-config {hurry} --list"
    java, ours = it.differs(line, "names the address and the cause")
    assert java.code == ours.code == 1
    assert address in ours.text, ours


def new_topics_show_at_once(it: Comparison) -> None:
    brokers = [f"topics --bootstrap-server {broker.address}" for broker in it.cluster.brokers]
    for number in range(ROUNDS):
        name = f"tp-quick-{number}"
        it.prepare(f"{brokers[number % 3]} --create --topic {name}")
        for step in (1, 2):
            other = brokers[(number + step) % 3]
            described = it.link(f"{other} --describe --topic {name}")
            assert described.code == 0 and "Leader: none" not in described.text, f"{name}: {described}"
        if number % 100 == 99:
            it.prepare(f"{brokers[0]} --delete --topic tp-quick-.*")
            assert it.link(f"{brokers[1]} --list --topic tp-quick-.*").text == "\n"


def tool_waits_for_its_node(it: Comparison) -> None:
    late = cluster.Cluster([cluster.Node(1, cluster.KINDS["kavka"])])
    words = ["topics", "--bootstrap-server", late.bootstrap, "--create", "--topic", "early"]
    command = programs_of_tools.link_command(words, it.directory)
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as tool:
        try:
            assert tool.stderr and tool.stderr.readline().startswith(b"Still trying")
            with late:
                assert tool.communicate(timeout=cluster.PATIENCE_SECONDS)[0] == b"Created topic early.\n"
        finally:
            tool.kill()
