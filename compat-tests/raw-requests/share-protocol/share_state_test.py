"""The share coordinator and the members of share groups, by raw requests to a cluster of two nodes.

Node 2 becomes Apache Kafka halfway and changes back at the end. So each program loads what the other wrote,
and each one's group coordinator calls the other's share coordinator. The expected answers are those of a
cluster that is Apache Kafka throughout.
"""

import random
from typing import Any

from share_fetches import fetches
from share_requests import DELETE, INITIALIZE, READ, SUMMARY, WRITE, ShareClient, batches

import wire
from cluster import APACHE, BROKER, TEST_PROPERTIES, Cluster, Kind, Node, wait_for
from results import check, expect, finish
from transcript import KIND, Lines, compare

PROPERTIES = {
    **TEST_PROPERTIES,
    "offsets.topic.replication.factor": 1,
    "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1,
    "share.coordinator.state.topic.num.partitions": 4,
    "share.coordinator.snapshot.update.records.per.snapshot": 7,
    "share.coordinator.state.topic.prune.interval.ms": 500,
    "share.coordinator.cold.partition.snapshot.interval.ms": 500,
    "group.share.assignment.interval.ms": 0,
    "group.share.max.size": 2,
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}
RANDOM_KEYS = [(group, partition) for group in ("r", "r:s") for partition in range(6)]


def state_requests(client: ShareClient) -> Lines:
    client.create_topic("t", 2)

    def ask(api: tuple[str, int], topic: str = "t", partition: int = 0, **fields: Any) -> str:
        result = client.state(api, "g", topic, partition, **fields)
        return f"{api[0]} {api[1]} {topic}-{partition} {client.text(fields)}\n-> {client.text(result)}"

    for api in (READ, WRITE, SUMMARY, DELETE):
        yield ask(api)
    for api in (INITIALIZE, READ, WRITE, SUMMARY, DELETE):
        yield from (ask(api, partition=-1), ask(api, partition=2), ask(api, topic="unknown"))
    yield from (ask(INITIALIZE, stateEpoch=-1), ask(INITIALIZE, stateEpoch=2, startOffset=-1), ask(SUMMARY))
    yield from (ask(INITIALIZE, stateEpoch=1), ask(READ, leaderEpoch=-1), ask(READ, leaderEpoch=3), ask(READ))
    for state_epoch, leader_epoch in ((-1, -1), (-1, 3), (1, 2), (1, 3), (9, 9)):
        yield ask(WRITE, stateEpoch=state_epoch, leaderEpoch=leader_epoch, startOffset=4)
    written: dict[str, Any] = {
        "stateEpoch": 2,
        "leaderEpoch": 3,
        "stateBatches": batches((0, 9, 2, 1), (7, 12, 0, 2)),
    }
    for version, start, count in ((1, 5, 3), (1, 5, 2), (1, 4, 9), (1, -1, 9), (0, 5, -1), (0, 6, -1)):
        yield ask((WRITE[0], version), startOffset=start, deliveryCompleteCount=count, **written)
        yield ask(SUMMARY)
    yield from (ask(READ, leaderEpoch=3), ask((SUMMARY[0], 0)))
    yield from (
        ask(INITIALIZE, stateEpoch=2, startOffset=1),
        ask(READ, leaderEpoch=2),
        ask(READ, leaderEpoch=3),
    )
    yield from (ask(SUMMARY), ask(DELETE), ask(SUMMARY), ask(INITIALIZE), ask(READ))

    topic_id = client.topic_ids["t"]
    node = client.state_coordinator("g", topic_id, 0)
    once, group = [{"partition": 0}], client.name("g")
    shapes: dict[str, tuple[str, list[Any]]] = {
        "no group": ("", [{"topicId": topic_id, "partitions": once}]),
        "no topics": (group, []),
        "no partitions": (group, [{"topicId": topic_id, "partitions": []}]),
        "twice": (group, [{"topicId": topic_id, "partitions": once * 2}] * 2),
    }
    for api in (INITIALIZE, READ, WRITE, SUMMARY, DELETE):
        for shape, (group_id, topics) in shapes.items():
            yield f"{api[0]}, {shape}: {client.text(node.ask(*api, groupId=group_id, topics=topics))}"
        other = client.cluster[3 - node.id].ask(*api, groupId=group, topics=shapes["twice"][1])
        yield f"{api[0]} to another broker: {client.text(other)}"


def read_random_keys(client: ShareClient, leader_epoch: int) -> Lines:
    for group, partition in RANDOM_KEYS:
        result = client.state(READ, group, "random", partition, leaderEpoch=leader_epoch)
        result["stateBatches"] = [tuple(batch.values()) for batch in result["stateBatches"]]
        summary = client.state(SUMMARY, group, "random", partition)
        yield f"{group} {partition}: {client.text(result)} {summary['deliveryCompleteCount']} complete"


