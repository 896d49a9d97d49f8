"""Sends a controller the requests of brokers, voters and operators, most of them wrong.

The test plays the brokers itself, so nothing changes in the cluster unless the test asks for it.
"""

import dataclasses
import uuid
from collections.abc import Sequence
from typing import Any

import servers
import wire
from cluster import CONTROLLER, METADATA_TOPIC, Cluster, Node, Struct, kafka_uuid, wait_for
from results import finish
from transcript import KIND, Lines, compare

ERRORS = wire.error_names()
CONTROLLER_ID = 10
UNKNOWN_ID = uuid.UUID(int=777)
ANONYMOUS = b"\0\0\x05User\x0aANONYMOUS\0\0"
PREFERRED, UNCLEAN = 0, 1


def shown(value: Any, name: str = "") -> str:
    if name == "errorCode":
        return str(ERRORS[value])
    if isinstance(value, dict):
        fields = (f"{key}={shown(item, key)}" for key, item in value.items() if key != "throttleTimeMs")
        return "{" + " ".join(fields) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(shown, value)) + "]"
    return kafka_uuid(value) if isinstance(value, uuid.UUID) else repr(value)


@dataclasses.dataclass
class PlayedBroker:
    # The connection stays open because kavka fences a broker whose connection ends.
    connection: wire.Connection
    epoch: int


