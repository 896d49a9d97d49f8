"""Authorization on the raw wire: each request with each permission missing in turn, and the rules of ACLs.

A permission reads `[Deny] Operation ResourceType [name,prefix*,... [host]]`. Each set of permissions gets a
user of its own, who logs in with PLAIN.
"""

import re
import uuid
from collections.abc import Sequence
from typing import Any

import wire
from cluster import Struct, wait_for
from permission_table import ANY_ACL, Case, share_groups, table
from secured import AUTHORIZER, SecuredNode, plain
from transcript import KIND, Lines, compare

OPERATIONS = (
    "Unknown Any All Read Write Create Delete Alter Describe ClusterAction DescribeConfigs AlterConfigs "
    "IdempotentWrite CreateTokens DescribeTokens"
).split()
RESOURCE_TYPES = "Unknown Any Topic Group Cluster TransactionalId DelegationToken User".split()
LISTENERS = {"broker": "USERS", "controller": "OPERATORS"}
USERS = [f"user{number}" for number in range(200)]
ERRORS = wire.error_names()
# Of these fields only the presence is compared, because their values differ from run to run.
VARYING = re.compile(r"producerId|sessionId|hmac|tokenId|(total|usable)Bytes|.*Timestamp(Ms)?|.*StartTimeMs")
PROPERTIES = {
    "group.streams.initial.rebalance.delay.ms": 0,
    **AUTHORIZER,
    "controller.listener.names": "CONTROLLER,OPERATORS",
    "delegation.token.secret.key": "of this test",
    "group.consumer.session.timeout.ms": 600_000,
    "group.consumer.max.session.timeout.ms": 600_000,
    "offsets.topic.num.partitions": 1,
    "share.coordinator.state.topic.min.isr": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "share.coordinator.state.topic.replication.factor": 1,
    "transaction.state.log.num.partitions": 1,
}


def acls(principal: str, permission: str) -> list[Struct]:
    operation, resource_type, *rest = permission.removeprefix("Deny ").split()
    names, host = [*rest, *["kafka-cluster", "*"][len(rest) :]]
    return [
        {
            "resourceType": RESOURCE_TYPES.index(resource_type),
            "resourceName": name.removesuffix("*") or "*",
            "resourcePatternType": 4 if name[1:].endswith("*") else 3,
            "principal": principal,
            "host": host,
            "operation": OPERATIONS.index(operation),
            "permissionType": 2 if permission.startswith("Deny ") else 3,
        }
        for name in names.split(",")
    ]


class AuthorizingNode(SecuredNode):
    def __init__(self) -> None:
        super().__init__(KIND, PROPERTIES)
        for listener in LISTENERS.values():
            self.listen(listener, "SASL_PLAINTEXT", plain(*USERS))
        self.topic_ids = {"absent": uuid.UUID(int=404)}
        self._users: dict[Sequence[str], str] = {}

    def change(self, api: str, version: int, /, **fields: Any) -> Struct:
        """Sends a request as a super user, and waits until the node acts on its records."""
        answer = self.node.ask(api, version, **fields)
        self.wait_for_metadata()
        return answer

    def user_with(self, *permissions: str) -> str:
        if permissions not in self._users:
            user = self._users[permissions] = USERS[len(self._users)]
            creations = [acl for each in permissions for acl in acls(f"User:{user}", each)]
            self.node.ask("CreateAcls", 3, creations=creations)
            self.wait_for_acls(user, len(creations))
        return self._users[permissions]

    def wait_for_acls(self, user: str, count: int) -> None:
        """Apache Kafka has one authorizer for each role of a node."""
        of_user = ANY_ACL | {"principalFilter": f"User:{user}"}

        def are_in_force() -> bool:
            answers = (ask("DescribeAcls", 3, **of_user) for ask in (self.node.ask, self.node.ask_controller))
            return all(sum(len(each["acls"]) for each in answer["resources"]) == count for answer in answers)

        wait_for(f"the ACLs of {user}", are_in_force)

    def client_with(self, *permissions: str, listener: str = "broker") -> wire.Connection:
        return self.connect(LISTENERS[listener], self.user_with(*permissions))

    def answer(self, connection: wire.Connection, api: str, version: int, /, **fields: Any) -> str:
        try:
            return self.shown(connection.ask(api, version, **fields))
        except ConnectionError:
            return "the connection is closed"

    def shown(self, value: Any, key: str = "") -> str:
        """Leaves out zeros and empty lists, and sorts lists, which Kafka often fills from hash maps."""
        if VARYING.fullmatch(key) and value not in (-1, "", b""):
            return "some"
        if key == "configs" and len(value or []) > 10:
            return "many"
        if key == "records" and value:
            return f"{len(wire.read_batches(value))} batches"
        if isinstance(value, dict):
            fields = (
                f"{name}={self.shown(each, name)}" for name, each in value.items() if each not in (0, [])
            )
            return "{" + " ".join(fields) + "}"
        if isinstance(value, list):
            return "[" + " ".join(sorted(map(self.shown, value))) + "]"
        if isinstance(value, uuid.UUID):
            names = {id: name for name, id in self.topic_ids.items()}
            return f"<{names.get(value, 'new' if value.int else 'none')}>"
        if key.lower().endswith("errorcode"):
            return str(ERRORS[value])
        # Kafka's message holds a dump of its request object.
        return re.sub(r"\buser\d+", "user", re.sub(r"Request .* needs", "Request ... needs", repr(value)))


