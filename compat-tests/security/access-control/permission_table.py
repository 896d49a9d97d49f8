"""Every request with the permissions that it needs. permissions.py sends them.

Most requests name three topics: `orders` and `absent`, which the permissions cover, and `hidden`, which they
do not. `absent` does not exist. A request that could harm the node names an unknown node or producer.
"""

import dataclasses
import uuid
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import wire
from cluster import METADATA_TOPIC, Struct

BROKER, CONTROLLER = ("broker",), ("controller",)
BOTH = BROKER + CONTROLLER
TOPICS = ("orders", "hidden", "absent")
ANY_ACL = {
    "resourceTypeFilter": 1,
    "resourceNameFilter": None,
    "patternTypeFilter": 1,
    "principalFilter": None,
    "hostFilter": None,
    "operation": 1,
    "permissionType": 1,
}

CLUSTER_ACTION = "ClusterAction Cluster"
ALTER_CLUSTER = "Alter Cluster"
DESCRIBE_CLUSTER = "Describe Cluster"
READ_TOPICS = "Read Topic orders,absent"
WRITE_TOPICS = "Write Topic orders,absent"
DESCRIBE_TOPICS = "Describe Topic orders,absent"
READ_GROUP = "Read Group readers"
DESCRIBE_GROUPS = "Describe Group readers,members,absent"
WRITE_TRANSACTION = "Write TransactionalId payments"
DESCRIBE_TRANSACTIONS = "Describe TransactionalId payments,absent"

TopicIds = Mapping[str, uuid.UUID]


@dataclasses.dataclass
class Case:
    api: str
    versions: Sequence[int]
    listeners: Sequence[str]
    needs: Sequence[str]
    fields: Struct

    def grants(self) -> list[tuple[str, ...]]:
        """No permission, all but one in turn, and all."""
        all_but_one = [tuple(each for each in self.needs if each != missing) for missing in self.needs]
        return list(dict.fromkeys([(), *all_but_one, tuple(self.needs)]))


def case(api: str, versions: Sequence[int], listeners: Sequence[str], /, *needs: str, **fields: Any) -> Case:
    return Case(api, versions, listeners, needs, fields)


def named(key: str = "name", /, **fields: Any) -> list[Struct]:
    return [{key: name, **fields} for name in TOPICS]


def with_ids(ids: TopicIds, key: str = "name", /, **fields: Any) -> list[Struct]:
    return [{key: name, "topicId": ids[name], **fields} for name in TOPICS]


def records(ids: TopicIds) -> Iterator[Case]:
    data = with_ids(ids, partitionData=[{"index": index, "records": wire.batch(["a"])} for index in (0, 9)])
    yield case("Produce", (3, 13), BROKER, WRITE_TOPICS, acks=1, topicData=data)
    yield case("Produce", (13,), BROKER, acks=0, topicData=data)
    data = named(partitionData=[{"records": wire.batch(["a"], 999_999, 0, 0, transactional=True)}])
    produce = {"acks": -1, "timeoutMs": 30_000, "transactionalId": "payments", "topicData": data}
    yield case("Produce", (11,), BROKER, WRITE_TRANSACTION, WRITE_TOPICS, **produce)
    topics = with_ids(ids, "topic", partitions=[{"partitionMaxBytes": 1000}])
    yield case("Fetch", (4, 18), BROKER, READ_TOPICS, topics=topics)
    yield case("Fetch", (12,), BROKER, READ_TOPICS, CLUSTER_ACTION, replicaId=-2, topics=topics)
    follower = {"replicaId": 99, "replicaState": {"replicaId": 99}, "topics": topics}
    yield case("Fetch", (4, 18), BROKER, READ_TOPICS, CLUSTER_ACTION, **follower)
    topics = named(partitions=[{"timestamp": -1}])
    yield case("ListOffsets", (1, 11), BROKER, DESCRIBE_TOPICS, replicaId=-1, topics=topics)
    topics = named("topic", partitions=[{}])
    yield case("OffsetForLeaderEpoch", (4,), BROKER, DESCRIBE_TOPICS, CLUSTER_ACTION, topics=topics)
    yield case("DeleteRecords", (2,), BROKER, "Delete Topic orders,absent", topics=named(partitions=[{}]))
    topics = [*named(partitionIndexes=[0]), {"name": "in valid", "partitionIndexes": [0]}]
    yield case("DescribeProducers", (0,), BROKER, READ_TOPICS, topics=topics)


