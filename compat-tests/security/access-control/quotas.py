"""Quotas on the raw wire: their requests, their precedence, throttle times and muted connections.

The window of the node is long and the quotas are tiny, so that the answers do not depend on its speed.
"""

import itertools
import math
import select
import socket
import time
from collections.abc import Iterable, Mapping
from typing import Any

import wire
from cluster import Cluster, Node, Struct, wait_for
from transcript import KIND, Lines, compare

Entity = Mapping[str, str | None]

ERRORS = wire.error_names()
USER = "ANONYMOUS"
TOPIC = "limited"
EXACT, DEFAULT, SPECIFIED = 0, 1, 2
# Each rate from 1 to 8 divides this into a multiple of ten seconds.
REQUEST_BYTES = 8400
PROPERTIES = {
    "quota.window.num": 101,
    "controller.quota.window.num": 1000,
    # kavka then announces the whole of each pause, so that its arithmetic can be compared.
    "kavka.quota.throttle.time.max.ms": 2**31 - 1,
}


def entry(entity: Entity, *changes: tuple[str, float | None]) -> Struct:
    return {
        "entity": [{"entityType": kind, "entityName": name} for kind, name in entity.items()],
        "ops": [{"key": key, "value": value or 0, "remove": value is None} for key, value in changes],
    }


def outcome(answer: Struct) -> str:
    return f"{ERRORS[answer['errorCode']]} {answer.get('errorMessage')!r}"


def entity_of(answer: Struct) -> list[tuple[str, str | None]]:
    return sorted((part["entityType"], part["entityName"]) for part in answer["entity"])


def is_muted(connection: wire.Connection) -> bool:
    connection.send("ApiVersions", 0)
    return not select.select([connection.socket], [], [], 0.5)[0]


class Broker:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.node = cluster[1]
        self._markers = itertools.count(1)

    def connect(self, client_id: str) -> wire.Connection:
        return wire.Connection(self.node.address, client_id)

    def ask(self, client_id: str, name: str, version: int, /, **fields: Any) -> Struct:
        """Uses a new connection, because the one before may be muted."""
        with self.connect(client_id) as connection:
            return dict(connection.ask(name, version, **fields))

    def alter(self, *entries: Struct, validate_only: bool = False) -> list[str]:
        answer = self.node.ask("AlterClientQuotas", 1, entries=entries, validateOnly=validate_only)
        return sorted(f"{entity_of(each)} {outcome(each)}" for each in answer["entries"])

    def set(self, entity: Entity, key: str, value: float | None) -> None:
        self.alter(entry(entity, (key, value)))
        self.settle()

    def settle(self) -> None:
        """Kafka shows metadata before it acts on it. It has acted once it shows a later change."""
        self.cluster.wait_for_metadata()
        self.alter(entry({"ip": "127.0.0.9"}, ("connection_creation_rate", next(self._markers))))
        self.cluster.wait_for_metadata()

    def describe(self, filters: Iterable[tuple[str, int, str | None]], strict: bool = False) -> Lines:
        components = [{"entityType": kind, "matchType": how, "match": name} for kind, how, name in filters]
        answer = self.node.ask("DescribeClientQuotas", 1, components=components, strict=strict)
        yield f"describe {filters} strict={strict}: {outcome(answer)} null={answer['entries'] is None}"
        yield from sorted(
            f"{entity_of(each)} {sorted((value['key'], value['value']) for value in each['values'])}"
            for each in answer["entries"] or []
        )


def alterations(broker: Broker) -> Lines:
    rate = ("producer_byte_rate", 1000)
    entities: list[Entity] = [
        {},
        {"group": "g"},
        {"": "g"},
        {"user": ""},
        {"client-id": "", "user": ""},
        {"user": "<default>"},
        {"user": None, "client-id": None},
        {"user": "writer", "ip": "127.0.0.3"},
        {"ip": "127.0.0.3"},
    ]
    for entity in entities:
        yield from broker.alter(entry(entity, rate), validate_only=True)
    for address in (None, "", "localhost", "::1", "[::1]", "1::2::3", "[127.0.0.1]"):
        yield from broker.alter(entry({"ip": address}, ("connection_creation_rate", 5)), validate_only=True)
    for key in ("consumer_byte_rate", "request_percentage", "connection_creation_rate", "SCRAM-SHA-256"):
        entity = {"ip": None} if key.startswith("connection") else {"user": "writer"}
        for value in (None, 0, -1, 1.5, 1.0000001, 2**31, 2**63, 1e19, math.inf, -math.inf, math.nan):
            yield f"{key}={value}: {broker.alter(entry(entity, (key, value)), validate_only=True)}"
    twice = entry({"user": "first"}, rate)
    twice["entity"] += entry({"user": "second"})["entity"]
    yield f"a type twice: {broker.alter(twice)}"
    yield f"a key twice: {broker.alter(entry({'user': 'writer', 'client-id': None}, rate, rate))}"
    again = (entry({"user": "again"}, ("producer_byte_rate", value)) for value in (1, 2))
    yield f"an entity twice: {broker.alter(*again)}"
    yield f"one wrong key: {broker.alter(entry({'user': 'writer'}, rate, ('wrong', 1), ('bad', 1)))}"
    yield f"no change: {broker.alter(entry({'user': 'writer'}))}"
    yield f"no entity: {broker.alter()}"
    broker.cluster.wait_for_metadata()
    yield from broker.describe([])
    broker.alter(*(entry({"user": name}, (rate[0], None)) for name in ("second", "again")))


