"""Sends requests about share groups to their coordinators, and words the answers for a transcript."""

import uuid
from typing import Any

import wire
from cluster import Cluster, Node, Struct, kafka_uuid, wait_for

ERRORS: dict[int, str] = wire.error_names()
PASSING = ("COORDINATOR_NOT_AVAILABLE", "NOT_COORDINATOR", "COORDINATOR_LOAD_IN_PROGRESS")
GROUP_KEY, SHARE_KEY = 0, 2
# The requests to the share coordinator, with their latest versions.
INITIALIZE, READ = ("InitializeShareGroupState", 0), ("ReadShareGroupState", 0)
WRITE, DELETE = ("WriteShareGroupState", 1), ("DeleteShareGroupState", 0)
SUMMARY = ("ReadShareGroupStateSummary", 1)


class ShareClient:
    """The names of its topics and groups begin with `prefix`, which transcripts leave out."""

    def __init__(self, cluster: Cluster, prefix: str) -> None:
        self.cluster = cluster
        self.prefix = prefix
        self.topic_ids: dict[str, uuid.UUID] = {}
        # A client that may not look for a coordinator sends all its requests here.
        self.fixed_node: Node | None = None

    def name(self, short: str) -> str:
        return self.prefix + short if short.strip() else short

    def create_topic(self, short: str, partitions: int) -> None:
        self.cluster.create_topic(self.name(short), replicas=[[1 + each % 2] for each in range(partitions)])
        answer = self.cluster[1].ask("Metadata", 12, topics=[{"name": self.name(short)}])
        self.topic_ids[short] = answer["topics"][0]["topicId"]
        self.cluster.wait_for_metadata()

    def text(self, value: Any) -> str:
        """Names error codes and topic ids, and sorts lists of topics, whose order is chance."""
        if isinstance(value, dict):
            named = {**value, "errorCode": ERRORS[value["errorCode"]]} if "errorCode" in value else value
            fields = (f"{key}={self.text(each)}" for key, each in named.items() if key != "throttleTimeMs")
            return "{" + " ".join(fields) + "}"
        if isinstance(value, list):
            items = [self.text(each) for each in value]
            is_chance = any(isinstance(each, str) or "topicId" in str(each) for each in value)
            return "[" + ", ".join(sorted(items) if is_chance else items) + "]"
        if isinstance(value, uuid.UUID):
            names = [short for short, topic_id in self.topic_ids.items() if topic_id == value]
            return f"id-of-{names[0]}" if names else f"id-{value.int}"
        return str(value).replace(self.prefix, "")

    def coordinator(self, key_type: int, key: str) -> Node:
        def find() -> Node | None:
            answer = self.cluster[1].ask("FindCoordinator", 6, keyType=key_type, coordinatorKeys=[key])
            return self.cluster.nodes.get(answer["coordinators"][0]["nodeId"])

        return self.fixed_node or wait_for(f"the coordinator of {key}", find)

    def ask_settled(self, node: Node, name: str, version: int, **fields: Any) -> Struct:
        """Asks again while the coordinator loads."""

        def ask() -> Struct | None:
            answer = node.ask(name, version, **fields)
            return None if any(error in self.text(answer) for error in PASSING) else answer

        return wait_for(f"an answer to {name}", ask, 30)

    def ask_group(self, group: str, name: str, version: int, **fields: Any) -> Struct:
        return self.ask_settled(self.coordinator(GROUP_KEY, self.name(group)), name, version, **fields)

    def state_coordinator(self, group: str, topic_id: uuid.UUID, partition: int) -> Node:
        return self.coordinator(SHARE_KEY, f"{self.name(group)}:{kafka_uuid(topic_id)}:{partition}")

    def state(self, api: tuple[str, int], group: str, topic: str, partition: int, **fields: Any) -> Struct:
        """Sends one operation to its share coordinator, and returns the partition's result."""
        topic_id = self.topic_ids.get(topic, uuid.UUID(int=1))
        topics = [{"topicId": topic_id, "partitions": [{"partition": partition, **fields}]}]
        node = self.state_coordinator(group, topic_id, partition)
        answer = self.ask_settled(node, *api, groupId=self.name(group), topics=topics)
        result: Struct = answer["results"][0]["partitions"][0]
        return result

    def heartbeat(
        self, group: str, member: str, epoch: int, topics: list[str] | None = None, **fields: Any
    ) -> Struct:
        names = None if topics is None else [self.name(topic) for topic in topics]
        fields |= {"memberId": member, "memberEpoch": epoch, "subscribedTopicNames": names}
        return self.ask_group(group, "ShareGroupHeartbeat", 1, groupId=self.name(group), **fields)

    def settle(self, group: str, member: str, epoch: int, topics: list[str], partitions: int) -> Struct:
        """Sends heartbeats until the member has so many partitions."""

        def beat() -> Struct | None:
            nonlocal epoch
            answer = self.heartbeat(group, member, epoch, topics)
            assert answer["errorCode"] == 0, answer
            epoch = answer["memberEpoch"]
            assigned = sum(len(topic["partitions"]) for topic in answer["assignment"]["topicPartitions"])
            return answer if assigned == partitions else None

        return wait_for(f"{partitions} partitions for {member}", beat, 30)


def batches(*ranges: tuple[int, int, int, int]) -> list[Struct]:
    """Each range is its first and last offset, its state and its delivery count."""
    names = ("firstOffset", "lastOffset", "deliveryState", "deliveryCount")
    return [dict(zip(names, each, strict=True)) for each in ranges]