def metadata(ids: TopicIds) -> Iterator[Case]:
    asked = {"includeClusterAuthorizedOperations": True, "includeTopicAuthorizedOperations": True}
    asked["allowAutoTopicCreation"] = False
    topics = [*named(), {"name": "__consumer_offsets"}, {"name": "in valid"}]
    yield case(
        "Metadata", (10,), BROKER, READ_TOPICS, DESCRIBE_CLUSTER, "Create Cluster", topics=topics, **asked
    )
    yield case("Metadata", (13,), BROKER, WRITE_TOPICS, topics=with_ids(ids), **asked)
    yield case("Metadata", (13,), BROKER, "All Topic orders", topics=None, **asked)
    yield case("Metadata", (0,), BROKER, DESCRIBE_TOPICS, topics=[])
    yield case("Metadata", (1,), BROKER, DESCRIBE_TOPICS, topics=named())
    asked["allowAutoTopicCreation"] = True
    for name, create in (("first-use", "Create Topic first-use"), ("second-use", "Create Cluster")):
        yield case(
            "Metadata", (13,), BROKER, f"Describe Topic {name}", create, topics=[{"name": name}], **asked
        )
    yield case("Metadata", (13,), BROKER, "Describe Topic __*", topics=[{"name": "__share_group_state"}])
    yield case("DescribeTopicPartitions", (0,), BROKER, READ_TOPICS, topics=topics)
    yield case("DescribeTopicPartitions", (0,), BROKER, "Describe Topic hidden", responsePartitionLimit=1)
    for kind, listener in enumerate((BROKER, CONTROLLER), 1):
        for needs in ((DESCRIBE_CLUSTER, "Create Cluster"), (ALTER_CLUSTER,)):
            fields = {"endpointType": kind, "includeClusterAuthorizedOperations": True}
            yield case("DescribeCluster", (2,), listener, *needs, **fields)


def groups(ids: TopicIds) -> Iterator[Case]:
    group = {"groupId": "readers"}
    names = ["readers", "members", "hidden", "absent"]
    keys = {"key": "readers", "coordinatorKeys": names}
    yield case("FindCoordinator", (0, 3, 6), BROKER, DESCRIBE_GROUPS, **keys)
    yield case("FindCoordinator", (5, 6), BROKER, CLUSTER_ACTION, keyType=2, coordinatorKeys=["invalid"])
    topics = with_ids(ids, partitions=[{"committedOffset": 1}, {"partitionIndex": 9}])
    yield case("OffsetCommit", (2, 10), BROKER, READ_GROUP, READ_TOPICS, topics=topics, **group)
    needs = (DESCRIBE_GROUPS, DESCRIBE_TOPICS)
    yield case("OffsetFetch", (1, 7), BROKER, *needs, topics=named(partitionIndexes=[0]), **group)
    for wanted in (None, with_ids(ids, partitionIndexes=[0])):
        both = [{"groupId": name, "topics": wanted} for name in ("readers", "hidden")]
        yield case("OffsetFetch", (8, 10), BROKER, *needs, groups=both)
    member = {"memberId": "unknown", **group}
    yield case("JoinGroup", (0, 9), BROKER, READ_GROUP, **member)
    yield case("SyncGroup", (0, 5), BROKER, READ_GROUP, **member)
    yield case("Heartbeat", (4,), BROKER, READ_GROUP, **member)
    yield case("LeaveGroup", (0, 5), BROKER, READ_GROUP, members=[{"memberId": "unknown"}], **member)
    asked = {"includeAuthorizedOperations": True}
    yield case("DescribeGroups", (0, 6), BROKER, DESCRIBE_GROUPS, READ_GROUP, groups=names, **asked)
    yield case("ConsumerGroupDescribe", (1,), BROKER, *needs, groupIds=names, **asked)
    yield case("ListGroups", (0, 5), BROKER, READ_GROUP, DESCRIBE_CLUSTER)
    for subscribed in (["orders", "absent"], ["orders", "hidden"]):
        beat = {"memberEpoch": 5, "subscribedTopicNames": subscribed, **member}
        yield case("ConsumerGroupHeartbeat", (1,), BROKER, READ_GROUP, DESCRIBE_TOPICS, **beat)
    delete = "Delete Group readers,absent"
    yield case("OffsetDelete", (0,), BROKER, delete, READ_TOPICS, topics=named(partitions=[{}]), **group)
    yield case("DeleteGroups", (0, 3), BROKER, delete, groupsNames=[*names, "hidden"])


