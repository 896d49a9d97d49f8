"""Moves an application under load from Apache Kafka to kavka, with its schemas."""

import contextlib
import json
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import servers
from application import GROUPS, PARTITIONS, TOPICS, Application
from cluster import Cluster, Struct, wait_for
from mirror_tool import Mirror, background
from results import expect
from witness import Side

MONEY = {"schema": json.dumps({"type": "fixed", "name": "Money", "size": 8})}
ORDER_VERSIONS = "subjects/orders-value/versions"


def rest(url: str, path: str, body: Struct | None = None, method: str | None = None) -> Any:
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(
        f"{url}/{path}", data, {"Content-Type": "application/json"}, method=method
    )
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
        return json.load(response)


@contextlib.contextmanager
def registry(side: Side, log: Path) -> Iterator[str]:
    address = f"127.0.0.1:{servers.free_ports(1)[0]}"
    flags = ["--bootstrap-server", side.address, "--listen", address]
    with background([servers.kavka_binary(), "schema-registry", *flags], log):
        yield f"http://{address}"


def order_schema(version: int) -> Struct:
    notes = [{"name": f"note{number}", "type": "string", "default": ""} for number in range(version)]
    record = {"type": "record", "name": "Order", "fields": [{"name": "price", "type": "Money"}, *notes]}
    return {"schema": json.dumps(record), "references": [{"name": "Money", "subject": "money", "version": 1}]}


def register_schemas(url: str) -> None:
    # The first id stays unused, so a copy that numbers the schemas anew is noticed.
    wait_for("the registry", lambda: rest(url, "subjects/gone/versions", {"schema": '"int"'}))
    for path in ("subjects/gone", "subjects/gone?permanent=true"):
        rest(url, path, method="DELETE")
    rest(url, "subjects/money/versions", MONEY)
    rest(url, ORDER_VERSIONS, order_schema(1))
    rest(url, "config/orders-value", {"compatibility": "FULL"}, "PUT")


def expect_schemas(old: str, new: str) -> None:
    for path in ("subjects/money/versions/1", f"{ORDER_VERSIONS}/1", f"{ORDER_VERSIONS}/2"):
        original, copy = rest(old, path), rest(new, path)
        for field in ("id", "schema", "references"):
            expect(copy.get(field), original.get(field), f"the {field} of {path}")
    expect(rest(new, "config/orders-value")["compatibilityLevel"], "FULL")
    assert rest(new, ORDER_VERSIONS, order_schema(3))["id"] > original["id"]


def wait_for_growth(side: Side, topic: str, beyond: list[int]) -> None:
    wait_for(f"{topic} to grow at {side.address}", lambda: sum(side.offsets(topic)) > sum(beyond) + 100)


def run_at_source(application: Application, mirror: Mirror, source: Side, copy: Side) -> None:
    """The copier is killed twice. The readers end before the writers, so that each group has work left."""
    with application.ordering(source):
        with application.billing(source):
            with application.mailing(source):
                application.wait_for_progress()
                mirror.call("check", says="Nothing stands in the way")
                with mirror.copying():
                    wait_for_growth(copy, "invoices", source.offsets("invoices"))
                    wait_for("a position", lambda: any(it > 0 for it in copy.positions("billing", "orders")))
                    mirror.call("promote", "--topics", ".*", "--wait", "0", says="still has members", code=1)
            with mirror.copying():
                wait_for_growth(copy, "invoices", source.offsets("invoices"))
        wait_for_growth(source, "orders", source.offsets("orders"))


def move(bootstrap: str, destination: Cluster, schema_store: Cluster) -> None:
    """The source's registry keeps its topic in `schema_store`."""
    source, copy, directory = Side(bootstrap), Side(destination.bootstrap), destination.directory
    application = Application(directory)
    with (
        registry(Side(schema_store.bootstrap), directory / "old-registry.log") as old,
        registry(copy, directory / "new-registry.log") as new,
    ):
        for topic in TOPICS:
            source.create(topic, PARTITIONS)
        register_schemas(old)
        wait_for("the destination's registry", lambda: rest(new, "config"))
        registries = {"source.schema.registry.url": old, "destination.schema.registry.url": new}
        # A registry that keeps its topic in the source is found without being named.
        is_found = bootstrap == schema_store.bootstrap
        mirror = Mirror("move", bootstrap, destination, {} if is_found else registries)
        run_at_source(application, mirror, source, copy)
        with mirror.copying():
            copy.expect_copy_of(source, *TOPICS)
            mirror.call("verify", says="is equal to the source")
            rest(old, ORDER_VERSIONS, order_schema(2))
            mirror.call("promote", "--topics", ",".join(TOPICS))
        expect_schemas(old, new)
        mirror.call("reverse", says="is not kavka", code=1)
        expect(set(source.topics()) - {"_schemas"}, set(TOPICS), "the source's topics")
    for group, topic in GROUPS.items():
        expect(copy.positions(group, topic), source.positions(group, topic), f"the positions of {group}")
    with application.billing(copy), application.mailing(copy):
        with application.ordering(copy):
            application.wait_for_progress()
        wait_for("the last invoice", lambda: len(set(application.mailed)) >= application.ordered)
    application.judge(copy)