def write_random_keys(client: ShareClient, turn: int) -> Lines:
    """Ranges overlap, start offsets go back and forth, and now and then a state begins again."""
    generator = random.Random(turn)
    for group, partition in RANDOM_KEYS * 12:
        if generator.random() < 0.03:
            client.state(INITIALIZE, group, "random", partition, startOffset=generator.randrange(-1, 5))
        firsts = [generator.randrange(80) for _ in range(generator.randrange(4))]
        ranges = [
            (first, first + generator.randrange(12), generator.choice((0, 2, 3, 4)), generator.randint(1, 4))
            for first in firsts
        ]
        fields = {
            "leaderEpoch": turn,
            "startOffset": generator.randrange(-1, 12 * turn),
            "deliveryCompleteCount": generator.randrange(20),
            "stateBatches": batches(*ranges),
        }
        expect(
            client.state(WRITE, group, "random", partition, **fields)["errorCode"], 0, "the error of a write"
        )
    yield from read_random_keys(client, turn)


def wait_until_pruned(cluster: Cluster) -> None:
    def has_moved(partition: int) -> Any:
        asked = [
            {"name": "__share_group_state", "partitions": [{"partitionIndex": partition, "timestamp": -2}]}
        ]
        leader = cluster[cluster.leader("__share_group_state", partition)]
        return (
            leader.ask("ListOffsets", 7, replicaId=-1, topics=asked)["topics"][0]["partitions"][0]["offset"]
            > 0
        )

    wait_for("the logs to be pruned", lambda: all(map(has_moved, range(4))), 30)


def describe(client: ShareClient, *groups: str, **fields: Any) -> str:
    names = [client.name(group) for group in groups]
    return client.text(client.ask_group(groups[0], "ShareGroupDescribe", 1, groupIds=names, **fields))


def offsets(
    client: ShareClient, group: str, topics: dict[str, list[int]] | None = None, version: int = 1
) -> str:
    asked = topics and [{"topicName": client.name(name), "partitions": each} for name, each in topics.items()]
    groups = [{"groupId": client.name(group), "topics": asked}]
    answer = client.ask_group(group, "DescribeShareGroupOffsets", version, groups=groups)
    return f"offsets of {group!r} {topics}: {client.text(answer)}"


def alter(client: ShareClient, group: str, topics: dict[str, dict[int, int]]) -> str:
    asked = [
        {
            "topicName": client.name(name),
            "partitions": [
                {"partitionIndex": index, "startOffset": start} for index, start in starts.items()
            ],
        }
        for name, starts in topics.items()
    ]
    answer = client.ask_group(group, "AlterShareGroupOffsets", 0, groupId=client.name(group), topics=asked)
    return f"alter {group!r} {topics}: {client.text(answer)}"


def delete_offsets(client: ShareClient, group: str, *topics: str) -> str:
    asked = [{"topicName": client.name(topic)} for topic in topics]
    answer = client.ask_group(group, "DeleteShareGroupOffsets", 0, groupId=client.name(group), topics=asked)
    return f"delete offsets of {group!r} {topics}: {client.text(answer)}"


def delete_group(client: ShareClient, group: str) -> str:
    return (
        f"delete: {client.text(client.ask_group(group, 'DeleteGroups', 2, groupsNames=[client.name(group)]))}"
    )


def summaries(client: ShareClient, group: str, topic: str, partitions: int) -> str:
    return client.text([client.state(SUMMARY, group, topic, partition) for partition in range(partitions)])


def commit(client: ShareClient, group: str) -> str:
    topics = [{"name": client.name("t"), "partitions": [{"partitionIndex": 0, "committedOffset": 1}]}]
    return client.text(client.ask_group(group, "OffsetCommit", 9, groupId=client.name(group), topics=topics))