def descriptions(broker: Broker) -> Lines:
    keys = ("producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate")
    quotas: list[tuple[Entity, Iterable[str]]] = [
        ({"user": "CN=writer,O=a b"}, keys),
        ({"user": "reader"}, keys[:1]),
        ({"user": None}, keys[:1]),
        ({"user": "reader", "client-id": "app"}, keys[:2]),
        ({"user": "reader", "client-id": None}, keys[:1]),
        ({"client-id": "app"}, keys[:1]),
        ({"ip": "127.0.0.3"}, ["connection_creation_rate"]),
    ]
    broker.alter(*(entry(entity, *((key, 5000) for key in names)) for entity, names in quotas))
    broker.cluster.wait_for_metadata()
    filters: list[list[tuple[str, int, str | None]]] = [
        [],
        [("user", EXACT, "reader")],
        [("user", EXACT, "")],
        [("user", DEFAULT, None)],
        [("user", SPECIFIED, None)],
        [("user", SPECIFIED, None), ("client-id", DEFAULT, None)],
        [("user", SPECIFIED, None), ("client-id", SPECIFIED, None)],
        [("ip", SPECIFIED, None)],
    ]
    for each, strict in itertools.product(filters, (False, True)):
        yield from broker.describe(each, strict)
    filters = [
        [("", EXACT, "a")],
        [("group", EXACT, "a")],
        [("user", EXACT, None)],
        [("user", DEFAULT, "a")],
        [("user", SPECIFIED, "a")],
        [("user", 3, None)],
        [("user", EXACT, "a"), ("user", DEFAULT, None)],
        [("user", EXACT, "a"), ("ip", DEFAULT, None)],
    ]
    for each in filters:
        yield from broker.describe(each)
    broker.alter(*(entry(entity, *((key, None) for key in names)) for entity, names in quotas))
    broker.cluster.wait_for_metadata()
    yield from broker.describe([])


def produce_fields(client_id: str, acks: int = -1) -> Struct:
    """A request of version 9 that has REQUEST_BYTES with its header."""

    def fields(size: int) -> Struct:
        partitions = [{"index": 0, "records": wire.batch(["v" * size])}]
        topics = [{"name": TOPIC, "partitionData": partitions}]
        return {"acks": acks, "timeoutMs": 30_000, "topicData": topics}

    too_large = len(wire.encode_request("Produce", 9, fields(REQUEST_BYTES), client_id=client_id))
    return fields(2 * REQUEST_BYTES - too_large)


def produces(broker: Broker) -> Lines:
    broker.set({"client-id": None}, "producer_byte_rate", 10)
    with broker.connect("first") as connection:
        answer = connection.ask("Produce", 9, **produce_fields("first"))
        result = outcome(answer["responses"][0]["partitionResponses"][0])
        yield f"{result}, throttled for {answer['throttleTimeMs']} ms, muted: {is_muted(connection)}"
    with broker.connect("unanswered") as connection:
        connection.send("Produce", 9, **produce_fields("unanswered", acks=0))
        yield f"acks=0, muted: {is_muted(connection)}"
    broker.set({"client-id": None}, "producer_byte_rate", 83)
    with broker.connect("brief") as connection:
        began = time.monotonic()
        connection.send("Produce", 9, **produce_fields("brief"))
        connection.send("ApiVersions", 1)
        times = [connection.receive()["throttleTimeMs"] for _ in range(2)]
        yield f"two requests at once: {times}, the second has waited: {time.monotonic() - began > 1.1}"


