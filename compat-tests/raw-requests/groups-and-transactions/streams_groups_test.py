"""Streams groups by raw requests and by kafka-streams-groups.sh, compared with what Apache Kafka answered.

The heartbeat interval is left out, because kavka shortens it while a member waits. The groups are so small
that both assignors must give the same result. At the end the node runs as Apache Kafka and as kavka in turn.
"""

import contextlib
import json
from typing import Any

import wire
from cluster import APACHE, KAVKA, Cluster, uniform_cluster, wait_for
from results import check, expect, finish
from transcript import KIND, Lines, Shell, compare, sorted_lines

Struct = dict[str, Any]
ERRORS = wire.error_names()
PASSING = ("COORDINATOR_NOT_AVAILABLE", "NOT_COORDINATOR", "COORDINATOR_LOAD_IN_PROGRESS")
PROPERTIES = {
    "offsets.topic.num.partitions": 1,
    "log.cleaner.backoff.ms": 100,
    "group.streams.initial.rebalance.delay.ms": 0,
    "group.streams.assignment.interval.ms": 0,
    "group.streams.max.size": 3,
    "group.streams.max.session.timeout.ms": 600_000,
    "group.streams.session.timeout.ms": 600_000,
    "group.streams.topology.description.plugin.class": (
        "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin"
    ),
}


def brief(value: Any) -> Any:
    """Without the fields that are null, and with the names of errors."""
    if isinstance(value, list):
        return [brief(each) for each in value]
    if not isinstance(value, dict):
        return value
    left_out = ("throttleTimeMs", "heartbeatIntervalMs")
    kept = {key: each for key, each in value.items() if each is not None and key not in left_out}
    return {key: ERRORS[each] if key == "errorCode" else brief(each) for key, each in kept.items()}


def line(what: str, answer: Any) -> str:
    return f"{what}: {json.dumps(brief(answer))}"


def topic(name: str, partitions: int = 0, **more: Any) -> Struct:
    return {"name": name, "partitions": partitions, **more}


def part(name: str, *sources: str, reads: Any = (), writes: Any = (), state: Any = (), **more: Any) -> Struct:
    return {
        "subtopologyId": name,
        "sourceTopics": list(sources),
        "repartitionSourceTopics": list(reads),
        "repartitionSinkTopics": list(writes),
        "stateChangelogTopics": list(state),
        **more,
    }


def joined(sources: list[int], repartitioned: list[int]) -> list[Struct]:
    return [{"sourceTopics": sources, "repartitionSourceTopics": repartitioned}]


def owning(active: Any = (), standby: Any = (), subtopology: str = "0") -> Struct:
    def ids(partitions: Any) -> list[Struct]:
        return [{"subtopologyId": subtopology, "partitions": list(partitions)}] if partitions else []

    return {"activeTasks": ids(active), "standbyTasks": ids(standby), "warmupTasks": []}