def join(connection: wire.Connection, group: str, **subscription: Any) -> Struct:
    """Joins a group of the consumer protocol, and returns the first assignment that is not empty."""
    member = {"groupId": group, "memberId": "member", "rebalanceTimeoutMs": 600_000, "topicPartitions": []}
    epoch = 0

    def assignment() -> Struct | None:
        nonlocal epoch
        answer = connection.ask("ConsumerGroupHeartbeat", 1, memberEpoch=epoch, **member, **subscription)
        epoch = answer["memberEpoch"]
        return dict(answer["assignment"]) if (answer["assignment"] or {}).get("topicPartitions") else None

    return wait_for(f"an assignment in {group}", assignment)


def prepare(node: AuthorizingNode) -> None:
    """Creates the topics, groups and transactions that the table names."""

    def succeed(connection: wire.Connection, api: str, version: int, /, **fields: Any) -> Struct:
        def attempt() -> Struct | None:
            answer = connection.ask(api, version, **fields)
            return None if "errorcode" in node.shown(answer).lower() else dict(answer)

        return wait_for(f"{api} to succeed", attempt)

    # The internal topics are created although this client may create no topic.
    with node.client_with("Describe Group readers", "Describe TransactionalId payments") as client:
        succeed(client, "FindCoordinator", 3, key="readers")
        succeed(client, "FindCoordinator", 3, key="payments", keyType=1)
    for name in ("orders", "hidden", "old-1", "old-2", "old-3"):
        node.create_topic(name)
        node.topic_ids[name] = node.node.ask("Metadata", 12, topics=[{"name": name}])["topics"][0]["topicId"]
    with wire.Connection(node.node.address) as admin:
        offsets = [{"name": name, "partitions": [{"committedOffset": 7}]} for name in ("orders", "hidden")]
        for group in ("readers", "hidden"):
            succeed(admin, "OffsetCommit", 8, groupId=group, topics=offsets)
        join(admin, "members", subscribedTopicNames=["orders"])
        for name in ("hidden", "payments"):
            producer = succeed(admin, "InitProducerId", 4, transactionalId=name, transactionTimeoutMs=600_000)
        succeed(
            admin,
            "AddPartitionsToTxn",
            3,
            v3AndBelowTransactionalId="payments",
            v3AndBelowProducerId=producer["producerId"],
            v3AndBelowTopics=[{"name": name, "partitions": [0]} for name in ("orders", "hidden")],
        )


def answers_to(node: AuthorizingNode, case: Case) -> Lines:
    for listener in case.listeners:
        for version in case.versions:
            yield f"# {case.api} on a {listener}, version {version}"
            for grant in case.grants():
                with node.client_with(*grant, listener=listener) as client:
                    answer = node.answer(client, case.api, version, **case.fields)
                yield f"{' + '.join(grant) or 'nothing'}: {answer}"
    node.wait_for_metadata()


def share_requests(node: AuthorizingNode) -> Lines:
    starts: list[dict[str, object]] = [
        {"topicName": name, "partitions": [{}]} for name in ("orders", "hidden")
    ]

    def has_state() -> bool:
        answer = node.node.ask("AlterShareGroupOffsets", 0, groupId="queue", topics=starts)
        return "errorcode" not in node.shown(answer).lower()

    wait_for("the state of the share group", has_state)
    for case in share_groups(node.topic_ids):
        yield from answers_to(node, case)
    yield "# A session does not let a member acknowledge the records of a topic that it may not read"
    member = {"groupId": "queue", "memberId": "AAAAAAAAAAAAAAAAAAAAAw"}
    partitions = [{"acknowledgementBatches": [{"acknowledgeTypes": [1]}]}]
    topics = [{"topicId": node.topic_ids["hidden"], "partitions": partitions}]
    with node.client_with("Read Group queue") as client:
        client.ask("ShareFetch", 2, **member)
        yield node.answer(client, "ShareAcknowledge", 2, shareSessionEpoch=1, topics=topics, **member)
        yield node.answer(client, "ShareFetch", 2, shareSessionEpoch=2, topics=topics, **member)


def requests(node: AuthorizingNode) -> Lines:
    for case in table(node.topic_ids):
        yield from answers_to(node, case)
    yield from share_requests(node)
    yield "# The topics that exist in the end"
    for name in ("first-use", "second-use"):
        node.wait_for_partitions(name, "to be created on first use", bool)
    yield node.shown([topic["name"] for topic in node.node.ask("Metadata", 12, topics=None)["topics"]])


