"""Starts a registry, and asks it through Confluent's REST API."""

import contextlib
import http.client
import json
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

import servers
from cluster import wait_for
from results import unique


class Registry:
    def __init__(self, url: str, schema_type: str = "AVRO") -> None:
        self.connection = http.client.HTTPConnection(urlsplit(url).netloc, timeout=60)
        self.schema_type = schema_type

    def ask(self, path: str, schema: str | None = None, references: Any = ()) -> Any:
        body = {"schemaType": self.schema_type, "schema": schema, "references": references}
        method, data = ("GET", None) if schema is None else ("POST", json.dumps(body).encode())
        self.connection.request(method, path, data, {"Content-Type": "application/json"})
        response = self.connection.getresponse()
        answer = json.load(response)
        assert response.status == 200, f"{path}: {answer} for {schema}"
        return answer

    def register(self, schema: str, references: Any = (), query: str = "") -> tuple[str, int]:
        """Returns a new subject, and the id of the schema."""
        subject = unique("subject")
        return subject, self.ask(f"/subjects/{subject}/versions{query}", schema, references)["id"]

    def text(self, subject: str, query: str = "") -> str:
        return str(self.ask(f"/subjects/{subject}/versions/1{query}")["schema"])

    def reference(self, name: str, schema: str) -> Any:
        return {"name": name, "subject": self.register(schema)[0], "version": 1}

    def verdict(self, subject: str, reader: str) -> Any:
        return self.ask(f"/compatibility/subjects/{subject}/versions/1?verbose=true", reader)


@contextlib.contextmanager
def start_registry() -> Iterator[tuple[str, str]]:
    """Starts a node that has a registry, and gives the registry's URL and the broker's address."""
    address = f"127.0.0.1:{servers.free_ports(1)[0]}"

    def is_ready() -> bool:
        with contextlib.suppress(OSError, AssertionError):
            return bool(Registry(f"http://{address}").register('"null"'))
        return False

    # The libraries judge what is truly safe, which is what the strict verdicts promise.
    settings = f"kavka.schema.registry.listener={address}\nkavka.schema.registry.compatibility.strict=true\n"
    with servers.Server("kavka", extra_properties=settings) as server:
        wait_for("the registry", is_ready)
        yield f"http://{address}", server.bootstrap