def members(client: ShareClient) -> Lines:
    client.create_topic("t", 1)
    client.create_topic("u", 1)

    def beat(*arguments: Any, **fields: Any) -> str:
        return f"heartbeat {arguments} {fields}\n-> {client.text(client.heartbeat(*arguments, **fields))}"

    yield from (beat("g", "", 0, ["t"]), beat("g", " ", 0, ["t"]), beat("g", "m" * 37, 0, ["t"]))
    yield from (beat("", "a", 0, ["t"]), beat("g", "a", 0, ["t"], rackId=""), beat("g", "a", 0))
    yield from (beat("g", "a", 0, []), beat("g", "a", -2), beat("g", "a", 1), beat("g", "a", -1))
    yield from (commit(client, "classic"), beat("classic", "a", 0, ["t"]), beat("classic", "a", -1))
    yield from (describe(client, "g"), describe(client, "classic"), describe(client, ""))
    yield client.text(client.settle("g", "a", 0, ["t"], 1))
    yield from (beat("g", "a", 3), beat("g", "a", 2), beat("g", "a", 1), beat("g", "a", 4))
    yield from (beat("g", "b", 3), beat("g", "b", -1), beat("g", "a", 0, ["t"]))
    yield from (
        beat("g", "b", 0, ["t", "unknown"], rackId="rack"),
        beat("g", "c", 0, ["t"]),
        beat("g", "a", 3),
    )
    yield client.text(client.settle("g", "a", 4, ["t", "u"], 2))
    yield from (beat("g", "b", 4, []), beat("g", "b", -1), beat("g", "a", 6))
    yield describe(client, "g", "g", includeAuthorizedOperations=True)
    listed = client.ask_group("g", "ListGroups", 5, typesFilter=["Share"])["groups"]
    yield client.text([group for group in listed if group["groupId"] == client.name("g")])
    yield from (commit(client, "g"), delete_group(client, "g"), beat("g", "a", -1), describe(client, "g"))


def state_of_groups(client: ShareClient) -> Lines:
    cluster, group = client.cluster, "with:colon"
    client.create_topic("t", 6)
    client.create_topic("u", 1)
    for partition in (0, 1):
        data = [
            {
                "name": client.name("t"),
                "partitionData": [{"index": partition, "records": wire.batch(["v"] * 10)}],
            }
        ]
        cluster[1 + partition].ask("Produce", 9, acks=-1, timeoutMs=5000, topicData=data)
    yield from (offsets(client, group), offsets(client, group, {"t": [0], "unknown": [0]}))
    yield from (offsets(client, group, {"t": []}), offsets(client, group, {"t": [-1]}))
    yield from (
        delete_offsets(client, group, "t"),
        delete_offsets(client, "", "t"),
        alter(client, "", {"t": {0: 1}}),
    )

    epoch = client.settle(group, "a", 0, ["t"], 6)["memberEpoch"]
    yield summaries(client, group, "t", 6)
    for partition in (0, 1):
        client.state(READ, group, "t", partition, leaderEpoch=4)
        client.state(
            WRITE, group, "t", partition, stateEpoch=2, leaderEpoch=4, startOffset=2, deliveryCompleteCount=3
        )
    grown = [{"name": client.name("t"), "count": 7, "assignments": [{"brokerIds": [1]}]}]
    cluster[1].ask("CreatePartitions", 3, topics=grown, timeoutMs=5000)
    client.settle(group, "a", epoch, ["t"], 7)
    yield from (offsets(client, group), offsets(client, group, {"t": [0]}, version=0))
    yield from (alter(client, group, {"t": {0: 1}}), delete_offsets(client, group, "t"))

    client.heartbeat(group, "a", -1)
    yield alter(client, group, {"t": {0: 1, 1: -1, 7: 1}, "unknown": {0: 1}})
    yield summaries(client, group, "t", 3)
    yield from (offsets(client, group, {"t": [0, 1]}), delete_offsets(client, group, "t", "u", "unknown"))
    yield from (offsets(client, group), summaries(client, group, "t", 7))
    yield client.text(client.settle(group, "a", 0, ["t", "u"], 8))
    client.heartbeat(group, "a", -1)
    yield from (
        delete_group(client, group),
        summaries(client, group, "t", 7),
        summaries(client, group, "u", 1),
    )
    yield from (describe(client, group), client.text(client.settle(group, "a", 0, ["u"], 1)))

    yield from (alter(client, "new", {"unknown": {0: 1}}), describe(client, "new"))
    yield from (alter(client, "new", {"t": {0: 4}}), describe(client, "new"))
    wait_for("the new group's offsets", lambda: "startOffset=4" in offsets(client, "new"))
    client.settle("new", "a", 0, ["t"], 7)
    yield offsets(client, "new", {"t": [0, 1]})
    yield from (commit(client, "classic"), alter(client, "classic", {"t": {0: 1}}))
    yield from (delete_offsets(client, "classic", "t"), offsets(client, "classic"))


def stored_groups(prefixes: list[str], cluster: Cluster) -> Lines:
    """What the groups of the earlier sections look like after a load."""
    for prefix in prefixes:
        client = ShareClient(cluster, prefix)
        for group in ("g", "new", "with:colon"):
            described = client.ask_group(group, "ShareGroupDescribe", 1, groupIds=[client.name(group)])[
                "groups"
            ][0]
            asked = [{"groupId": client.name(group), "topics": None}]
            topics = client.ask_group(group, "DescribeShareGroupOffsets", 1, groups=asked)["groups"][0][
                "topics"
            ]
            starts = {
                topic["topicName"]: [each["startOffset"] for each in topic["partitions"]] for topic in topics
            }
            yield client.text([group, described["errorCode"], sorted(starts.items())])


