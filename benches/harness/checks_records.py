"""The orders of `production` as Confluent's serializers write them, and their schemas.

Each schema is derived from one order, so it cannot differ from the records.
"""

import dataclasses
import functools
import json
import struct
from pathlib import Path
from typing import Any

from harness.production_clients import pool
from harness.registry import compact

AVRO, PROTOBUF, JSON = "Avro", "Protobuf", "JSON"


@dataclasses.dataclass(frozen=True)
class Records:
    schema_id: int
    schema: str
    example: bytes
    # Each line has a value in hexadecimal.
    path: Path


def with_catalog(order: dict[str, Any]) -> dict[str, Any]:
    """A binary format has no field names. These fields take their place, and compress about as well."""

    def described(item: dict[str, Any]) -> dict[str, Any]:
        return item | {
            "category": "home-and-living/bestsellers",
            "image": f"https://images.example.com/products/{item['name'].replace(' ', '-')}.jpg",
            "warehouse": "central-europe",
            "status": "reserved",
            "tax": {"rate": 21, "kind": "standard"},
        }

    return order | {"items": [described(item) for item in order["items"]]}


@functools.cache
def varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def avro_type(name: str, value: object) -> object:
    """All fields are optional, as in schemas that have evolved."""
    if isinstance(value, dict):
        fields = [{"name": key, "type": ["null", avro_type(key, each)]} for key, each in value.items()]
        return {"type": "record", "name": name.title(), "fields": fields}
    if isinstance(value, list):
        return {"type": "array", "items": avro_type(name, value[0])}
    return "long" if isinstance(value, int) else "string"


def avro(value: Any) -> bytes:
    if isinstance(value, str):
        return varint(len(value) << 1) + value.encode()
    if isinstance(value, dict):
        return b"".join(b"\2" + avro(each) for each in value.values())
    if isinstance(value, list):
        return varint(len(value) << 1) + b"".join(map(avro, value)) + b"\0"
    return varint(value << 1)


def protobuf_type(name: str, message: dict[str, Any]) -> str:
    lines = []
    for number, (key, value) in enumerate(message.items(), 1):
        label, example = ("repeated ", value[0]) if isinstance(value, list) else ("", value)
        kind = "int64" if isinstance(example, int) else "string"
        if isinstance(example, dict):
            kind = key.title()
            lines.append(protobuf_type(kind, example))
        lines.append(f"{label}{kind} {key} = {number};")
    return f"message {name} {{ {' '.join(lines)} }}"


def protobuf(message: dict[str, Any]) -> bytes:
    parts = []
    for number, value in enumerate(message.values(), 1):
        for each in value if isinstance(value, list) else [value]:
            if isinstance(each, int):
                parts += [varint(number << 3), varint(each)]
            else:
                body = each.encode() if isinstance(each, str) else protobuf(each)
                parts += [varint(number << 3 | 2), varint(len(body)), body]
    return b"".join(parts)


def json_type(value: object) -> object:
    if isinstance(value, dict):
        fields = {key: json_type(each) for key, each in value.items()}
        return {"type": "object", "properties": fields, "required": [*value], "additionalProperties": False}
    if isinstance(value, list):
        return {"type": "array", "items": json_type(value[0])}
    return {"type": "integer" if isinstance(value, int) else "string"}


@functools.cache
def records(form: str) -> Records:
    texts = [line.split("\t")[1] for line in pool().read_text().splitlines()]
    first, orders = json.loads(texts[0]), (with_catalog(json.loads(text)) for text in texts)
    if form == AVRO:
        schema, payloads = compact(avro_type("order", with_catalog(first))), list(map(avro, orders))
    elif form == PROTOBUF:
        schema = f'syntax = "proto3"; {protobuf_type("Order", with_catalog(first))}'
        # The zero names the schema's first message.
        payloads = [b"\0" + protobuf(order) for order in orders]
    else:
        schema, payloads = compact(json_type(first)), [text.encode() for text in texts]
    schema_id = (AVRO, PROTOBUF, JSON).index(form) + 1
    prefix, path = struct.pack(">xi", schema_id), pool().with_name(f"checks-records-{form}")
    path.write_text("\n".join((prefix + payload).hex() for payload in payloads))
    return Records(schema_id, schema, prefix + payloads[0], path)