def precedence(broker: Broker) -> Lines:
    """Adds one level after the other, from the weakest on. Clients that share a quota add to each other."""
    levels: list[Entity] = [
        {"client-id": None},
        {"client-id": "app"},
        {"user": None},
        {"user": None, "client-id": None},
        {"user": None, "client-id": "app"},
        {"user": USER},
        {"user": USER, "client-id": None},
        {"user": USER, "client-id": "app"},
    ]
    for rate, level in enumerate(levels, 1):
        broker.set(level, "producer_byte_rate", rate)
        for client_id in ("app", "other", ""):
            answer = broker.ask(client_id, "Produce", 9, **produce_fields(client_id))
            yield f"{level} {client_id!r}: {round(answer['throttleTimeMs'] / 1000, -1)} s"
    broker.alter(*(entry(level, ("producer_byte_rate", None)) for level in levels))
    broker.settle()
    yield f"removed: {broker.ask('app', 'Produce', 9, **produce_fields('app'))['throttleTimeMs']}"


def fetches(broker: Broker) -> Lines:
    def fetch(client_id: str, offset: int = 0, **fields: Any) -> Struct:
        partitions = [{"partition": 0, "fetchOffset": offset, "partitionMaxBytes": 1 << 20}]
        topics = [{"topic": TOPIC, "partitions": partitions}]
        return broker.ask(client_id, "Fetch", 12, **{"topics": topics, **fields})

    def shown(answer: Struct) -> str:
        records = [each["records"] for topic in answer["responses"] for each in topic["partitions"]]
        offsets = [[batch[0] for batch in wire.read_batches(each or b"")] for each in records]
        is_throttled, has_session = answer["throttleTimeMs"] > 0, answer["sessionId"] != 0
        return f"{outcome(answer)} throttled={is_throttled} session={has_session} offsets={offsets}"

    broker.set({"client-id": None}, "consumer_byte_rate", 10)
    answer = fetch("tiny", sessionEpoch=0)
    yield f"a batch above the quota: {shown(answer)} for {answer['throttleTimeMs']} ms"
    yield f"it was not counted: {shown(fetch('tiny', topics=[]))}"
    yield f"a follower: {shown(fetch('tiny', replicaId=7))}"
    broker.set({"client-id": None}, "consumer_byte_rate", 100)
    answer = fetch("session", sessionEpoch=0, maxBytes=1)
    yield f"within the quota: {shown(answer)}"
    session = answer["sessionId"]
    yield f"above it: {shown(fetch('session', 1, sessionId=session, sessionEpoch=1, maxBytes=1))}"
    # Without the cap, the whole partition would be read and the wait would be many windows long.
    yield f"a large fetch is capped: {fetch('large')['throttleTimeMs'] < 2000}"
    broker.set({"client-id": None}, "consumer_byte_rate", None)
    answer = fetch("session", sessionId=session, sessionEpoch=2, maxBytes=1, topics=[])
    yield f"the session goes on: {shown(answer)}"


def request_time(broker: Broker) -> Lines:
    """Sends each request without content. The throttle time is at most one sample of the window."""
    broker.set({"client-id": "busy"}, "request_percentage", 1e-9)
    wait_for("a throttle time", lambda: broker.ask("busy", "Metadata", 12)["throttleTimeMs"])
    requests = (
        "Produce 3, Produce 13, Fetch 4, Fetch 17, ListOffsets 1, ListOffsets 2, Metadata 2, Metadata 3, "
        "OffsetCommit 8, OffsetFetch 7, FindCoordinator 4, JoinGroup 9, Heartbeat 4, ListGroups 4, "
        "ApiVersions 2, ApiVersions 3, CreateTopics 7, DeleteTopics 6, InitProducerId 4, DescribeConfigs 4, "
        "OffsetForLeaderEpoch 4, AddOffsetsToTxn 3, IncrementalAlterConfigs 1, OffsetDelete 0, "
        "AlterClientQuotas 0, DescribeClientQuotas 0, ListPartitionReassignments 0, DescribeQuorum 1"
    )
    for name, version in map(str.split, requests.split(", ")):
        fields = {"acks": 1} if name == "Produce" else {}
        yield f"{name} {version}: {broker.ask('busy', name, int(version), **fields).get('throttleTimeMs')}"
    yield f"a follower: {broker.ask('busy', 'Fetch', 12, replicaId=7)['throttleTimeMs']}"
    answer = broker.ask("busy", "Fetch", 12, sessionId=5, sessionEpoch=5)
    yield f"an unknown session: {outcome(answer)} {answer['throttleTimeMs']}"
    yield f"another client: {broker.ask('idle', 'Metadata', 12)['throttleTimeMs']}"
    with broker.connect("busy") as connection:
        began = time.monotonic()
        for _ in range(2):
            connection.ask("Metadata", 2)
        yield f"a version without the field is muted too: {time.monotonic() - began > 0.9}"
    requests = (
        "DescribeCluster 1, AlterPartition 2, Fetch 13, FetchSnapshot 0, BrokerHeartbeat 0, "
        "AllocateProducerIds 0, AssignReplicasToDirs 0, AddRaftVoter 0, RemoveRaftVoter 0, UpdateRaftVoter 0"
    )
    for name, version in map(str.split, requests.split(", ")):
        with wire.Connection(broker.node.controller_address, "busy") as connection:
            yield f"controller, {name}: {connection.ask(name, int(version))['throttleTimeMs']}"
    broker.set({"client-id": "busy"}, "request_percentage", None)