class Controller:
    """A controller with the played brokers 1 to 4, and broker 5, which is fenced."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.brokers: dict[int, PlayedBroker] = {}
        self.topic_ids = {"unknown": UNKNOWN_ID, "zero": uuid.UUID(int=0)}
        software = {"clientSoftwareName": "test", "clientSoftwareVersion": "1"}

        def all_levels() -> list[Struct] | None:
            found = node.ask_controller("ApiVersions", 4, **software).get("finalizedFeatures") or []
            # A controller that has just been elected may not name this one yet.
            return found if any(each["name"] == "metadata.version" for each in found) else None

        levels = wait_for("features", all_levels)
        self.features = [
            {"name": each["name"], "maxSupportedVersion": each["maxVersionLevel"]} for each in levels
        ]
        for broker_id in range(1, 6):
            self._register(broker_id)
            self.heartbeat(broker_id, wantFence=broker_id == 5)

    def _register(self, broker_id: int) -> None:
        connection = wire.Connection(self.node.controller_address)
        answer = connection.ask(
            "BrokerRegistration",
            4,
            brokerId=broker_id,
            clusterId=servers.CLUSTER_ID,
            incarnationId=uuid.uuid4(),
            listeners=[{"name": "PLAINTEXT", "host": self.node.host, "port": self.node.port}],
            features=self.features,
            rack=None,
            logDirs=[uuid.uuid4()],
        )
        assert answer["errorCode"] == 0, answer
        self.brokers[broker_id] = PlayedBroker(connection, answer["brokerEpoch"])

    def heartbeat(self, broker_id: int, **wishes: bool) -> str:
        broker = self.brokers[broker_id]
        fields = {"brokerId": broker_id, "brokerEpoch": broker.epoch, "currentMetadataOffset": 1 << 40}
        answer = broker.connection.ask("BrokerHeartbeat", 1, **fields, **wishes)
        return f"heartbeat of {broker_id} {wishes}: {shown(answer)}"

    def ask(self, label: str, name: str, version: int, /, **fields: Any) -> str:
        try:
            return f"{label}: {shown(self.node.ask_controller(name, version, **fields))}"
        except ConnectionError:
            return f"{label}: the connection is closed"

    def create(self, name: str, replicas: Sequence[int]) -> None:
        assignments = [{"partitionIndex": 0, "brokerIds": replicas}]
        topic = {"name": name, "numPartitions": -1, "replicationFactor": -1, "assignments": assignments}
        answer = self.node.ask_controller("CreateTopics", 7, topics=[topic])["topics"][0]
        assert answer["errorCode"] == 0, answer
        self.topic_ids[name] = answer["topicId"]

    def alter(
        self, label: str, topic: str, isr: Sequence[int], sender: int = 1, version: int = 3, **fields: Any
    ) -> str:
        epochs = {broker_id: broker.epoch for broker_id, broker in self.brokers.items()}
        epochs |= fields.pop("epochs", {})
        members = [{"brokerId": each, "brokerEpoch": epochs.get(each, -1)} for each in isr]
        partition = {"newIsr": isr, "newIsrWithEpochs": members, **fields}
        topics = [{"topicId": self.topic_ids[topic], "partitions": [partition]}]
        return self.ask(
            label,
            "AlterPartition",
            version,
            brokerId=sender,
            brokerEpoch=epochs.get(sender, 0),
            topics=topics,
        )

    def elect(
        self, label: str, kind: int, topic: str, indexes: Sequence[int] = (0,), version: int = 2
    ) -> str:
        partitions = [{"topic": topic, "partitions": indexes}]
        return self.ask(label, "ElectLeaders", version, electionType=kind, topicPartitions=partitions)

    def reassign(
        self, label: str, topic: str, to: Sequence[int] | None, index: int = 0, **fields: Any
    ) -> str:
        topics = [{"name": topic, "partitions": [{"partitionIndex": index, "replicas": to}]}]
        return self.ask(label, "AlterPartitionReassignments", 1, topics=topics, **fields)

    def reassignments(self, label: str = "in progress", topics: list[Struct] | None = None) -> str:
        return self.ask(label, "ListPartitionReassignments", 0, topics=topics)


def elect_leaders(controller: Controller) -> Lines:
    controller.create("elect", [1, 2])
    elect = controller.elect
    yield elect("preferred leader leads", PREFERRED, "elect")
    yield elect("version 0", PREFERRED, "elect", version=0)
    yield elect("unclean with a leader", UNCLEAN, "elect")
    yield elect("unknown election type", 7, "elect")
    yield elect("unknown topic", PREFERRED, "unknown")
    yield elect("empty topic name", PREFERRED, "")
    yield elect("unknown and repeated partitions", PREFERRED, "elect", [9, -1, 0, 0])
    yield elect("no partitions", PREFERRED, "elect", [])
    yield controller.ask("no topics", "ElectLeaders", 2, topicPartitions=[])
    yield controller.ask("all topics", "ElectLeaders", 2, topicPartitions=None)
    yield controller.ask("all topics, unknown type", "ElectLeaders", 2, topicPartitions=None, electionType=-1)
    yield controller.heartbeat(1, wantFence=True)
    yield elect("preferred leader is fenced", PREFERRED, "elect")
    yield controller.ask("all topics", "ElectLeaders", 2, topicPartitions=None)
    yield controller.heartbeat(2, wantFence=True)
    yield elect("unclean, all replicas are fenced", UNCLEAN, "elect")
    yield controller.heartbeat(1)
    yield elect("preferred leader is out of sync", PREFERRED, "elect")
    yield elect("unclean", UNCLEAN, "elect")
    yield controller.heartbeat(2)
    epochs: Struct = {"leaderEpoch": 3, "partitionEpoch": 3}
    yield controller.alter("expand while recovering", "elect", [1, 2], leaderRecoveryState=1, **epochs)
    yield controller.alter("still recovering", "elect", [1], leaderRecoveryState=1, **epochs)
    yield controller.alter("recovered", "elect", [1], **epochs)


def alter_partition(controller: Controller) -> Lines:
    controller.create("isr", [1, 2, 3, 5])
    alter = controller.alter
    yield alter("unknown sender", "isr", [1], sender=9)
    yield alter("stale sender", "isr", [1], epochs={1: 0})
    yield alter("sender without an epoch", "isr", [1], epochs={1: -1})
    yield alter("sender is a follower", "isr", [1, 2], sender=2)
    yield alter("unknown topic", "unknown", [1])
    yield alter("zero topic id", "zero", [1])
    for field in ("partitionIndex", "leaderEpoch", "partitionEpoch"):
        for value in (-1, 5):
            yield alter(f"{field} {value}", "isr", [1], **{field: value})
    for isr in ([], [2], [1, 1], [1, 4], [1, 9], [1, -1], [1, 5]):
        yield alter(f"ISR {isr}", "isr", isr)
    yield alter("fenced member, version 2", "isr", [1, 5], version=2)
    yield alter("stale member", "isr", [1, 2], epochs={2: 0})
    yield alter("back to recovering", "isr", [1], leaderRecoveryState=1)
    yield alter("no change", "isr", [1, 2, 3])
    yield alter("shrink", "isr", [1, 2])
    yield alter("the same again", "isr", [1, 2])
    yield alter("expand without an epoch", "isr", [1, 2, 3], epochs={3: -1}, partitionEpoch=1)
    yield alter("reorder, version 2", "isr", [3, 2, 1], version=2, partitionEpoch=2)


def reassignments(controller: Controller) -> Lines:
    controller.create("move", [1, 2])
    reassign = controller.reassign
    yield controller.reassignments()
    yield controller.ask("no topics", "AlterPartitionReassignments", 0, topics=[])
    yield reassign("unknown topic", "unknown", [1])
    yield reassign("unknown partition", "move", [1], index=4)
    yield reassign("negative partition", "move", None, index=-1)
    for target in (None, [], [1, 1], [1, 9], [-1], [1, 2]):
        yield reassign(f"to {target}", "move", target)
    yield reassign("another factor", "move", [1, 2, 3], allowReplicationFactorChange=False)
    yield reassign("to a fenced broker", "move", [5, 1], allowReplicationFactorChange=False)
    yield controller.reassignments()
    yield reassign("another factor in progress", "move", [1, 2, 5], allowReplicationFactorChange=False)
    yield reassign("cancel", "move", None)
    yield controller.reassignments()
    yield reassign("away from the leader", "move", [4, 3])
    yield controller.reassignments("none asked for", [])
    asked = [{"name": "move", "partitionIndexes": [0, 7, -1, 0]}, {"name": "x", "partitionIndexes": [0]}]
    yield controller.reassignments("unknown and repeated", asked)
    yield controller.alter("one has caught up", "move", [1, 2, 3], leaderEpoch=1, partitionEpoch=3)
    yield controller.alter("both have caught up", "move", [1, 2, 3, 4], leaderEpoch=1, partitionEpoch=4)
    yield controller.reassignments()
    yield controller.alter("the new leader", "move", [4], sender=4, leaderEpoch=2, partitionEpoch=5)
    yield reassign("to a replica that is out of sync", "move", [3])
    yield controller.reassignments()
    yield reassign("a new target in progress", "move", [1, 2])
    yield controller.reassignments()


def envelope(controller: Controller) -> Lines:
    def send(label: str, request: bytes, **changes: Any) -> str:
        fields = {"requestPrincipal": ANONYMOUS, "clientHostAddress": bytes([127, 0, 0, 1]), **changes}
        return controller.ask(label, "Envelope", 0, requestData=request, **fields)

    good = wire.encode_request("ListPartitionReassignments", 0, {"topics": []}, correlation=7)
    yield send("good", good)
    yield send("trailing bytes", good + b"x")
    yield send("not flexible", wire.encode_request("ElectLeaders", 1, {}))
    yield send("IPv6 client", good, clientHostAddress=bytes(15) + b"\1")
    yield send("address of three bytes", good, clientHostAddress=b"abc")
    yield send("null principal", good, requestPrincipal=None)
    yield send("empty principal", good, requestPrincipal=b"")
    yield send("truncated principal", good, requestPrincipal=ANONYMOUS[:5])
    yield send("principal of an unknown version", good, requestPrincipal=b"\0\x09" + ANONYMOUS[2:])
    yield send("empty request", b"")
    yield send("truncated header", good[:6])
    yield send("truncated body", good[:-3])
    yield send("unknown API", b"\x7f\0" + good[2:])
    yield send("unknown version", good[:2] + b"\0\x63" + good[4:])
    for name in ("Metadata", "ApiVersions", "BrokerHeartbeat"):
        yield send(f"{name} inside", wire.encode_request(name, 0, {}))
    inner = {"requestData": good, "clientHostAddress": bytes(4)}
    yield send("Envelope inside", wire.encode_request("Envelope", 0, inner))


def unregister(controller: Controller) -> Lines:
    controller.create("gone", [4, 3])
    for broker_id in (9, -1, 5, 5, 4):
        yield controller.ask(f"broker {broker_id}", "UnregisterBroker", 0, brokerId=broker_id)
    yield controller.heartbeat(4)
    yield controller.alter("its follower leads", "gone", [3], sender=3, leaderEpoch=1, partitionEpoch=1)
    yield controller.alter("it cannot return", "gone", [3, 4], sender=3, leaderEpoch=1, partitionEpoch=1)
    yield controller.reassign("it is no target", "gone", [4])
    listeners = [{"name": "CONTROLLER", "host": controller.node.host, "port": controller.node.port}]
    fields = {"incarnationId": UNKNOWN_ID, "listeners": listeners, "features": controller.features}
    yield controller.ask("register controller 11", "ControllerRegistration", 0, controllerId=11, **fields)
    for node_id in (99, -1, 11, 11, CONTROLLER_ID):
        yield controller.ask(f"controller {node_id}", "UnregisterController", 0, controllerId=node_id)


def voters(controller: Controller) -> Lines:
    node = controller.node
    # The node has no broker, so its port is reserved and refuses connections.
    listener = {"name": "CONTROLLER", "host": node.host, "port": node.port}
    voter = {"clusterId": servers.CLUSTER_ID, "voterId": 11, "voterDirectoryId": UNKNOWN_ID}
    wrong_voters: dict[str, Struct] = {
        "another cluster": {"clusterId": "other"},
        "negative id": {"voterId": -1},
        "no directory id": {"voterDirectoryId": uuid.UUID(int=0)},
    }
    wrong_listeners: dict[str, Struct] = {
        "no listeners": {"listeners": []},
        "another listener": {"listeners": [listener | {"name": "OTHER"}]},
    }
    strangers: dict[str, Struct] = {"a node that does not run": {}}
    leader: dict[str, Struct] = {
        "the leader": {"voterId": node.id, "voterDirectoryId": node.initial_directory_id},
        "the leader's id with another directory": {"voterId": node.id},
    }
    for label, change in (wrong_voters | wrong_listeners | leader | strangers).items():
        fields = voter | {"listeners": [listener], "timeoutMs": 10_000} | change
        yield controller.ask(f"add, {label}", "AddRaftVoter", 1, **fields)
    for label, change in (wrong_voters | leader | strangers).items():
        yield controller.ask(f"remove, {label}", "RemoveRaftVoter", 0, **voter | change)
    wrong_updates: dict[str, Struct] = {
        "old epoch": {"currentLeaderEpoch": 0},
        "future epoch": {"currentLeaderEpoch": 9},
        "empty range": {"kRaftVersionFeature": {"minSupportedVersion": 1, "maxSupportedVersion": 0}},
        "future range": {"kRaftVersionFeature": {"minSupportedVersion": 5, "maxSupportedVersion": 6}},
    }
    update = {
        "listeners": [listener],
        "currentLeaderEpoch": 1,
        "kRaftVersionFeature": {"maxSupportedVersion": 1},
    }
    for label, change in (wrong_voters | wrong_listeners | wrong_updates | strangers).items():
        yield controller.ask(f"update, {label}", "UpdateRaftVoter", 0, **voter | update | change)
    yield controller.ask("describe nothing", "DescribeQuorum", 2, topics=[])
    for name, indexes in (("other", [0]), (METADATA_TOPIC, [1]), (METADATA_TOPIC, [0, 0])):
        topics = [{"topicName": name, "partitions": [{"partitionIndex": index} for index in indexes]}]
        yield controller.ask(f"describe {name} {indexes}", "DescribeQuorum", 2, topics=topics)


def main() -> None:
    properties = {"broker.session.timeout.ms": 600_000, "auto.leader.rebalance.enable": "false"}
    with Cluster([Node(CONTROLLER_ID, KIND, CONTROLLER)], properties=properties) as cluster:
        controller = Controller(cluster[cluster.active_controller()])
        for section in (elect_leaders, alter_partition, reassignments, envelope, voters, unregister):
            compare(cluster, "raw-" + section.__name__.replace("_", "-"), section(controller))
    with Cluster(
        [Node(CONTROLLER_ID, KIND, CONTROLLER)], properties=properties, static_quorum=True
    ) as cluster:
        compare(cluster, "raw-static-voters", voters(Controller(cluster[cluster.active_controller()])))
    finish()


if __name__ == "__main__":
    main()