class Group:
    """Sends the requests of one group's members. Each member is a process of its own."""

    def __init__(self, cluster: Cluster, name: str, *parts: Struct) -> None:
        self.cluster, self.name = cluster, name
        self.topology = {"epoch": 0, "subtopologies": list(parts or [part("0", "two")])}

    def ask(self, name: str, version: int, /, **fields: Any) -> Struct:
        def attempt() -> Struct | None:
            answer = self.cluster[1].ask(name, version, **fields)
            return None if ERRORS[answer.get("errorCode", 0)] in PASSING else answer

        return wait_for(f"an answer to {name}", attempt)

    def beat(self, member: str, epoch: int, version: int = 1, **fields: Any) -> Struct:
        fields = {"groupId": self.name, "memberId": member, "memberEpoch": epoch, **fields}
        return self.ask("StreamsGroupHeartbeat", version, **fields)

    def join(self, member: str, **fields: Any) -> Struct:
        first = {"rebalanceTimeoutMs": 600_000, "processId": member, "topology": self.topology, **owning()}
        return self.beat(member, 0, **(first | fields))

    def until(self, member: str, epoch: int, word: str, is_there: bool = True) -> Struct:
        """Repeats a heartbeat until a word is in its answer, or no longer."""

        def attempt() -> Struct | None:
            answer = self.beat(member, epoch)
            return answer if (word in json.dumps(answer)) == is_there else None

        return wait_for(f"{word} in an answer", attempt)

    def describe(self, version: int = 1, **fields: Any) -> Struct:
        group: Struct = self.ask("StreamsGroupDescribe", version, groupIds=[self.name], **fields)["groups"][0]
        group["members"].sort(key=lambda member: member["memberId"])
        return group

    def commit(self, member: str, epoch: int, partition: int, version: int = 9, name: str = "two") -> str:
        topics = [{"name": name, "partitions": [{"partitionIndex": partition, "committedOffset": 0}]}]
        sender = {"groupId": self.name, "memberId": member, "generationIdOrMemberEpoch": epoch}
        answer = self.ask("OffsetCommit", version, topics=topics, **sender)
        error = ERRORS[answer["topics"][0]["partitions"][0]["errorCode"]]
        return f"commit {name}-{partition} as '{member}' in epoch {epoch}, version {version}: {error}"

    def fetch(self, member: str | None, epoch: int) -> str:
        group = {"groupId": self.name, "memberId": member, "memberEpoch": epoch, "topics": None}
        answer = self.ask("OffsetFetch", 9, groups=[group])["groups"][0]
        return f"fetch as {member} in epoch {epoch}: {ERRORS[answer['errorCode']]}"

    def configure(self, key: str, value: str) -> None:
        configs = [{"name": key, "configOperation": 0, "value": value}]
        resource = {"resourceType": 32, "resourceName": self.name, "configs": configs}
        expect(self.ask("IncrementalAlterConfigs", 1, resources=[resource])["responses"][0]["errorCode"], 0)
        self.cluster.wait_for_metadata()


def bad_requests(cluster: Cluster) -> Lines:
    group = Group(cluster, "bad")
    group.topology["epoch"] = 1
    offset = {"subtopologyId": "0", "partition": 0, "offset": 1}
    joins: list[Struct] = [
        {"memberId": " "},
        {"groupId": ""},
        {"instanceId": ""},
        {"rackId": ""},
        {"rebalanceTimeoutMs": -1},
        {"activeTasks": None},
        owning(standby=[0]),
        {"topology": None},
        {"clientTags": [{"key": "k", "value": "1"}, {"key": "k", "value": "2"}]},
        {"taskOffsets": [offset, offset]},
    ]
    for fields in joins:
        yield line(f"join with {fields}", group.join("a", **fields))
    for epoch in (1, -1, -2, -3):
        yield line(f"epoch {epoch} in no group", group.beat("a", epoch))
    yield line("describe", group.ask("StreamsGroupDescribe", 1, groupIds=["bad", "", "bad"]))
    yield line("join in version 0", group.join("a", version=0))
    beats: list[Struct] = [{"activeTasks": []}, {"topology": group.topology}, {"instanceId": "i"}]
    for fields in [*beats, owning([2]), owning([-1]), owning([0], subtopology="9")]:
        yield line(f"beat with {sorted(fields)}", group.beat("a", 2, **fields))
    for member, epoch in (("a", 3), ("a", 1), ("x", 2), ("x", -1)):
        yield line(f"{member} in epoch {epoch}", group.beat(member, epoch))
    other = [part("0", "three")]
    yield line("other topology", group.join("b", topology={"epoch": 1, "subtopologies": other}))
    yield line("newer topology", group.join("b", topology={**group.topology, "epoch": 2}))
    yield line("older topology", group.join("b", topology={"epoch": 0, "subtopologies": other}))
    group.join("c")
    yield line("one too many", group.join("d"))


