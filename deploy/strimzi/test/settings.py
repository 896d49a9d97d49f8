"""Compares what the nodes describe with the operator's file, and with what Apache Kafka has described."""

import re
from typing import Any

import shapes
from operated import OperatedCluster
from shapes import BROKERS, NODES, Node
from tools import wait_until

BROKER_RESOURCE, DEFAULT_SOURCE, DOUBLE_TYPE, SET, DELETE = 4, 5, 6, 0, 1
# The operator leaves out three keys, and those that Kafka's table lacks. On a pure controller it looks only
# at a list of keys, so this test is stricter there.
NOT_COMPARED = re.compile(
    r"broker\.id|broker\.rack|advertised\.listeners|super\.users|(listener\.name|config\.providers|kavka)\..*"
)
DYNAMIC = {
    "log.retention.ms": "86400000",
    "log.cleaner.min.cleanable.ratio": "0.40",
    "max.connections": "900",
}

# The value and the source of each key, by the moment and the node.
Survey = dict[tuple[str, str], dict[str, tuple[str | None, int]]]


def _describe(cluster: OperatedCluster, node: Node) -> dict[str, Any]:
    resource = {"resourceType": BROKER_RESOURCE, "resourceName": str(node.id), "configurationKeys": None}
    answer = cluster.ask(node, "DescribeConfigs", 4, resources=[resource], includeSynonyms=True)
    cluster.assert_no_secret_in(str(answer))
    return {entry["name"]: entry for entry in answer["results"][0]["configs"]}


def _differences(cluster: OperatedCluster, node: Node) -> set[str]:
    """The keys that the operator would set or delete. For a read-only one it would restart the pod."""
    wanted, described = shapes.server_config(cluster.resource, node), _describe(cluster, node)

    def agrees(key: str) -> bool:
        if key not in described:
            return False
        if key not in wanted:
            return bool(described[key]["configSource"] == DEFAULT_SOURCE)
        parse = float if described[key]["configType"] == DOUBLE_TYPE else str
        return parse(described[key]["value"]) == parse(wanted[key])

    return {key for key in {*wanted, *described} if not NOT_COMPARED.fullmatch(key) and not agrees(key)}


def assert_settled(cluster: OperatedCluster, expected: frozenset[str] = frozenset()) -> None:
    for node in NODES:
        assert (found := _differences(cluster, node)) == expected, f"{node.name} differs in {found}."


def _reconfigure(cluster: OperatedCluster, config: dict[str, str]) -> None:
    cluster.change(config=config)
    assert_settled(cluster, frozenset(DYNAMIC))
    operation = SET if config else DELETE
    changes = [{"name": key, "configOperation": operation, "value": config.get(key)} for key in DYNAMIC]
    resource = {"resourceType": BROKER_RESOURCE, "resourceName": "", "configs": changes}
    cluster.ask(BROKERS[0], "IncrementalAlterConfigs", 1, resources=[resource])
    wait_until("no node differs", lambda: not any(_differences(cluster, node) for node in NODES), seconds=30)


def survey(cluster: OperatedCluster) -> Survey:
    """The operator must find no difference after a start, a dynamic change, and the removal of that."""
    found: Survey = {}
    for moment, config in (("started", None), ("changed", DYNAMIC), ("changed back", {})):
        if config is not None:
            _reconfigure(cluster, config)
        assert_settled(cluster)
        for node in NODES:
            entries = _describe(cluster, node).items()
            found[moment, node.name] = {key: (each["value"], each["configSource"]) for key, each in entries}
    return found


def assert_alike(apache: Survey, kavka: Survey) -> None:
    """kavka follows Apache Kafka 4.4, but no key that 4.3 knows too needs an exception."""
    for place, theirs in apache.items():
        ours = kavka[place]
        common = theirs.keys() & ours.keys()
        assert len(common) > 300, f"{place}: Only {len(common)} keys are common."
        different = {key: (theirs[key], ours[key]) for key in common if theirs[key] != ours[key]}
        assert not different, f"{place}: {different}"
    print(f"  {len(common)} keys are common, and alike.")
