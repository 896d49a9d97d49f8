"""broker-api-versions, cluster, features and metadata-quorum."""

import re
import uuid

from comparison import Comparison

import servers
from cluster import Node, kafka_uuid, wait_for

# These nodes are registered by hand and never run.
ABSENT_BROKER = 77
ABSENT_CONTROLLER = 78
# An idle quorum still appends records.
EPOCH = r"Epoch: \d+"
PROGRESS = r"(HighWatermark|MaxFollowerLag\w*): +-?\d+"
REPLICATION = r"(?<=\t)-?\d+( ms ago)? *(?=\t)"


def compare(it: Comparison) -> None:
    api_versions(it)
    endpoints(it)
    registrations(it)
    describe_features(it)
    change_features(it)
    describe_quorum(it)
    controller_files(it)
    change_voters(it)


def bucket(node: Node, port: int) -> int:
    """Where Java's hash map puts a broker without a rack."""
    code = 0
    for letter in node.host:
        code = 31 * code + ord(letter)
    code = (((((31 + code) * 31 + node.id) * 31 + port) * 31) * 31 + 1237) % 2**32
    return (code ^ code >> 16) % 16


def api_versions(it: Comparison) -> None:
    # Kafka's tool shuffles the brokers before it puts them into a hash map, so those of one bucket have no
    # fixed order.
    for flags, listener in [("@B", "PLAINTEXT"), ("@ALICE", "SASL")]:
        line = f"broker-api-versions {flags}"
        buckets = {bucket(node, node.other_ports.get(listener, node.port)) for node in it.cluster.brokers}
        if len(buckets) == len(it.cluster.brokers):
            it.same(line)
        else:
            assert sorted(it.java(line).text.split("\n)\n")) == sorted(it.link(line).text.split("\n)\n"))
    it.same("broker-api-versions --version")
    it.same("broker-api-versions", code=1)
    it.same("broker-api-versions @B --command-config /nonexistent", code=1)
    it.same(f"broker-api-versions --bootstrap-server 127.0.0.1:{servers.free_ports(1)[0]}", code=1)
    it.same("cluster api-versions @B")
    it.same("cluster api-versions @C")
    nodes = it.json("broker-api-versions @B")["nodes"]
    assert [(node["id"], node["apis"][0]["name"]) for node in nodes] == [(n, "Produce") for n in (1, 2, 3)]


def endpoints(it: Comparison) -> None:
    first, empty = it.cluster[1], it.file("empty.properties", "")
    for flags in ["@B", "@C", "@ALICE", f"-b {first.address} -c {empty}", f"-C {first.controller_address}"]:
        it.same(f"cluster cluster-id {flags}")
    it.same(f"cluster list-e --bootstrap-s={first.address}")
    it.same("cluster list-endpoints @B")
    it.same("cluster list-endpoints @C")
    it.same("cluster list-endpoints @C --include-fenced-brokers", code=1, in_stderr="only supported with")
    it.same(f"cluster cluster-id @B --config {empty} --command-config {empty}", code=1)
    it.same(f"cluster cluster-id --bootstrap-controller {first.address}", code=1)
    java, ours = it.differs(f"cluster cluster-id @B --config {empty}", "warning about an old spelling")
    assert java.text.endswith(ours.text) and b"deprecated" in ours.stderr
    assert it.json("cluster cluster-id @B") == {"cluster_id": servers.CLUSTER_ID}
    listed = it.json("cluster list-endpoints @C")["endpoints"]
    assert {each["port"] for each in listed} == {node.controller_port for node in it.cluster.controllers}


def register(it: Comparison, request: str, version: int, listener: str, **fields: object) -> None:
    supported = it.json("features @B describe")["features"]
    features = [
        {
            "name": each["name"],
            "minSupportedVersion": each["supported_min_version"],
            "maxSupportedVersion": each["supported_max_version"],
        }
        for each in supported
    ]
    listeners = [{"name": listener, "host": "127.0.0.1", "port": it.cluster[1].port, "securityProtocol": 0}]
    answer = it.cluster[it.cluster.active_controller()].ask_controller(
        request,
        version,
        incarnationId=uuid.UUID(int=1 << 100),
        listeners=listeners,
        features=features,
        **fields,
    )
    assert answer["errorCode"] == 0, answer
    it.cluster.wait_for_metadata()


