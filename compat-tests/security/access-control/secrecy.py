"""Looks for a test's passwords, keys and tokens in all that a node shows."""

import re
import urllib.request
from collections.abc import Iterable

import servers
from cluster import KAVKA
from secured import SecuredNode

BROKER_RESOURCE = 4


def show_everything(cluster: SecuredNode) -> None:
    """Turns on the debug log and the metrics before the node starts."""
    cluster.node.environment["KAVKA_LOG"] = "debug"
    cluster.properties["kavka.metrics.listener"] = f"127.0.0.1:{servers.free_ports(1)[0]}"


def expect_no_secrets(cluster: SecuredNode, random_secrets: Iterable[str]) -> None:
    """Every password that the tests choose ends with -secret, and their private keys are in *.key files."""
    resources = [
        {"resourceType": BROKER_RESOURCE, "resourceName": name, "configurationKeys": None}
        for name in ("1", "")
    ]
    configs = str(cluster.node.ask("DescribeConfigs", 4, resources=resources, includeSynonyms=True))
    assert "sasl.jaas.config" in configs, configs
    shown = {"DescribeConfigs": configs}
    if cluster.node.kind == KAVKA:
        with urllib.request.urlopen(f"http://{cluster.properties['kavka.metrics.listener']}/metrics") as page:
            shown |= {"the metrics page": page.read().decode(), "the log": cluster.node.log()}
        assert "DEBUG" in shown["the log"], "the log is not at debug level"
    keys = [path.read_text().splitlines()[2] for path in cluster.directory.glob("*/*.key")]
    for secret in filter(None, ["-secret", *keys, *random_secrets]):
        # Rust prints bytes as a list of numbers.
        forms = (secret, secret.encode().hex(), str(list(secret.encode()))[1:-1])
        for place, text in shown.items():
            found = re.search("|".join(map(re.escape, forms)), text)
            assert not found, f"{place} shows a secret: {text[max(0, found.start() - 150) : found.end()]}"
