"""Sets up share groups for tests."""

from collections.abc import Mapping

from asking import ask_any, set_configs
from cluster import Cluster

GROUP_RESOURCE = 32
STATE_TOPIC = "__share_group_state"


def properties(brokers: int) -> dict[str, object]:
    """Members join quickly, and a group may have short locks."""
    return {
        "group.share.assignment.interval.ms": 0,
        "group.share.heartbeat.interval.ms": 500,
        "group.share.min.heartbeat.interval.ms": 500,
        "group.share.min.record.lock.duration.ms": 1000,
        "share.coordinator.state.topic.min.isr": min(2, brokers),
        "share.coordinator.state.topic.num.partitions": 3,
        "share.coordinator.state.topic.replication.factor": min(3, brokers),
    }


def create_queue(
    cluster: Cluster, name: str, partitions: int = 1, configs: Mapping[str, object] | None = None
) -> None:
    """Creates a topic, which the group of the same name reads from its beginning."""
    # The settings come first, so that a broker that knows the topic knows them too.
    values = {"share.auto.offset.reset": "earliest", **(configs or {})}
    set_configs(cluster.live_brokers()[0], GROUP_RESOURCE, name, values)
    cluster.create_topic(name, partitions)


def lags(cluster: Cluster, name: str, partitions: int = 1) -> list[int]:
    group = {"groupId": name, "topics": [{"topicName": name, "partitions": list(range(partitions))}]}
    answer = ask_any(cluster.live_brokers(), "DescribeShareGroupOffsets", 1, groups=[group])
    return [each["lag"] for topic in answer["groups"][0]["topics"] for each in topic["partitions"]]