def bad_topologies(cluster: Cluster) -> Lines:
    writer, fixed = part("0", "two", writes=["r", "s"]), [topic("r", 3), topic("s", 4)]
    repeated = [{"key": "k", "value": "1"}, {"key": "k", "value": "2"}]
    cases = {
        "no subtopology": [],
        "pattern": [part("0", sourceTopicRegex=["t.*"])],
        "Kafka's topics": [part("0", "__consumer_offsets", writes=["__transaction_state"])],
        "bad names": [part("0", "a b", "", state=[topic("..")])],
        "sized changelog": [part("0", "two", state=[topic("c", 2)])],
        "no input": [part("0")],
        "loop": [part("0", reads=[topic("r")], writes=["r"])],
        "never written": [part("0", "two", reads=[topic("r")])],
        "id twice": [part("0", "two"), part("0", "three")],
        "changelog twice": [part("0", "two", state=[topic("c"), topic("c")])],
        "config twice": [part("0", "two", state=[topic("c", topicConfigs=repeated)])],
        "index out of range": [part("0", "two", copartitionGroups=joined([1], []))],
        "missing sources": [part("0", "e", "d", "two"), part("1", "c", "b", "a")],
        "unequal sources": [part("0", "two", "three", copartitionGroups=joined([0, 1], []))],
        "fixed against a source": [writer, part("1", "two", reads=fixed, copartitionGroups=joined([0], [0]))],
        "unequal fixed": [writer, part("1", reads=fixed, copartitionGroups=joined([], [0, 1]))],
        "changelog of another size": [part("0", "two", state=[topic("three")])],
    }
    for name, parts in cases.items():
        yield line(name, Group(cluster, name).join("a", topology={"epoch": 0, "subtopologies": parts}))
    yield line("not ready", Group(cluster, "unequal fixed").describe())


def internal_topics(cluster: Cluster) -> Lines:
    configs = [{"key": "cleanup.policy", "value": "compact"}, {"key": "retention.ms", "value": "7"}]
    state = [topic("log", topicConfigs=configs)]
    group = Group(
        cluster,
        "internal",
        part("0", "two", "three", writes=["wide", "narrow", "fixed"]),
        part("1", reads=[topic("wide")], state=state),
        part("2", "two", reads=[topic("narrow")], copartitionGroups=joined([0], [0])),
        part("3", reads=[topic("fixed", 4, replicationFactor=1)], state=[topic("log2")]),
    )
    yield line("join", group.join("a", userEndpoint={"host": "h", "port": 1}))
    yield line("ready", group.until("a", 2, "missing", is_there=False)["activeTasks"])
    yield line("describe", group.describe(includeAuthorizedOperations=True)["topology"])
    for name in ("wide", "narrow", "fixed", "log", "log2"):
        yield f"{name}: {len(cluster.partitions(name))} partitions"
    failing = Group(cluster, "failing", part("0", "two", state=[topic("big", replicationFactor=2)]))
    failing.join("a")
    yield line("failing", failing.until("a", 2, "Creation failed")["status"])


def hand_over(cluster: Cluster) -> Lines:
    group = Group(cluster, "app", part("0", "two", state=[topic("state")]))
    group.configure("streams.num.standby.replicas", "1")
    tags, offsets = [{"key": "zone", "value": "z"}], [{"subtopologyId": "0", "partition": 1, "offset": 7}]
    yield line("a joins", group.join("a", userEndpoint={"host": "a", "port": 1}, clientTags=tags, rackId="r"))
    yield line("b joins", group.join("b", userEndpoint={"host": "b", "port": 2}, instanceId="i"))
    yield line("a is told", group.beat("a", 2, taskOffsets=offsets, taskEndOffsets=offsets))
    yield line("describe", group.describe())
    yield group.commit("a", 2, 1)
    yield line("a revokes", group.beat("a", 2, **owning([0], [1])))
    yield line("the answer was lost", group.beat("a", 2, **owning([0], [1])))
    yield line("b gets its task", group.beat("b", 3, instanceId="i", endpointInformationEpoch=2))
    for sender in (("a", 2, 0), ("a", 2, 1), ("a", 1, 0), ("a", 4, 0), ("a", 3, 1), ("x", 3, 0), ("", -1, 0)):
        yield group.commit(*sender)
    yield group.commit("a", 3, 0, version=8)
    yield group.commit("a", 2, 0, name="state")
    for member, epoch in (("a", 3), ("a", 2), ("x", 3), (None, -1), (None, 3)):
        yield group.fetch(member, epoch)
    yield line("the instance is taken", group.join("c", instanceId="i"))
    yield line("b restarts", group.beat("b", -2, instanceId="i"))
    yield line("b returns as c", group.join("c", instanceId="i", processId="b"))
    yield line("b is fenced", group.beat("b", 3, instanceId="i"))
    yield line("describe", group.describe(0))


