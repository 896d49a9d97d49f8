"""One round of each kind of churn. It makes something, and returns only when it has seen that go again."""

import contextlib
import functools
import hashlib
import struct
import uuid
from collections.abc import Callable, Mapping
from typing import Any

import tiering
import wire
from cluster import Node, Struct
from secured import DEFAULT_SCRAM, password_of
from soak_cluster import (
    EXPIRY_SECONDS,
    GROUP_KEY,
    IDLE_SECONDS,
    LASTING_TOPIC,
    OFFSETS_SECONDS,
    PATIENCE_SECONDS,
    SESSION_SECONDS,
    TIERED_SECONDS,
    TRANSACTION_KEY,
    Client,
    Partition,
    quota,
    until,
)

UNKNOWN_MEMBER_ID, GROUP_ID_NOT_FOUND, MEMBER_ID_REQUIRED = 25, 69, 79
ACCEPT = 1
SCRAM_SHA_256, SCRAM_ITERATIONS = 1, 4096
TIMEOUT_MS = SESSION_SECONDS * 1000

Round = Callable[[Client], None]
# It joins the client's group at its coordinator and consumes the partition. Its result leaves the group.
Join = Callable[[Client, Node, Partition], Callable[[], object]]


def offsets(partition: Partition) -> list[Struct]:
    committed = {"partitionIndex": partition.index, "committedOffset": 1}
    return [{"name": partition.topic, "partitions": [committed]}]


def commit(client: Client, coordinator: Node, partition: Partition, member_id: str, epoch: int) -> None:
    member: Struct = {"groupId": client.name, "memberId": member_id, "generationIdOrMemberEpoch": epoch}
    client.ask(coordinator, "OffsetCommit", 9, topics=offsets(partition), **member)


def join_classic(client: Client, coordinator: Node, partition: Partition) -> Callable[[], object]:
    def ask(api: str, version: int, **fields: Any) -> Struct:
        return client.ask(coordinator, api, version, groupId=client.name, **fields)

    subscription = struct.pack(">hih", 0, 1, len(partition.topic)) + partition.topic.encode() + b"\xff" * 4
    terms = {
        "sessionTimeoutMs": TIMEOUT_MS,
        "rebalanceTimeoutMs": TIMEOUT_MS,
        "protocolType": "consumer",
        "protocols": [{"name": "range", "metadata": subscription}],
    }

    def join() -> Struct | None:
        """As in Kafka, the group is empty between the two requests, so it may expire there."""
        offered = ask("JoinGroup", 9, also=[MEMBER_ID_REQUIRED], **terms)["memberId"]
        answer = ask("JoinGroup", 9, also=[UNKNOWN_MEMBER_ID], memberId=offered, **terms)
        return None if answer["errorCode"] else answer

    joined = until("the member to join", join)
    member_id, generation = joined["memberId"], joined["generationId"]
    nothing = [{"memberId": member_id, "assignment": struct.pack(">hii", 0, 0, -1)}]
    ask("SyncGroup", 4, memberId=member_id, generationId=generation, assignments=nothing)
    commit(client, coordinator, partition, member_id, generation)
    return lambda: ask("LeaveGroup", 5, members=[{"memberId": member_id}])


def heartbeats(client: Client, coordinator: Node, api: str) -> Callable[..., Struct]:
    return functools.partial(client.ask, coordinator, api, 1, groupId=client.name, memberId=client.member_id)


def join_consumer(client: Client, coordinator: Node, partition: Partition) -> Callable[[], object]:
    beat = heartbeats(client, coordinator, "ConsumerGroupHeartbeat")
    joined = beat(rebalanceTimeoutMs=TIMEOUT_MS, subscribedTopicNames=[partition.topic], topicPartitions=[])
    commit(client, coordinator, partition, client.member_id, joined["memberEpoch"])
    return lambda: beat(memberEpoch=-1)


