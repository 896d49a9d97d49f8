"""Orders and their keys, as Confluent's serializers for Python write and read them."""

import importlib
import json
import subprocess
import sys
import tempfile
from functools import cache
from pathlib import Path
from typing import Any

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format

from python_client import Json
from results import expect
from senders import Record

SCHEMAS = Path(__file__).resolve().parent / "schemas"
FORMATS = ("AVRO", "PROTOBUF", "JSON")
CUSTOMER = {"name": "Šárka", "email": "sarka@example.com"}
# The lines repeat, since librdkafka does not compress what would get no smaller.
LINES = [{"item": "cup", "price": 4.5}, {"item": "jug", "price": 12.25}] * 10
ORDER = {
    "customer": CUSTOMER,
    "state": "PAID",
    "stock": {"cup": 3, "jug": -1},
    "lines": LINES,
    "card": "1234 5678",
    "placed": "2026-01-31T09:00:00Z",
}
ONLY_IN_PROTOBUF = {
    "notes": {"floor": 3, "bells": ["left", None, True]},
    "gift": {"@type": "type.googleapis.com/proto.Order.Line", "item": "card"},
    "shelves": [-1, 300],
}


@cache
def order_message() -> Any:
    with tempfile.TemporaryDirectory() as out:
        protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", f"--python_out={out}"]
        subprocess.run([*protoc, "customer.proto", "order.proto"], cwd=SCHEMAS, check=True)
        sys.path.append(out)
        return importlib.import_module("order_pb2").Order


def text_of(name: str, kind: str) -> str:
    return (SCHEMAS / f"{name}.{'avsc' if kind == 'AVRO' else 'json'}").read_text()


def reference_of(kind: str) -> Json:
    name = "avro.Customer" if kind == "AVRO" else "customer.json"
    return {"name": name, "subject": name, "version": 1}


class Orders:
    """The serializers of one topic. They register their schemas when they write their first record."""

    def __init__(self, url: str, topic: str, kind: str, config: Json | None = None) -> None:
        self.topic, self.kind = topic, kind
        client = SchemaRegistryClient({"url": url})
        naming = {key: value for key, value in (config or {}).items() if key == "subject.name.strategy"}
        if kind == "PROTOBUF":
            types = (order_message().Line, order_message())
            self.writers = [ProtobufSerializer(each, client, config) for each in types]
            self.readers = [ProtobufDeserializer(each, naming, client) for each in types]
            return
        customer, reference = Schema(text_of("customer", kind), kind), SchemaReference(**reference_of(kind))
        client.register_schema(reference.subject, customer)
        # The topic's name makes this a schema with a new id.
        order = json.loads(text_of("order", kind)) | {"doc" if kind == "AVRO" else "description": topic}
        schemas = (customer, Schema(json.dumps(order), kind, [reference]))
        writer, reader = (
            (AvroSerializer, AvroDeserializer) if kind == "AVRO" else (JSONSerializer, JSONDeserializer)
        )
        self.writers = [
            writer(schema_registry_client=client, schema_str=each, conf=config) for each in schemas
        ]
        self.readers = [reader(schema_registry_client=client, schema_str=None, conf=naming) for _ in schemas]

    def contents(self, number: int) -> list[Any]:
        order = {"id": number, **ORDER}
        if self.kind != "PROTOBUF":
            return [CUSTOMER, order]
        message = json_format.ParseDict(order | ONLY_IN_PROTOBUF, order_message()())
        return [message.lines[0], message]

    def contexts(self, record: Record) -> list[SerializationContext]:
        parts = (MessageField.KEY, MessageField.VALUE)
        return [SerializationContext(self.topic, part, record.headers) for part in parts]

    def record(self, number: int) -> Record:
        record = Record(self.topic, None, None)
        parts = zip(self.writers, self.contents(number), self.contexts(record), strict=True)
        record.key, record.value = (write(content, context) for write, content, context in parts)
        return record

    def expect_order(self, record: Record, number: int) -> None:
        parts = zip(self.readers, (record.key, record.value), self.contexts(record), strict=True)
        expect([read(data, context) for read, data, context in parts], self.contents(number), "the record")