def statuses(cluster: Cluster) -> Lines:
    group = Group(cluster, "statuses")
    group.configure("streams.initial.rebalance.delay.ms", "600000")
    group.configure("streams.rack.aware.assignment.tags", "zone,cell")
    yield line("a joins", group.join("a", clientTags=[{"key": "cell", "value": "1"}]))
    yield line("b joins in version 0", group.join("b", version=0))
    yield line("a shuts all down", group.beat("a", -1, shutdownApplication=True))
    yield line("b hears of it", group.beat("b", 1, version=0))
    yield line("b leaves", group.beat("b", -1))
    yield line("describe", group.describe())
    slow = Group(cluster, "slow")
    slow.configure("streams.assignment.interval.ms", "15000")
    slow.join("a")
    yield line("within the interval", slow.join("b"))


def other_kinds(cluster: Cluster) -> Lines:
    group = Group(cluster, "kinds")
    consumer = {"groupId": "kinds", "memberId": "a", "rebalanceTimeoutMs": 1000, "topicPartitions": []}
    classic = {"groupId": "kinds", "sessionTimeoutMs": 60_000, "protocolType": "consumer"}
    partitions = [{"partitionIndex": 0}]
    # This makes an empty classic group, which the first member converts.
    yield group.commit("", -1, 0)
    for step in ("with a member", "empty"):
        answer = group.join("a") if step == "with a member" else group.beat("a", -1)
        yield line(step, answer["memberEpoch"])
        yield line("consumer", group.ask("ConsumerGroupHeartbeat", 1, subscribedTopicNames=[], **consumer))
        topics = [{"name": name, "partitions": partitions} for name in ("two", "three")]
        answer = group.ask("OffsetDelete", 0, groupId="kinds", topics=topics)
        yield line("delete offsets", sorted(answer["topics"], key=lambda each: each["name"]))
        listed = group.ask("ListGroups", 5)["groups"]
        yield line("listed", [each for each in listed if each["groupId"] == "kinds"])
        answer = group.ask("JoinGroup", 5, protocols=[{"name": "range", "metadata": b""}], **classic)
        yield f"classic: {ERRORS[answer['errorCode']]}"
    wait_for("the conversion", lambda: group.describe()["errorCode"] or None)
    yield line("describe a classic group", group.describe())
    group.name = consumer["groupId"] = "consumers"
    group.ask("ConsumerGroupHeartbeat", 1, subscribedTopicNames=["two"], **consumer)
    yield line("join a consumer group", group.join("a"))


def descriptions(cluster: Cluster) -> Lines:
    group = Group(cluster, "described")
    fields = {"sourceTopics": ["two", "two"], "sinkTopic": "out", "stores": ["s"], "successors": ["n", "n"]}
    nodes = [{"name": f"node{kind}", "nodeType": kind, **fields} for kind in (1, 2, 3, 4)]

    def push(*stores: Struct, count: int = 3, **sender: Any) -> Struct:
        subtopologies = [{"subtopologyId": "0", "nodes": nodes[:count]}]
        description = {"subtopologies": subtopologies, "globalStores": list(stores)}
        sender = {"groupId": group.name, "memberId": "a", **sender}
        return group.ask(
            "StreamsGroupTopologyDescriptionUpdate", 0, topologyDescription=description, **sender
        )

    def described() -> str:
        answer = group.describe(includeTopologyDescription=True)
        return line("describe", [answer["topologyDescriptionStatus"], answer["topologyDescription"]])

    yield line("no group", push())
    yield line("asked", [group.join(member)["topologyDescriptionRequired"] for member in "ab"])
    yield described()
    yield line("no member", [push(memberId=""), push(memberId="x")])
    yield line("other epoch", push(topologyEpoch=1))
    yield line("unknown node", push(count=4))
    yield line("bad store", push({"source": nodes[1], "processor": nodes[0]}))
    yield line("good", push({"source": nodes[0], "processor": nodes[1]}))
    yield described()