def join_streams(client: Client, coordinator: Node, partition: Partition) -> Callable[[], object]:
    beat = heartbeats(client, coordinator, "StreamsGroupHeartbeat")
    topology = {"subtopologies": [{"subtopologyId": "0", "sourceTopics": [partition.topic]}]}
    tasks: Struct = {"activeTasks": [], "standbyTasks": [], "warmupTasks": []}
    joined = beat(rebalanceTimeoutMs=TIMEOUT_MS, processId=client.member_id, topology=topology, **tasks)
    commit(client, coordinator, partition, client.member_id, joined["memberEpoch"])
    return lambda: beat(memberEpoch=-1)


def join_share(client: Client, coordinator: Node, partition: Partition) -> Callable[[], object]:
    beat = heartbeats(client, coordinator, "ShareGroupHeartbeat")
    member_epoch, session_epoch = 0, -1

    def is_assigned() -> bool:
        nonlocal member_epoch
        answer = beat(memberEpoch=member_epoch, subscribedTopicNames=[partition.topic])
        member_epoch = answer["memberEpoch"]
        return bool(answer["assignment"] and answer["assignment"]["topicPartitions"])

    def in_session(api: str, acknowledged: list[Struct], **fields: Any) -> Struct:
        """An error of the partition uses up the epoch too, so the same request cannot be repeated."""
        nonlocal session_epoch
        session_epoch += 1
        wanted = {"partitionIndex": partition.index, "acknowledgementBatches": acknowledged}
        fields |= {"groupId": client.name, "memberId": client.member_id, "shareSessionEpoch": session_epoch}
        topics = [{"topicId": partition.topic_id, "partitions": [wanted]}]
        answer = client.connection(partition.leader).ask(api, 2, topics=topics, **fields)
        assert answer["errorCode"] == 0, answer
        return dict(answer["responses"][0]["partitions"][0]) if answer["responses"] else {}

    def acquire() -> Struct | None:
        # The group begins at the end of the log, wherever that is at its first fetch.
        client.produce(partition)
        answer = in_session("ShareFetch", [], maxWaitMs=200, minBytes=1, maxRecords=10, batchSize=10)
        return dict(answer["acquiredRecords"][0]) if answer.get("acquiredRecords") else None

    until("an assignment", is_assigned)
    offset = until("a record", acquire)["firstOffset"]
    accepted = {"firstOffset": offset, "lastOffset": offset, "acknowledgeTypes": [ACCEPT]}
    answer = in_session("ShareAcknowledge", [accepted])
    assert answer["errorCode"] == 0, answer
    return lambda: beat(memberEpoch=-1)


def wait_until_group_is_gone(client: Client, coordinator: Node) -> None:
    def is_gone() -> bool:
        groups = client.ask(coordinator, "ListGroups", 5)["groups"]
        return all(each["groupId"] != client.name for each in groups)

    until("the group to expire", is_gone)


def group(join: Join, client: Client) -> None:
    coordinator = client.coordinator(GROUP_KEY)
    leave = join(client, coordinator, client.locate(LASTING_TOPIC))
    if client.is_tidy:
        leave()
    elif join is join_share:
        # As in Kafka, the members of a share group expire, but the group does not.
        client.stay_away(SESSION_SECONDS)
    else:
        client.stay_away(SESSION_SECONDS + OFFSETS_SECONDS)
        wait_until_group_is_gone(client, coordinator)
        return
    client.ask(coordinator, "DeleteGroups", 2, groupsNames=[client.name])


def create_topic(client: Client, configs: Mapping[str, object]) -> Partition:
    settings = [{"name": key, "value": str(value)} for key, value in configs.items()]
    wanted = {"name": client.name, "numPartitions": 1, "replicationFactor": 3, "configs": settings}
    client.ask(client.home, "CreateTopics", 7, topics=[wanted])
    return client.locate(client.name)


def delete_topic(client: Client) -> None:
    client.ask(client.home, "DeleteTopics", 6, topics=[{"name": client.name}], timeoutMs=30_000)