def streams_groups() -> Iterator[Case]:
    member = {"groupId": "pipeline", "memberId": "a"}
    read_group = "Read Group pipeline"
    joining: Struct = {
        "rebalanceTimeoutMs": 600_000,
        "activeTasks": [],
        "standbyTasks": [],
        "warmupTasks": [],
    }
    for sources in (["orders", "hidden"], ["orders", "absent"]):
        topology = {"subtopologies": [{"subtopologyId": "0", "sourceTopics": sources}]}
        beat = {"topology": topology, **joining, **member}
        yield case("StreamsGroupHeartbeat", (1,), BROKER, read_group, DESCRIBE_TOPICS, **beat)
    asked = {"groupIds": ["pipeline", "hidden"], "includeAuthorizedOperations": True}
    yield case("StreamsGroupDescribe", (1,), BROKER, "Describe Group pipeline", DESCRIBE_TOPICS, **asked)
    yield case("StreamsGroupTopologyDescriptionUpdate", (0,), BROKER, read_group, **member)


def share_groups(ids: TopicIds) -> Iterator[Case]:
    """These need the group `queue`, with stored state for `orders` and `hidden`."""
    group = {"groupId": "queue"}
    member = {"memberId": "AAAAAAAAAAAAAAAAAAAAAg", **group}
    read_group, describe_group = "Read Group queue", "Describe Group queue"
    for subscribed in (["orders", "absent"], ["orders", "hidden"]):
        beat = {"memberEpoch": 5, "subscribedTopicNames": subscribed, **member}
        yield case("ShareGroupHeartbeat", (1,), BROKER, read_group, DESCRIBE_TOPICS, **beat)
    asked = {"groupIds": ["queue", "hidden"], "includeAuthorizedOperations": True}
    yield case("ShareGroupDescribe", (1,), BROKER, describe_group, **asked)
    for wanted in (None, named("topicName", partitions=[0])):
        both = [{"groupId": name, "topics": wanted} for name in ("queue", "hidden")]
        yield case("DescribeShareGroupOffsets", (1,), BROKER, describe_group, DESCRIBE_TOPICS, groups=both)
    topics = named("topicName", partitions=[{}])
    yield case("AlterShareGroupOffsets", (0,), BROKER, read_group, READ_TOPICS, topics=topics, **group)
    yield case("ShareAcknowledge", (2,), BROKER, read_group, shareSessionEpoch=1, **member)
    limits = {"maxWaitMs": 30_000, "minBytes": 1, "maxRecords": 1, "batchSize": 1}
    # With an authorizer, Apache Kafka fails the whole fetch at an unknown topic id.
    topics = [{"topicId": ids[name], "partitions": [{}]} for name in ("orders", "hidden")]
    yield case("ShareFetch", (2,), BROKER, read_group, READ_TOPICS, topics=topics, **limits, **member)
    needs = ("Delete Group queue", READ_TOPICS)
    yield case("DeleteShareGroupOffsets", (0,), BROKER, *needs, topics=named("topicName"), **group)
    topics = [{"topicId": ids["absent"], "partitions": [{}]}]
    for api, version in {
        "InitializeShareGroupState": 0,
        "ReadShareGroupState": 0,
        "WriteShareGroupState": 1,
        "DeleteShareGroupState": 0,
        "ReadShareGroupStateSummary": 1,
    }.items():
        yield case(api, (version,), BROKER, CLUSTER_ACTION, topics=topics, **group)


