"""Fills the schema registry of a release, and reads what it holds."""

import json

from cluster import Cluster, Struct, wait_for
from moving import rest

LISTENER = "kavka.schema.registry.listener"


def wait_for_registry(cluster: Cluster) -> str:
    """Returns its URL. It is ready a little later than its node."""
    url = f"http://{cluster[1].properties[LISTENER]}"
    wait_for("the registry", lambda: rest(url, "subjects") is not None)
    return url


def avro(name: str, **types: str) -> str:
    fields = [{"name": field, "type": ["null", kind], "default": None} for field, kind in types.items()]
    return json.dumps({"type": "record", "name": name, "fields": fields})


def register(url: str, subject: str, schema: str, **more: object) -> None:
    rest(url, f"subjects/{subject}/versions", {"schema": schema, **more})


def fill_registry(url: str) -> None:
    register(url, "address", avro("Address", city="string"))
    register(url, "orders-value", avro("Order", id="long"))
    address = {"name": "Address", "subject": "address", "version": 1}
    register(url, "orders-value", avro("Order", id="long", to="Address"), references=[address])
    click = 'syntax = "proto3"; message Click { string page = 1; map<string, int64> counts = 2; }'
    register(url, "clicks-value", click, schemaType="PROTOBUF")
    note = '{"type": "object", "properties": {"text": {"type": "string"}}}'
    register(url, ":.team:notes-value", note, schemaType="JSON")
    for subject in ("hidden", "gone"):
        register(url, subject, avro(subject, n="int"))
        rest(url, f"subjects/{subject}", method="DELETE")
    rest(url, "subjects/gone?permanent=true", method="DELETE")
    rest(url, "config/orders-value", {"compatibility": "FULL_TRANSITIVE"}, "PUT")
    rest(url, "mode/address", {"mode": "READONLY"}, "PUT")


def observe_registry(url: str) -> Struct:
    answer = {
        "subjects": rest(url, "subjects"),
        "level": rest(url, "config/orders-value")["compatibilityLevel"],
        "mode": rest(url, "mode/address")["mode"],
    }
    for subject in rest(url, "subjects?deleted=true"):
        for version in rest(url, f"subjects/{subject}/versions?deleted=true"):
            found = rest(url, f"subjects/{subject}/versions/{version}?deleted=true")
            parts = [found.get(key) for key in ("id", "guid", "schema", "references")]
            answer[f"schema {subject} {version}"] = parts
    return answer