def mutations(broker: Broker) -> Lines:
    """The bucket holds one partition, and each partition beyond it costs 1000 seconds."""

    def ask(client_id: str, name: str, version: int, **fields: Any) -> str:
        answer = broker.ask(client_id, name, version, **fields, timeoutMs=30_000)
        results = answer.get("topics") or answer.get("results") or answer["responses"]
        debt = round(answer["throttleTimeMs"] / 1e6)
        return f"{client_id}, {name} {version}: {sorted(map(outcome, results))} debt={debt}"

    def new(*names: str) -> list[Struct]:
        return [{"name": name, "numPartitions": 2, "replicationFactor": 1} for name in names]

    broker.set({"client-id": None}, "controller_mutation_rate", 0.001)
    yield ask("admin", "CreateTopics", 7, topics=new("a"))
    yield ask("admin", "CreateTopics", 6, topics=new("a", "b"))
    yield ask("admin", "CreateTopics", 7, topics=new("a"))
    yield ask("admin", "CreateTopics", 7, topics=new("b"), validateOnly=True)
    yield ask("admin", "CreateTopics", 5, topics=new("b"))
    grown = [{"name": "a", "count": 3, "assignments": None}]
    yield ask("admin", "CreatePartitions", 3, topics=grown, validateOnly=True)
    yield ask("admin", "CreatePartitions", 3, topics=grown)
    yield ask("admin", "CreatePartitions", 2, topics=grown)
    yield ask("admin", "DeleteTopics", 5, topicNames=["a", "unknown"])
    yield ask("admin", "DeleteTopics", 4, topicNames=["a"])
    yield ask("both", "CreateTopics", 7, topics=new("c", "d"))
    yield ask("trial", "CreateTopics", 7, topics=new("e", "f"), validateOnly=True)
    yield ask("trial", "CreateTopics", 7, topics=new("e"))
    for address in (broker.node.address, broker.node.controller_address):
        with wire.Connection(address, "admin") as connection:
            connection.ask("CreateTopics", 7, topics=new("g"))
            yield f"muted: {is_muted(connection)}"
    broker.set({"client-id": None}, "controller_mutation_rate", None)
    yield ask("admin", "CreateTopics", 7, topics=new("g"))


def connections(broker: Broker) -> Lines:
    def is_served() -> bool:
        frame = wire.encode_request("ApiVersions", 0, {})
        with socket.create_connection((broker.node.host, broker.node.port), 30, ("127.0.0.2", 0)) as link:
            try:
                link.sendall(len(frame).to_bytes(4, "big") + frame)
                return bool(link.recv(1))
            except ConnectionError:
                return False

    broker.set({"ip": "127.0.0.2"}, "connection_creation_rate", 1)
    yield f"served of 102: {sum(is_served() for _ in range(102))}"
    broker.set({"ip": "127.0.0.2"}, "connection_creation_rate", None)
    yield f"without the quota: {is_served()}"
    prefixes = ("", "listener.name.plaintext.", "listener.name.unknown.")
    keys = ("max.connections", "max.connection.creation.rate")
    for node, prefix, key, value in itertools.product(("1", ""), prefixes, keys, ("5", "0", "-1", "many")):
        configs = [{"name": prefix + key, "value": value}]
        resources = [{"resourceType": 4, "resourceName": node, "configs": configs}]
        answer = broker.node.ask("IncrementalAlterConfigs", 1, resources=resources, validateOnly=True)
        yield f"broker {node!r} {prefix}{key}={value}: {outcome(answer['responses'][0])}"


def main() -> None:
    sections = (
        alterations,
        descriptions,
        produces,
        precedence,
        fetches,
        request_time,
        mutations,
        connections,
    )
    with Cluster([Node(1, KIND, properties=dict(PROPERTIES))]) as cluster:
        cluster.create_topic(TOPIC)
        broker = Broker(cluster)
        for section in sections:
            compare(cluster, "quota-" + section.__name__.replace("_", "-"), section(broker))