def read_first_record(client: Client, partition: Partition) -> None:
    """It opens a fetch session, which it abandons."""
    topics = [{"topic": partition.topic, "partitions": [{"partitionMaxBytes": 1 << 20}]}]
    request: Struct = {"maxWaitMs": 500, "minBytes": 1, "sessionEpoch": 0, "topics": topics}

    def fetch() -> object:
        answer = client.ask(partition.leader, "Fetch", 12, **request)
        return answer["responses"][0]["partitions"][0]["records"]

    until("the first record", fetch)


def topic(client: Client) -> None:
    """The topic is deleted while a group, of each kind in turn, still has offsets in it."""
    partition = create_topic(client, {"max.message.bytes": 100_000 + client.number})
    client.produce(partition)
    read_first_record(client, partition)
    coordinator = client.coordinator(GROUP_KEY)
    join = (join_classic, join_consumer, join_share, join_streams)[client.number % 4]
    join(client, coordinator, partition)()
    client.wait_for_series("kafka_server_brokertopicmetrics_")
    delete_topic(client)
    client.ask(coordinator, "DeleteGroups", 2, also=[GROUP_ID_NOT_FOUND], groupsNames=[client.name])


def tiered_topic(client: Client) -> None:
    """A tidy client deletes the topic with its remote segments. Those of the others expire first."""
    partition = create_topic(client, {**tiering.TIERED, "retention.ms": TIERED_SECONDS * 1000})
    # No two of these fit into one segment.
    for _ in range(3):
        client.produce(partition, 2500)

    def offset(timestamp: int) -> int:
        return int(tiering.list_offset(partition.leader, partition.topic, timestamp)["offset"])

    def has_objects() -> bool:
        # The folder of a topic's objects is named after the topic and its id.
        return any(client.cluster.bucket.glob(f"{client.name}-*"))

    until("the first objects", has_objects)
    until("two segments to leave the disk", lambda: offset(tiering.EARLIEST_LOCAL) >= 2)
    read_first_record(client, partition)
    if not client.is_tidy:
        client.stay_away(TIERED_SECONDS)
        until("the remote segments to expire", lambda: offset(tiering.EARLIEST) >= 2)
    delete_topic(client)
    until("the objects to be deleted", lambda: not has_objects())


def producer(client: Client) -> None:
    partition = client.locate(LASTING_TOPIC)
    producer_id = client.ask(client.home, "InitProducerId", 4, transactionalId=None)["producerId"]
    client.produce(partition, producer_id=producer_id, producer_epoch=0, sequence=0)
    client.wait_for_series("kafka_server_quota_")
    client.stay_away(EXPIRY_SECONDS)

    def is_gone() -> bool:
        topics = [{"name": partition.topic, "partitionIndexes": [partition.index]}]
        answer = client.ask(partition.leader, "DescribeProducers", 0, topics=topics)
        active = answer["topics"][0]["partitions"][0]["activeProducers"]
        return all(each["producerId"] != producer_id for each in active)

    until("the producer id to expire", is_gone)


def transaction(client: Client) -> None:
    """Of four transactions, one commits, one aborts and two time out. Each has a record and an offset."""
    coordinator, group_coordinator = client.coordinator(TRANSACTION_KEY), client.coordinator(GROUP_KEY)
    partition, name = client.locate(LASTING_TOPIC), client.name
    owner: Struct = {"transactionalId": name}
    begun = client.ask(coordinator, "InitProducerId", 5, transactionTimeoutMs=TIMEOUT_MS, **owner)
    producer_id, epoch = begun["producerId"], begun["producerEpoch"]
    owner |= {"producerId": producer_id, "producerEpoch": epoch}
    client.produce(partition, producer_id=producer_id, producer_epoch=epoch, sequence=0, transactional=True)
    client.ask(group_coordinator, "TxnOffsetCommit", 5, groupId=name, topics=offsets(partition), **owner)
    if client.is_tidy:
        client.ask(coordinator, "EndTxn", 5, committed=client.number % 4 == 0, **owner)
    client.stay_away(OFFSETS_SECONDS)

    def is_gone() -> bool:
        answer = client.ask(coordinator, "ListTransactions", 0, producerIdFilters=[producer_id])
        return not answer["transactionStates"]

    until("the transactional id to expire", is_gone)
    wait_until_group_is_gone(client, group_coordinator)