def registrations(it: Comparison) -> None:
    def register_broker() -> None:
        identity = {"brokerId": ABSENT_BROKER, "clusterId": servers.CLUSTER_ID, "rack": "north"}
        register(it, "BrokerRegistration", 4, "PLAINTEXT", logDirs=[uuid.uuid4()], **identity)

    def register_controller() -> None:
        register(it, "ControllerRegistration", 0, "CONTROLLER", controllerId=ABSENT_CONTROLLER)

    brokers = "cluster list-endpoints @B --include-fenced-brokers"
    register_broker()
    it.same(brokers)
    assert [each["id"] for each in it.json(brokers)["endpoints"] if each["is_fenced"]] == [ABSENT_BROKER]
    it.same(f"cluster unregister @ALICE --id {ABSENT_BROKER}", code=1)
    it.prepare(f"cluster unregister @B --id {ABSENT_BROKER}")
    for flags in ["@B --id", "@C -i"]:
        it.same(f"cluster unregister {flags} {ABSENT_BROKER}", before=[register_broker], then=brokers)
        it.same(
            f"cluster unregister-controller {flags} {ABSENT_CONTROLLER}",
            before=[register_controller],
            then="cluster list-endpoints @C",
        )
    it.same("cluster unregister @B --id 79", code=1)
    it.same("cluster unregister-controller @B --id 79", code=1)
    it.same(f"cluster unregister-controller @B --id {it.cluster.active_controller()}", code=1)
    assert [each["id"] for each in it.json(brokers)["endpoints"]] == [1, 2, 3]


def describe_features(it: Comparison) -> None:
    for line in ["@B describe", "@C describe", "@B describe --node-id 2", "@C describe --node-id 3"]:
        it.same(f"features {line}", mask=EPOCH)
    it.same("features @B describe --node-id -1", code=1, in_stderr="must be non-negative")
    it.same("features describe", code=1)
    it.same("features @B", code=1)
    for flags in ["", "--release-version 3.9", "--release 4.0-IV1"]:
        it.same(f"features version-mapping {flags}")
    it.same("features version-mapping --release-version 2.8", code=1, in_stderr="Unknown metadata.version")
    dependencies = "features feature-dependencies --feature"
    it.same(f"{dependencies} eligible.leader.replicas.version=1 --feature metadata.version=21")
    it.same(f"{dependencies} group.version=1 --feature nothing=1", code=1, in_stderr="Unknown feature")
    it.same(f"{dependencies} group.version=9", code=1)
    assert it.json("features version-mapping --release-version 3.9")["levels"]["metadata.version"] == 21
    required = it.json(f"{dependencies} eligible.leader.replicas.version=1")["features"][0]["requires"]
    assert required == {"metadata.version": 23}


def change_features(it: Comparison) -> None:
    def levels() -> dict[str, int]:
        return {each["name"]: each["finalized_level"] for each in it.json("features @B describe")["features"]}

    at_first = levels()
    lower = "features @B downgrade --feature transaction.version=1"
    restore = f"features @B upgrade --feature transaction.version={at_first['transaction.version']}"
    it.same(lower, before=[restore], then=levels)
    it.same("features @C disable --feature transaction.version", before=[restore], then=levels)
    it.prepare(restore)
    it.same(restore, before=[lower], then=levels)
    for line in [
        "@B upgrade --release-version 4.4 --dry-run",
        "@B downgrade --feature group.version=0 --feature ' share.version = 0' --unsafe --dry-run",
        "@C disable --feature streams.version --dry",
    ]:
        it.same(f"features {line}", then=levels)
    for line in [
        "@B upgrade --feature group.version=9",
        "@B upgrade --feature nothing=1 --feature group.version=1 --dry-run",
        "@B upgrade --release-version 4.0",
        "@B downgrade --release-version 3.9 --dry-run",
        "@B downgrade --feature metadata.version=7 --unsafe --dry-run",
        "@B disable --feature metadata.version",
        "@B upgrade",
        "@B upgrade --feature group.version",
        "@B upgrade --feature group.version=0",
        "@B downgrade --feature group.version=-1",
        "@B upgrade --release-version 4.4 --feature group.version=1",
        "@B disable --feature group.version --feature group.version",
    ]:
        it.same(f"features {line}", code=1)
    # Apache Kafka's refusal describes the connection.
    it.same("features @ALICE disable --feature group.version", code=1, mask=r"Request Request\(.*")
    java, ours = it.differs("features @B upgrade --metadata 4.4 --dry-run", "warning about an old spelling")
    assert java.text.endswith(ours.text) and "metadata.version can be upgraded" in ours.text
    assert levels() == at_first