def tool(cluster: Cluster) -> Lines:
    group = Group(cluster, "tool", part("0", "two", state=[topic("tool-store-changelog")]))
    group.join("a")
    for partition in (0, 1):
        yield group.commit("a", 2, partition)
    with contextlib.closing(Shell(cluster)) as shell:
        yield shell("streams-groups --list --state", sorted_lines)
        for view in ("--state", "--state --verbose", "--members", "--members --verbose", "--offsets"):
            yield shell(f"streams-groups --describe --group tool {view}", sorted_lines)
        reset = "streams-groups --reset-offsets --group tool --input-topic two --to-earliest --execute"
        delete_offsets = "streams-groups --delete-offsets --group tool --input-topic two"
        for _ in ("with a member", "empty"):
            yield shell(reset, sorted_lines)
            yield shell(delete_offsets, sorted_lines)
            yield shell("streams-groups --delete --group tool --delete-all-internal-topics")
            group.beat("a", -1)
        yield shell("streams-groups --describe --group tool")


def compact_offsets(cluster: Cluster) -> None:
    """Commits one offset until the first of these commits, and so all before it, has been cleaned."""
    group = Group(cluster, "filler")
    settings = {"segment.ms": "100", "min.cleanable.dirty.ratio": "0"}
    configs = [{"name": key, "configOperation": 0, "value": value} for key, value in settings.items()]
    resource = {"resourceType": 2, "resourceName": "__consumer_offsets", "configs": configs}
    expect(group.ask("IncrementalAlterConfigs", 1, resources=[resource])["responses"][0]["errorCode"], 0)

    def fetch(offset: int) -> Struct:
        partitions = [{"fetchOffset": offset, "partitionMaxBytes": 1 << 20}]
        answer = group.ask("Fetch", 12, topics=[{"topic": "__consumer_offsets", "partitions": partitions}])
        return dict(answer["responses"][0]["partitions"][0])

    first = fetch(0)["highWatermark"]

    def is_cleaned() -> bool | None:
        group.commit("", -1, 0)
        return wire.read_batches(fetch(first)["records"])[0][0] > first or None

    wait_for("the compaction of __consumer_offsets", is_cleaned)


def exchange(cluster: Cluster) -> None:
    """The stable group of `hand_over` stays as it is when either software loads its compacted log."""
    group = Group(cluster, "app", part("0", "two", state=[topic("state")]))

    def state() -> list[Any]:
        beats = [group.beat("a", 3), group.beat("c", 3, instanceId="i")]
        described = group.describe()
        assignments = [member["assignment"] for member in described["members"]]
        changes = [(beat["errorCode"], beat["memberEpoch"], beat["activeTasks"]) for beat in beats]
        return [changes, described["groupState"], described["groupEpoch"], assignments]

    before = state()
    expect(before[:3], [[(0, 3, None)] * 2, "Stable", 3], "the group")
    for kind in (APACHE, KAVKA):
        compact_offsets(cluster)
        cluster.exchange(1, kind)
        expect(state(), before, f"the group under {kind}")
        # The other software loads these records next.
        expect(group.beat("c", -2, instanceId="i")["errorCode"], 0)
        expect(group.join("c", instanceId="i", processId="b")["memberEpoch"], 3)


def main() -> None:
    with uniform_cluster(KIND, 1, PROPERTIES) as cluster:
        for name, partitions in (("two", 2), ("three", 3), ("state", 2), ("tool-store-changelog", 2)):
            cluster.create_topic(name, partitions)
        Group(cluster, "any").ask("FindCoordinator", 3, key="any")
        for lines in (bad_requests, bad_topologies, internal_topics, hand_over, statuses, other_kinds):
            compare(cluster, f"streams-{lines.__name__.replace('_', '-')}", lines(cluster))
        compare(cluster, "streams-descriptions", descriptions(cluster))
        compare(cluster, "streams-groups-tool", tool(cluster))
        if KIND == KAVKA:
            check("raw", "streams group under Apache Kafka and back", lambda: exchange(cluster))
    finish()


if __name__ == "__main__":
    main()