def rules(node: AuthorizingNode) -> Lines:
    yield "# What a client may do with the topic orders, and whether it may write to any topic"
    hosts = "127.0.0.1 127.0.0.2 localhost 127.0.0.01 127.9.9.9/8 127.0.0.001/32 127.0.0.2/31 0.0.0.0/0 ::/0"
    for grant in [
        *([f"{operation} Topic orders"] for operation in OPERATIONS[2:12]),
        *(["All Topic *", f"Deny {operation} Topic orders"] for operation in OPERATIONS[2:12]),
        *([f"Write Topic {name}"] for name in ("*", "**", "o*", "orders*", "orders-*", "order", "Orders")),
        *(["Write Topic orders", f"Deny Write Topic {name}"] for name in ("*", "o*", "orders", "orders-*")),
        *(["Write Topic ord*", f"Deny All Topic {name}"] for name in ("o*", "ord*", "ord", "orde*")),
        *([f"Write Topic orders {host}"] for host in hosts.split()),
        ["All Topic *", "Deny Write Topic * 127.0.0.0/24"],
        ["All Group *"],
    ]:
        with node.client_with(*grant) as client:
            topic = client.ask("DescribeTopicPartitions", 0, topics=[{"name": "orders"}])["topics"][0]
            producer = client.ask("InitProducerId", 4, transactionalId=None)
        bits = topic["topicAuthorizedOperations"]
        allowed = [name for bit, name in enumerate(OPERATIONS) if bits >> bit & 1]
        yield f"{' + '.join(grant)}: {' '.join(allowed) or 'nothing'}; {ERRORS[producer['errorCode']]}"

    yield "# A pattern matches only the topics that the member may describe"
    with node.client_with("Read Group pattern", "Describe Topic orders") as client:
        yield node.shown(join(client, "pattern", subscribedTopicRegex="orders|hidden"))

    yield "# A fetch session loses a topic with the permission"
    permission = "Read Topic orders,revoked"
    with node.client_with(permission) as client:
        topics = [{"topic": "orders", "partitions": [{"partitionMaxBytes": 1000}]}]
        session = client.ask("Fetch", 12, sessionEpoch=0, topics=topics)["sessionId"]
        yield node.answer(client, "Fetch", 12, sessionId=session, sessionEpoch=1)
        user = node.user_with(permission)
        node.change("DeleteAcls", 3, filters=[ANY_ACL | {"principalFilter": f"User:{user}"}])
        node.wait_for_acls(user, 0)
        yield node.answer(client, "Fetch", 12, sessionId=session, sessionEpoch=2)


def administration(node: AuthorizingNode) -> Lines:
    def ask(api: str, /, **fields: Any) -> str:
        with wire.Connection(node.node.address) as admin:
            return node.answer(admin, api, 3, **fields)

    (valid,) = acls("User:other", "Read Topic orders")
    ranges = (
        "10.0.0.0/33 10.0.0.256/8 10.0.0/8 10.0.0.0/ 10.0.0.0/008 ::/129 ::/-1 ::/x :::/8 ::ffff:1.2.3.4/120"
    )
    enums = ("resourceType", "resourcePatternType", "operation", "permissionType")
    changes: list[Struct] = [
        {},
        *({field: code} for field in enums for code in (0, 1, 99)),
        *({"host": host} for host in ["", "2001:db8::/32", "[::1]/+128", *ranges.split()]),
        {"resourcePatternType": 2},
        {"resourceType": 4},
        {"resourceName": ""},
        {"principal": "other"},
        {"operation": 15},
    ]
    for change in changes:
        yield f"CreateAcls {change}: {ask('CreateAcls', creations=[valid, valid | change])}"

    permissions = ("Read Topic orders,ord*,*,other", "Deny All Topic orders* 10.0.0.0/8", "Read Group orders")
    mine = ANY_ACL | {"principalFilter": f"User:{node.user_with(*permissions)}"}
    enums = ("resourceTypeFilter", "patternTypeFilter", "operation", "permissionType")
    changes = [
        *({field: code} for field in enums for code in (0, 99)),
        *({"hostFilter": host} for host in ("10.0.0.1", "10.0.0.0/8")),
        *({"resourceNameFilter": "orders", "patternTypeFilter": code} for code in (4, 3, 1, 2)),
        *({field: code} for field in enums for code in (2, 3)),
        {"principalFilter": "User:other"},
    ]
    for change in changes:
        yield f"DescribeAcls {change}: {ask('DescribeAcls', **(mine | change))}"
    for change in changes:
        yield f"DeleteAcls {change} twice: {ask('DeleteAcls', filters=[mine | change] * 2)}"

    many = [valid | {"resourceName": str(number)} for number in range(10_001)]
    for creations in (many, many[1:], many):
        results = node.change("CreateAcls", 3, creations=creations)["results"]
        yield f"CreateAcls of {len(creations)}: {' '.join(sorted(set(map(node.shown, results))))}"
    yield f"DeleteAcls of all: {ask('DeleteAcls', filters=[ANY_ACL])}"


def main() -> None:
    node = AuthorizingNode()
    with node:
        prepare(node)
        compare(node, "permissions", requests(node))
        compare(node, "acl-rules", rules(node))
        compare(node, "acl-requests", administration(node))