def describe_quorum(it: Comparison) -> None:
    for flags in ["@B", "@C"]:
        it.same(f"metadata-quorum {flags} describe --status", mask=PROGRESS)
        it.same(f"metadata-quorum {flags} describe --replication", mask=REPLICATION)
    it.same("metadata-quorum @B describe --re --hu", mask=REPLICATION)
    ages = it.link("metadata-quorum @B describe --replication --human-readable").text
    assert len(re.findall(r"\t\d+ ms ago", ages)) == 6, ages
    it.same("metadata-quorum @B describe", code=1, in_stderr="One of --status or --replication")
    it.same("metadata-quorum @B describe --status --replication", code=1, in_stderr="Only one of")
    it.same("metadata-quorum @B describe --status --human-readable", code=1, in_stderr="only supported")
    it.same("metadata-quorum @ALICE describe --status", code=1)
    it.same("metadata-quorum @B @C describe --status", code=1)
    described = it.json("metadata-quorum @B describe --status")
    assert described["leader_id"] == it.cluster.active_controller()
    expected = {node.id: [f"CONTROLLER://{node.controller_address}"] for node in it.cluster.controllers}
    assert {voter["id"]: voter["endpoints"] for voter in described["voters"]} == expected


def controller_files(it: Comparison) -> None:
    def add(name: str, more: str) -> str:
        path = it.file(f"controller-{name}.properties", f"{it.cluster[1].config_path.read_text()}{more}\n")
        return f"metadata-quorum @B --command-config {path} add-controller --dry-run"

    it.same(add("plain", ""))
    listeners = "controller.listener.names=a,B\nlisteners=A://:1,B://b:2\nadvertised.listeners=B://[::1]:3"
    it.same(add("listeners", listeners))
    it.same(add("directory", f"metadata.log.dir={it.cluster[2].data}"))
    it.same(add("broker", "process.roles=broker"), code=1, in_stderr="did not contain 'controller'")
    it.same(add("negative", "node.id=-1"), code=1, in_stderr="node.id was negative")
    it.same(
        add("unformatted", f"log.dirs={it.directory}"), code=1, in_stderr="Unable to read meta.properties"
    )
    it.same(add("unnamed", "controller.listener.names=X"), code=1, in_stderr="controller listener name: X")
    it.same("metadata-quorum @B add-controller", code=1, in_stderr="You must supply")


def change_voters(it: Comparison) -> None:
    node = it.cluster[it.cluster.active_controller() % 3 + 1]
    directory = kafka_uuid(node.initial_directory_id)
    add = f"--command-config {node.config_path} add-controller"
    remove = f"remove-controller -i {node.id} -d {directory}"

    def voters() -> list[int]:
        return sorted(voter["replicaId"] for voter in it.cluster.quorum()["currentVoters"])

    def give_vote() -> None:
        wait_for("the vote", lambda: node.id in voters() or it.link(f"metadata-quorum @B {add}").code == 0)

    def take_vote() -> None:
        if node.id in voters():
            it.prepare(f"metadata-quorum @B {remove}")

        def has_caught_up() -> bool:
            quorum = it.cluster.quorum()
            return any(each["logEndOffset"] >= quorum["highWatermark"] for each in quorum["observers"])

        wait_for("the observer to catch up", has_caught_up)

    it.same(f"metadata-quorum @B {remove} --dry-run", then=voters)
    it.same(f"metadata-quorum @B {remove} --dry-run --unregister")
    it.same(f"metadata-quorum @B {add}", code=1)
    unknown = f"metadata-quorum @B remove-controller --controller-id 79 --controller-directory-id {directory}"
    it.same(unknown, code=1)
    it.same(f"{unknown} --unregister", code=1, in_stderr="Failed to remove KRaft voter 79")
    it.same("metadata-quorum @B remove-controller -i 1 -d short", code=1, in_stderr="Failed to parse")
    it.same(f"metadata-quorum @B remove-controller -i -1 -d {directory}", code=1, in_stderr="negative")
    try:
        it.same(f"metadata-quorum @C {remove}", before=[give_vote], then=voters)
        take_vote()
        it.same("metadata-quorum @ADMIN describe --status", mask=PROGRESS)
        it.same(f"metadata-quorum @C {add}", before=[take_vote], then=voters)
    finally:
        give_vote()
    assert voters() == [1, 2, 3]