def denials(client: ShareClient) -> Lines:
    cluster, topic, group, cluster_resource, everything, deny = client.cluster, 2, 3, 4, 2, 2
    client.create_topic("t", 1)
    client.create_topic("secret", 1)
    client.settle("g", "a", 0, ["t", "secret"], 2)

    def forbid(resource_type: int, name: str) -> None:
        acl = {"resourceType": resource_type, "resourceName": name, "principal": "User:*", "host": "*"}
        answer = cluster[1].ask(
            "CreateAcls", 3, creations=[{**acl, "operation": everything, "permissionType": deny}]
        )
        expect(answer["results"][0]["errorCode"], 0, "the error of CreateAcls")

    def of_group() -> Lines:
        yield client.text(client.heartbeat("g", "a", 0, ["t", "secret"]))
        yield from (
            describe(client, "g"),
            offsets(client, "g"),
            offsets(client, "g", {"t": [0], "secret": [0]}),
        )
        yield from (
            alter(client, "g", {"t": {0: 1}, "secret": {0: 1}}),
            delete_offsets(client, "g", "t", "secret"),
        )

    forbid(topic, client.name("secret"))
    cluster.wait_for_metadata()
    yield describe(client, "g")
    client.heartbeat("g", "a", -1)
    yield from of_group()
    client.fixed_node = cluster[1]
    forbid(group, client.name("g"))
    cluster.wait_for_metadata()
    yield from of_group()
    forbid(cluster_resource, "kafka-cluster")
    wait_for("the last ACL", lambda: client.state(SUMMARY, "g", "t", 0)["errorCode"] == 31)
    for api in (INITIALIZE, READ, WRITE, DELETE, SUMMARY):
        yield client.text(client.state(api, "g", "t", 0))


def switched_off(client: ShareClient) -> Lines:
    def set_level(level: int) -> None:
        update = {"feature": "share.version", "maxVersionLevel": level, "upgradeType": 1 if level else 2}
        expect(
            client.cluster[1].ask("UpdateFeatures", 2, featureUpdates=[update])["errorCode"], 0, "the error"
        )
        client.cluster.wait_for_metadata()

    client.create_topic("t", 1)
    set_level(0)
    yield from (
        client.text(client.heartbeat("g", "a", 0, ["t"])),
        describe(client, "g"),
        offsets(client, "g"),
    )
    yield from (alter(client, "g", {"t": {0: 1}}), delete_offsets(client, "g", "t"))
    yield client.text(client.state(INITIALIZE, "g", "t", 0))
    set_level(2)


def remembered(lines: Lines, into: list[str]) -> Lines:
    for line in lines:
        into.append(line)
        yield line


def main() -> None:
    nodes = [Node(1, KIND), Node(2, KIND, BROKER)]
    with Cluster(nodes, properties=PROPERTIES, format_arguments=["--feature", "share.version=2"]) as cluster:
        compare(cluster, "state-requests", state_requests(ShareClient(cluster, "requests-")))
        compare(cluster, "fetches", fetches(ShareClient(cluster, "fetches-")))
        sections = {"members": members, "state-of-groups": state_of_groups}
        answers: dict[str, list[str]] = {name: [] for name in sections}
        for name, section in sections.items():
            compare(cluster, name, remembered(section(ShareClient(cluster, f"own-{name}-")), answers[name]))
        client = ShareClient(cluster, "random-")
        client.create_topic("random", 6)
        for group, partition in RANDOM_KEYS:
            client.state(INITIALIZE, group, "random", partition, startOffset=-1)

        def exchanged(turn: int, kind: Kind) -> Lines:
            yield from write_random_keys(client, turn)
            wait_until_pruned(cluster)
            cluster.exchange(2, kind)
            yield from read_random_keys(client, turn + 1)
            sides = ("own", "mixed")[:turn]
            yield from stored_groups([f"{side}-{name}-" for side in sides for name in sections], cluster)

        compare(cluster, "loaded-by-apache-kafka", exchanged(1, APACHE))
        for name in sections:

            def same_answers(name: str = name) -> None:
                lines = sections[name](ShareClient(cluster, f"mixed-{name}-"))
                for line, expected in zip(lines, answers[name], strict=True):
                    expect(line, expected, "an answer")

            check("share state", f"{name} beside Apache Kafka", same_answers)
        compare(cluster, "written-by-apache-kafka", exchanged(2, KIND))
        compare(cluster, "switched-off", switched_off(ShareClient(cluster, "off-")))
        compare(cluster, "denials", denials(ShareClient(cluster, "denials-")))
    finish()


if __name__ == "__main__":
    main()
