"""Raw requests that are repeated until the node that is in charge has carried them out."""

from collections.abc import Iterator, Mapping
from typing import Any

from cluster import Cluster, Node, Struct, wait_for


def errors_in(value: object) -> Iterator[object]:
    """The error codes at all levels of an answer."""
    if isinstance(value, dict):
        yield from (code for key, code in value.items() if key.endswith("rrorCode") and code)
        value = list(value.values())
    if isinstance(value, list):
        for each in value:
            yield from errors_in(each)


def ask_any(nodes: list[Node], api: str, version: int, /, **fields: Any) -> Struct:
    """Asks the nodes in turn until one, such as the leader or the coordinator, answers without an error."""

    def attempt() -> Struct:
        answers = []
        for node in nodes:
            answers.append(node.ask(api, version, **fields))
            if not any(errors_in(answers[-1])):
                return answers[-1]
        raise OSError(answers)

    return wait_for(f"{api} to succeed", attempt)


def set_configs(node: Node, resource_type: int, name: str, values: Mapping[str, object]) -> None:
    configs = [{"name": key, "value": str(value)} for key, value in values.items()]
    resource = {"resourceType": resource_type, "resourceName": name, "configs": configs}
    ask_any([node], "IncrementalAlterConfigs", 1, resources=[resource])


def produce(cluster: Cluster, topic: str, batch: bytes, transactional_id: str | None = None) -> None:
    data = [{"name": topic, "partitionData": [{"index": 0, "records": batch}]}]
    ask_any(
        cluster.brokers,
        "Produce",
        9,
        transactionalId=transactional_id,
        acks=-1,
        timeoutMs=20_000,
        topicData=data,
    )


def reassign(cluster: Cluster, topic: str, brokers: list[int], partition: int = 0) -> None:
    topics = [{"name": topic, "partitions": [{"partitionIndex": partition, "replicas": brokers}]}]
    ask_any(cluster.brokers, "AlterPartitionReassignments", 0, topics=topics)
