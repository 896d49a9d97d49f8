"""Sets up topics, groups and members with raw requests, for the comparisons of the tools for groups."""

import contextlib
import datetime
import struct
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from comparison import Comparison

import wire
from asking import ask_any, set_configs
from cluster import Struct

TOPIC_RESOURCE, GROUP_ACL_RESOURCE, GROUP_CONFIG_RESOURCE = 2, 3, 32
PREFIXED, DESCRIBE, ALLOW = 4, 8, 3
HOUR_MS = 3_600_000
# The last record of each partition is an hour old, and each earlier one is an hour older.
NEWEST_MS = wire.START_MS - HOUR_MS


def ask(it: Comparison, api: str, version: int, /, **fields: Any) -> Struct:
    return ask_any(it.cluster.brokers, api, version, **fields)


def hours_ago(hours: float) -> str:
    time = datetime.datetime.fromtimestamp((wire.START_MS - hours * HOUR_MS) / 1000, datetime.UTC)
    return time.replace(tzinfo=None).isoformat(timespec="milliseconds")


def fill_topic(it: Comparison, name: str, counts: Sequence[int], start: int = 0) -> None:
    """Creates a partition with each count of records. The first partition's log begins at `start`."""
    it.cluster.create_topic(name, len(counts))
    for index, count in enumerate(counts):
        for age in reversed(range(count)):
            batch = wire.batch(["x"], timestamp=NEWEST_MS - age * HOUR_MS)
            data = [{"name": name, "partitionData": [{"index": index, "records": batch}]}]
            ask(it, "Produce", 9, transactionalId=None, acks=-1, timeoutMs=20_000, topicData=data)
    if start:
        topics = [{"name": name, "partitions": [{"partitionIndex": 0, "offset": start}]}]
        ask(it, "DeleteRecords", 2, topics=topics, timeoutMs=20_000)


def has_topic(it: Comparison, name: str) -> bool:
    answer = it.cluster.brokers[0].ask("Metadata", 12, topics=[{"name": name}], allowAutoTopicCreation=False)
    return bool(answer["topics"][0]["errorCode"] == 0)


def ensure_topics(it: Comparison, *names: str) -> None:
    for name in names:
        if not has_topic(it, name):
            it.cluster.create_topic(name)


def find_coordinator(it: Comparison, group: str) -> None:
    """The first look-up makes the cluster create the topic of the coordinators."""
    ask(it, "FindCoordinator", 4, coordinatorKeys=[group])


def commit(it: Comparison, group: str, offsets: Mapping[str, Sequence[int]], leader_epoch: int = -1) -> None:
    def partitions(values: Sequence[int]) -> list[Struct]:
        common = {"committedLeaderEpoch": leader_epoch}
        return [{"partitionIndex": index, "committedOffset": at, **common} for index, at in enumerate(values)]

    topics = [{"name": name, "partitions": partitions(values)} for name, values in offsets.items()]
    ask(it, "OffsetCommit", 9, groupId=group, topics=topics)


def committed(it: Comparison, *groups: str) -> list[tuple[str, str, int, int]]:
    answers = [ask(it, "OffsetFetch", 9, groups=[{"groupId": group, "topics": None}]) for group in groups]
    return sorted(
        (group, topic["name"], each["partitionIndex"], each["committedOffset"])
        for group, answer in zip(groups, answers, strict=True)
        for topic in answer["groups"][0]["topics"]
        for each in topic["partitions"]
    )


def existing(it: Comparison, *groups: str) -> list[str]:
    listed = [each["groupId"] for node in it.cluster.brokers for each in node.ask("ListGroups", 5)["groups"]]
    return [group for group in groups if group in listed]


def configure(it: Comparison, group: str, kind: str, **more: object) -> None:
    """Members get their assignments at once, and may be silent for as long as a broker allows."""
    values = {"session.timeout.ms": 60_000, "assignment.interval.ms": 0, "assignor.offload.enable": "false"}
    values |= {key.replace("_", "."): value for key, value in more.items()}
    configs = {f"{kind}.{key}": value for key, value in values.items()}
    set_configs(it.cluster.brokers[0], GROUP_CONFIG_RESOURCE, group, configs)
    it.cluster.wait_for_metadata()


def _array(entries: Sequence[bytes]) -> bytes:
    return struct.pack(">i", len(entries)) + b"".join(entries)


def _string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def join_classic(
    it: Comparison,
    group: str,
    assignment: Mapping[str, Sequence[int]],
    *,
    instance: str | None = None,
    protocol_type: str = "consumer",
    syncs: bool = True,
) -> str:
    """Joins a group that is empty or of the type consumer, and returns the member's id."""
    no_user_data = struct.pack(">i", -1)
    subscription = b"\0\0" + _array([_string(topic) for topic in assignment]) + no_user_data
    sender = {"groupId": group, "groupInstanceId": instance}
    # From version 4 on, a member without an instance id must ask twice.
    joined = ask(
        it,
        "JoinGroup",
        5 if instance else 3,
        sessionTimeoutMs=600_000,
        rebalanceTimeoutMs=600_000,
        protocolType=protocol_type,
        protocols=[{"name": "range", "metadata": subscription}],
        **sender,
    )
    member: str = joined["memberId"]
    topics = [
        _string(topic) + _array([struct.pack(">i", index) for index in indexes])
        for topic, indexes in assignment.items()
    ]
    assignments = [{"memberId": member, "assignment": b"\0\0" + _array(topics) + no_user_data}]
    if syncs:
        ask(
            it,
            "SyncGroup",
            3,
            generationId=joined["generationId"],
            memberId=member,
            assignments=assignments,
            **sender,
        )
    return member


def leave_classic(it: Comparison, group: str, member: str) -> None:
    ask(it, "LeaveGroup", 3, groupId=group, members=[{"memberId": member}])


@contextlib.contextmanager
def alice_sees(it: Comparison, prefix: str) -> Iterator[None]:
    """`@ALICE` may describe the groups and topics with this prefix, so her lists hold no others."""
    acl = {"operation": DESCRIBE, "permissionType": ALLOW}
    types = (TOPIC_RESOURCE, GROUP_ACL_RESOURCE)
    names = {"resourceName": prefix, "resourcePatternType": PREFIXED, "principal": "User:alice", "host": "*"}
    ask(it, "CreateAcls", 3, creations=[{"resourceType": each, **names, **acl} for each in types])
    it.cluster.wait_for_metadata()
    try:
        yield
    finally:
        filters = {
            "resourceNameFilter": prefix,
            "patternTypeFilter": PREFIXED,
            "principalFilter": "User:alice",
        }
        filters |= {"hostFilter": "*", **acl}
        ask(it, "DeleteAcls", 3, filters=[{"resourceTypeFilter": each, **filters} for each in types])
        it.cluster.wait_for_metadata()