def client_metrics() -> Iterator[Case]:
    yield case("GetTelemetrySubscriptions", (0,), BROKER, clientInstanceId=uuid.UUID(int=7))
    yield case("PushTelemetry", (0,), BROKER)


def transactions(ids: TopicIds) -> Iterator[Case]:
    names = ["payments", "hidden", "absent"]
    keys = {"keyType": 1, "key": "payments", "coordinatorKeys": names}
    yield case("FindCoordinator", (1, 6), BROKER, DESCRIBE_TRANSACTIONS, **keys)
    yield case(
        "InitProducerId", (0, 5), BROKER, "IdempotentWrite Cluster", WRITE_TOPICS, transactionalId=None
    )
    yield case("InitProducerId", (5,), BROKER, WRITE_TRANSACTION, transactionalId="payments", producerId=5)
    producer = {"transactionalId": "payments", "producerId": 999_999}
    topics = named(partitions=[0])
    old = {"v3AndBelowTransactionalId": "payments", "v3AndBelowTopics": topics}
    yield case("AddPartitionsToTxn", (3,), BROKER, WRITE_TRANSACTION, WRITE_TOPICS, **old)
    yield case(
        "AddPartitionsToTxn", (5,), BROKER, CLUSTER_ACTION, transactions=[{"topics": topics, **producer}]
    )
    yield case("AddOffsetsToTxn", (4,), BROKER, WRITE_TRANSACTION, READ_GROUP, groupId="readers", **producer)
    commit = {"groupId": "readers", "topics": with_ids(ids, partitions=[{}]), **producer}
    yield case("TxnOffsetCommit", (0, 6), BROKER, WRITE_TRANSACTION, READ_GROUP, READ_TOPICS, **commit)
    yield case("EndTxn", (0, 5), BROKER, WRITE_TRANSACTION, **producer)
    markers = [{"producerId": 999_999, "topics": [{"name": "absent", "partitionIndexes": [0]}]}]
    yield case("WriteTxnMarkers", (2,), BROKER, ALTER_CLUSTER, CLUSTER_ACTION, markers=markers)
    yield case(
        "DescribeTransactions", (0,), BROKER, DESCRIBE_TRANSACTIONS, DESCRIBE_TOPICS, transactionalIds=names
    )
    yield case("ListTransactions", (2,), BROKER, DESCRIBE_TRANSACTIONS, DESCRIBE_CLUSTER)


def topic_changes(ids: TopicIds) -> Iterator[Case]:
    dry = {"timeoutMs": 30_000, "validateOnly": True}
    names = [*TOPICS, "twice", "twice", METADATA_TOPIC]
    topics: list[Struct] = [{"name": name, "numPartitions": 1, "replicationFactor": 1} for name in names]
    needs = ("Create Topic orders,absent", "DescribeConfigs Topic absent")
    yield case("CreateTopics", (7,), BOTH, *needs, topics=topics, **dry)
    yield case("CreateTopics", (2,), BROKER, "Create Cluster", topics=topics, **dry)
    topics = [{"name": name, "count": 2, "assignments": None} for name in names]
    yield case("CreatePartitions", (3,), BOTH, "Alter Topic orders,absent", topics=topics, **dry)
    wait = {"timeoutMs": 30_000}
    topics = [{"name": name} for name in names]
    yield case("DeleteTopics", (1, 6), BOTH, DESCRIBE_TOPICS, topicNames=names, topics=topics, **wait)
    topics = [{"topicId": ids[name]} for name in TOPICS]
    yield case("DeleteTopics", (6,), BROKER, DESCRIBE_TOPICS, topics=topics, **wait)
    topics = [{"topicId": ids["hidden"]}] * 2 + [{"topicId": ids["orders"], "name": "orders"}, {}]
    yield case("DeleteTopics", (6,), BROKER, topics=topics, **wait)
    topics = [{"topicId": ids["old-1"]}, {"name": "old-2"}, {"name": "hidden"}]
    yield case("DeleteTopics", (6,), BROKER, "Delete Topic old-*", topics=topics, **wait)
    yield case("DeleteTopics", (6,), BROKER, "Delete Cluster", topics=[{"name": "old-3"}], **wait)