def wait_until_closed(connection: wire.Connection) -> None:
    connection.socket.settimeout(IDLE_SECONDS + PATIENCE_SECONDS)
    with contextlib.suppress(ConnectionError):
        while connection.socket.recv(1024):
            pass


def login(client: Client) -> None:
    """A new user with a quota logs in over TLS. Another connection fails to, and a third says nothing."""
    name, node, salt = client.name, client.home, uuid.uuid4().bytes
    user = {"name": name, "mechanism": SCRAM_SHA_256}
    salted = hashlib.pbkdf2_hmac("sha256", password_of(name).encode(), salt, SCRAM_ITERATIONS)
    credential = {**user, "iterations": SCRAM_ITERATIONS, "salt": salt, "saltedPassword": salted}
    # The quota comes first, so that a node that knows the user knows it too.
    client.ask(node, "AlterClientQuotas", 1, entries=[quota("user", name, "request_percentage")])
    client.ask(node, "AlterUserScramCredentials", 0, upsertions=[credential])
    address = f"{node.host}:{node.other_ports['USERS']}"

    def connect(password: str) -> wire.Connection:
        return wire.Connection(address, name, tls=client.cluster.tls, login=(DEFAULT_SCRAM, name, password))

    logged_in = until("the login", lambda: connect(password_of(name)))
    with logged_in, wire.Connection(address) as silent:
        logged_in.ask("Metadata", 12, topics=[])
        with contextlib.suppress(PermissionError, ConnectionError), connect("wrong"):
            raise AssertionError("a wrong password was accepted")
        client.wait_for_series("kafka_server_quota_")
        client.ask(node, "AlterUserScramCredentials", 0, deletions=[user])
        client.ask(node, "AlterClientQuotas", 1, entries=[quota("user", name, "request_percentage", True)])
        if not client.is_tidy:
            client.close()
            wait_until_closed(logged_in)
            wait_until_closed(silent)


def gauge(name: str) -> bytes:
    """OpenTelemetry's MetricsData with one gauge, whose value is 0."""

    def field(number: int, content: bytes) -> bytes:
        return bytes([number << 3 | 2, len(content)]) + content

    metric = field(1, name.encode()) + field(5, field(1, b"\x21" + bytes(8)))
    return field(1, field(2, field(2, metric)))


def pushed_metrics(client: Client) -> None:
    node = client.home
    client.ask(node, "ApiVersions", 4, clientSoftwareName=client.name, clientSoftwareVersion="1")
    push: Struct = {"clientInstanceId": uuid.uuid4()}
    push["subscriptionId"] = client.ask(node, "GetTelemetrySubscriptions", 0, **push)["subscriptionId"]
    client.ask(node, "PushTelemetry", 0, metrics=gauge(client.name), **push)
    client.wait_for_series("kafka_client_")
    client.wait_for_series("kafka_server_socket_server_metrics_connections")
    if client.is_tidy:
        client.ask(node, "PushTelemetry", 0, metrics=gauge(client.name), terminating=True, **push)
    else:
        wait_until_closed(client.connection(node))


# Each kind, with the seconds from the start of one round to that of the next.
KINDS: Mapping[str, tuple[float, Round]] = {
    "topics": (3, topic),
    "tiered-topics": (6, tiered_topic),
    "classic-groups": (2, functools.partial(group, join_classic)),
    "consumer-groups": (2, functools.partial(group, join_consumer)),
    "share-groups": (2, functools.partial(group, join_share)),
    "streams-groups": (2, functools.partial(group, join_streams)),
    "producer-ids": (1, producer),
    "transactions": (2, transaction),
    "logins": (2, login),
    "pushed-metrics": (2, pushed_metrics),
}