def configs() -> Iterator[Case]:
    resources = [
        *((2, name, "retention.ms", "100000") for name in TOPICS),
        (4, "1", "message.max.bytes", "100000"),
        (4, "99", "message.max.bytes", "100000"),
        (8, "99", "root", "INFO"),
        (16, "subscription", "interval.ms", "100000"),
        (32, "readers", "consumer.heartbeat.interval.ms", "5000"),
    ]
    described = [
        {"resourceType": kind, "resourceName": name, "configurationKeys": [key]}
        for kind, name, key, _ in resources
    ]
    changes = [
        {"resourceType": kind, "resourceName": name, "configs": [{"name": key, "value": value}]}
        for kind, name, key, value in resources
    ]
    targets = ("Cluster", "Topic orders,absent", "Group readers")
    needs = [f"DescribeConfigs {target}" for target in targets]
    yield case("DescribeConfigs", (4,), BOTH, *needs, resources=described)
    needs = [f"AlterConfigs {target}" for target in targets]
    yield case("AlterConfigs", (2,), BOTH, *needs, resources=changes, validateOnly=True)
    yield case(
        "IncrementalAlterConfigs", (1,), BOTH, *needs, CLUSTER_ACTION, resources=changes, validateOnly=True
    )
    yield case("ListConfigResources", (1,), BROKER, "DescribeConfigs Cluster", resourceTypes=[4])


def operations() -> Iterator[Case]:
    wait = {"timeoutMs": 30_000}
    directories = [{"path": "/absent", "topics": [{"name": "orders", "partitions": [0]}]}]
    yield case("AlterReplicaLogDirs", (2,), BROKER, ALTER_CLUSTER, dirs=directories)
    yield case("DescribeLogDirs", (1, 5), BROKER, DESCRIBE_CLUSTER, topics=[])
    for topics in ([], [{"topic": "orders", "partitions": [0]}]):
        yield case("ElectLeaders", (0, 2), BOTH, ALTER_CLUSTER, topicPartitions=topics)
    moves = [{"name": "orders", "partitions": [{"replicas": [1]}]}]
    yield case("AlterPartitionReassignments", (1,), BOTH, ALTER_CLUSTER, topics=moves)
    yield case("ListPartitionReassignments", (0,), BOTH, DESCRIBE_CLUSTER, topics=named(partitionIndexes=[0]))
    yield case("DescribeQuorum", (0, 2), BOTH, DESCRIBE_CLUSTER, topics=[{"topicName": "absent"}])
    updates = [{"feature": "group.version", "maxVersionLevel": 1}]
    yield case("UpdateFeatures", (1, 2), BOTH, ALTER_CLUSTER, featureUpdates=updates, validateOnly=True)
    yield case("UnregisterBroker", (0,), BOTH, ALTER_CLUSTER, brokerId=99)
    yield case("UnregisterController", (0,), BOTH, ALTER_CLUSTER, controllerId=99)
    yield case("AddRaftVoter", (1,), BOTH, ALTER_CLUSTER, clusterId="other", **wait)
    yield case("RemoveRaftVoter", (0,), BOTH, ALTER_CLUSTER, clusterId="other")


def security() -> Iterator[Case]:
    rule = {"resourceType": 2, "resourceName": "absent", "host": "*", "operation": 3, "permissionType": 3}
    yield case("CreateAcls", (1, 3), BOTH, ALTER_CLUSTER, creations=[rule | {"principal": "User:other"}])
    of_other = ANY_ACL | {"principalFilter": "User:other"}
    yield case("DescribeAcls", (1, 3), BOTH, DESCRIBE_CLUSTER, **of_other)
    yield case("DeleteAcls", (1, 3), BOTH, ALTER_CLUSTER, filters=[of_other])
    yield case("DescribeClientQuotas", (1,), BROKER, "DescribeConfigs Cluster")
    entity = [{"entityType": "user", "entityName": "other"}]
    entries = [{"entity": entity, "ops": [{"key": "producer_byte_rate", "value": 1000}]}]
    yield case("AlterClientQuotas", (1,), BOTH, "AlterConfigs Cluster", entries=entries, validateOnly=True)
    yield case("DescribeUserScramCredentials", (0,), BROKER, DESCRIBE_CLUSTER, users=[{"name": "other"}])
    deletions = [{"name": "other", "mechanism": 1}]
    yield case("AlterUserScramCredentials", (0,), BOTH, ALTER_CLUSTER, deletions=deletions)
    owner = {"ownerPrincipalType": "User", "ownerPrincipalName": "other"}
    yield case("CreateDelegationToken", (3,), BOTH, "CreateTokens User User:other", **owner)
    needs = ("DescribeTokens User User:other", "Describe DelegationToken *")
    yield case("DescribeDelegationToken", (3,), BROKER, *needs, owners=None)
    yield case("RenewDelegationToken", (2,), BOTH, hmac=b"unknown")
    yield case("ExpireDelegationToken", (2,), BOTH, hmac=b"unknown")


def between_nodes() -> Iterator[Case]:
    log = [{"topicName": METADATA_TOPIC, "partitions": [{}]}]
    foreign = {"clusterId": "other"}
    fetched = [{"topic": METADATA_TOPIC, "topicId": uuid.UUID(int=1), "partitions": [{}]}]
    requests: list[tuple[str, int, Struct]] = [
        ("Fetch", 18, {"topics": fetched, **foreign}),
        ("FetchSnapshot", 1, {"topics": [{"name": METADATA_TOPIC, "partitions": [{}]}], **foreign}),
        ("Vote", 2, {"topics": log, **foreign}),
        ("BeginQuorumEpoch", 1, {"topics": log, **foreign}),
        ("EndQuorumEpoch", 1, {"topics": log, **foreign}),
        ("UpdateRaftVoter", 0, foreign),
        ("AlterPartition", 3, {"brokerId": 99}),
        ("BrokerRegistration", 4, {"brokerId": 99, **foreign}),
        ("BrokerHeartbeat", 2, {"brokerId": 99}),
        ("AllocateProducerIds", 0, {"brokerId": 99}),
        ("AssignReplicasToDirs", 0, {"brokerId": 99, "directories": [{}]}),
        ("ControllerRegistration", 0, {"controllerId": 99}),
    ]
    for api, version, fields in requests:
        yield case(api, (version,), CONTROLLER, CLUSTER_ACTION, **fields)
    inner = wire.encode_request("DescribeQuorum", 0, {})
    for client in (b"admin", b"other"):
        principal = b"\0\0\5User\6" + client + b"\0\0"
        envelope = {"requestData": inner, "requestPrincipal": principal, "clientHostAddress": b"\x7f\0\0\1"}
        yield case("Envelope", (0,), CONTROLLER, CLUSTER_ACTION, DESCRIBE_CLUSTER, **envelope)


def table(ids: TopicIds) -> list[Case]:
    of_clients = [*records(ids), *metadata(ids), *groups(ids), *transactions(ids), *streams_groups()]
    of_clients += client_metrics()
    return [*of_clients, *topic_changes(ids), *configs(), *operations(), *security(), *between_nodes()]
