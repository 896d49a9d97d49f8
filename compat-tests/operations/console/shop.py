"""Topics that Confluent's serializers have filled, and its consumer and deserializers to read them back."""

import dataclasses
import datetime
import decimal
import functools
import json
import os
import subprocess
import sys
import tempfile
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import (
    DoubleSerializer,
    IntegerSerializer,
    MessageField,
    SerializationContext,
)
from google.protobuf import descriptor_pb2, json_format, message_factory

import servers
from chromium import HOSTILE
from cluster import PATIENCE_SECONDS, Cluster, wait_for
from results import unique
from secured import password_of

Json = dict[str, Any]
SCHEMAS = servers.ROOT / "compat-tests/schemas/registry-clients/schemas"
# Order number n was placed n hours after 2025-01-31 00:00 UTC.
MIDNIGHT_MS, HOUR_MS = 1_738_281_600_000, 3_600_000
CUSTOMERS = ["Ada", "Adam", "Grace", HOSTILE, "=1+1", "Linus"]
MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
ITEM = {"type": "record", "name": "Item", "fields": [{"name": "sku", "type": "string"}]}
ORDER_FIELDS = [
    {"name": "id", "type": "long"},
    {"name": "customer", "type": "string"},
    {"name": "quantity", "type": "int", "default": 1},
    {"name": "total", "type": ["null", MONEY], "default": None},
    {"name": "placed", "type": {"type": "long", "logicalType": "timestamp-millis"}, "default": 0},
    {"name": "due", "type": {"type": "int", "logicalType": "date"}, "default": 0},
    {"name": "address", "type": ["null", "shop.Address"], "default": None},
    {"name": "items", "type": {"type": "array", "items": ITEM}, "default": []},
]
PARCEL: Json = {"id": 7, "note": HOSTILE, "state": "PAID", "items": ["cup"], "address": {"city": "Plzeň"}}
DELIVERY: Json = {"time": "2025-01-31T13:45:00.120Z", "state": "PAID"}


@dataclasses.dataclass
class Record:
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]] = dataclasses.field(default_factory=list)
    time_ms: int = MIDNIGHT_MS
    partition: int = 0


ODD = [
    Record(b"\xff\x00\n", bytes(range(256)), [("raw", b"\xfe\r\n"), ("raw", b""), ("a=b", None)]),
    Record(None, b"", time_ms=1),
    Record(b"", None, [("", b"no name")]),
    Record(b"lines\r\n", b"\none\r\ntwo\r\x00 "),
    Record(b"null", b'{ "a" : 1.10,\n"b":"\\u00fc", "a": 9223372036854775807 }'),
    Record(b"007", b"=1+1;@A1", [("formula", b"-1")]),
    Record(HOSTILE.encode(), HOSTILE.encode(), [(HOSTILE, HOSTILE.encode())]),
    Record(b'{"base64": "AA=="}', b"\x00\x00\x00\x03\xe7\x02", partition=1),
]


def order(number: int) -> Json:
    return {
        "id": number,
        "customer": CUSTOMERS[number],
        "quantity": 2,
        "total": decimal.Decimal(f"1{number}.30"),
        "placed": datetime.datetime(2025, 1, 31, number, 0, 0, 120_000, datetime.UTC),
        "due": datetime.date(2025, 2, 14),
        "address": {"city": "Zürich" if number == 2 else "Praha"},
        "items": [{"sku": "B-1"}, {"sku": f"A-{number}"}],
    }


@functools.cache
def message_classes() -> Json:
    with tempfile.NamedTemporaryFile() as out:
        protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--include_imports", f"-o{out.name}"]
        subprocess.run([*protoc, "order.proto"], cwd=SCHEMAS, check=True)
        return dict(message_factory.GetMessages(descriptor_pb2.FileDescriptorSet.FromString(out.read()).file))


@dataclasses.dataclass
class Sample:
    """A value with a schema, and a change of one of its fields."""

    topic: str
    offset: int
    # "AVRO", "JSON", or the name of a Protobuf message.
    kind: str
    value: Json
    field: str
    corrected: object


SAMPLES = [
    Sample("orders", 0, "AVRO", order(0), "quantity", 3),
    Sample("parcels", 0, "shop.Order", PARCEL, "id", 8),
    Sample("parcels", 1, "shop.Delivery", DELIVERY, "time", "2026-02-01T00:00:00Z"),
    Sample("documents", 0, "JSON", PARCEL, "note", "křehké"),
    Sample("guids", 0, "AVRO", order(1), "customer", "Eva"),
    Sample("parcels", 2, "shop.Delivery", DELIVERY, "time", "2027-02-01T00:00:00Z"),
]


class Shop:
    def __init__(self, cluster: Cluster, registry_url: str) -> None:
        self.cluster, self.registry_url = cluster, registry_url
        self.config = {"bootstrap.servers": cluster.bootstrap, "log_level": 3}
        self.producer = Producer(self.config | {"enable.idempotence": True})
        login = {"basic.auth.user.info": f"admin:{password_of('admin')}"}
        self.registry = SchemaRegistryClient({"url": registry_url} | login)
        self.written: dict[str, list[Record]] = {}
        self.tool_flags: list[str] = []
        wait_for("the registry", self._registry_answers)
        self._fill()
        self.till = self._fill_ledger()

    def close(self) -> None:
        """Ends the threads of librdkafka, which would otherwise still run while Python exits."""
        del self.producer, self.till

    def _registry_answers(self) -> bool:
        try:
            return self.registry.get_subjects() is not None
        except Exception as error:
            raise OSError(error) from error

    def _schema(self, text: str, kind: str, name: str, file: str) -> Schema:
        self.registry.register_schema(file, Schema((SCHEMAS / file).read_text("utf-8"), kind))
        return Schema(text, kind, [SchemaReference(name, file, 1)])

    def _fill(self) -> None:
        text = json.dumps({"type": "record", "name": "shop.Order", "fields": ORDER_FIELDS})
        avro = self._schema(text, "AVRO", "shop.Address", "address.avsc")
        document = self._schema((SCHEMAS / "order.json").read_text(), "JSON", "address.json", "address.json")
        by_guid = {"schema.id.serializer": header_schema_id_serializer}

        def serialized(topic: str, serializer: Any, value: object) -> Record:
            headers: list[tuple[str, bytes | None]] = []
            context = SerializationContext(topic, MessageField.VALUE, headers)
            return Record(b"key", serializer(value, context), headers)

        def message(name: str, value: Json, config: Json) -> Record:
            kind = message_classes()[name]
            serializer = ProtobufSerializer(kind, self.registry, config)
            return serialized("parcels", serializer, json_format.ParseDict(value, kind()))

        orders = []
        for number in range(len(CUSTOMERS)):
            value = serialized("orders", AvroSerializer(self.registry, avro), order(number)).value
            source = ("source", b"phone" if number == 5 else b"shop")
            time_ms = MIDNIGHT_MS + number * HOUR_MS
            orders.append(Record(f"order-{number}".encode(), value, [source], time_ms, number % 3))
        whole = orders[0].value or b""
        topics = {
            "orders": orders,
            "parcels": [
                message("shop.Order", PARCEL, {}),
                message("shop.Delivery", DELIVERY, {}),
                message("shop.Delivery", DELIVERY, by_guid),
            ],
            "documents": [serialized("documents", JSONSerializer(document, self.registry), PARCEL)],
            "guids": [serialized("guids", AvroSerializer(self.registry, avro, conf=by_guid), order(1))],
            "numbers": [Record(IntegerSerializer()(-42), DoubleSerializer()(2.5))],
            "damaged": [Record(None, value) for value in (whole, whole[:9], ODD[-1].value, orders[2].value)],
            "odd": ODD,
        }
        for name, records in topics.items():
            self.create(name, records)

    def create(self, topic: str, records: list[Record], partitions: int = 3) -> str:
        self.cluster.create_topic(topic, partitions, configs={"retention.ms": -1})
        self.send(topic, records)
        self.written[topic] = records
        return topic

    def fresh(self, *records: Record) -> str:
        return self.create(unique("topic"), list(records))

    def send(self, topic: str, records: list[Record], producer: Any = None) -> None:
        producer, errors = self.producer if producer is None else producer, []
        # Otherwise librdkafka looks for a new topic only after a second.
        producer.list_topics(topic)
        for it in records:
            place = {"partition": it.partition, "timestamp": it.time_ms, "headers": it.headers}
            producer.produce(
                topic, it.value, it.key, on_delivery=lambda error, _: errors.append(error), **place
            )
        assert producer.flush(PATIENCE_SECONDS) == 0 and not any(errors), errors

    def _fill_ledger(self) -> Any:
        """Fills the topic `ledger`, and returns the producer whose transaction is still open."""
        self.create("ledger", [], 1)
        producer = Producer(self.config | {"transactional.id": "till", "transaction.timeout.ms": 600_000})
        producer.init_transactions(PATIENCE_SECONDS)
        ends = {b"kept": producer.commit_transaction, b"undone": producer.abort_transaction}
        for value in (b"kept", b"undone", b"open"):
            producer.begin_transaction()
            self.send("ledger", [Record(None, value)], producer)
            if value in ends:
                ends[value]()
        return producer

    def read(self, topic: str) -> list[Record]:
        """All records, one partition after the other."""
        config = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True}
        consumer, records = Consumer(self.config | config | {"fetch.wait.max.ms": 10}), []
        try:
            left = set(consumer.list_topics(topic).topics[topic].partitions)
            consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in left])
            while left:
                it = consumer.poll(PATIENCE_SECONDS)
                assert it is not None, f"{topic} has no end"
                if it.error():
                    assert it.error().code() == KafkaError._PARTITION_EOF, it.error()
                    left.discard(it.partition())
                else:
                    time_ms = it.timestamp()[1]
                    records.append(Record(it.key(), it.value(), it.headers() or [], time_ms, it.partition()))
        finally:
            consumer.close()
        return sorted(records, key=lambda it: it.partition)

    def deserialized(self, sample: Sample, record: Record) -> Json:
        context = SerializationContext(sample.topic, MessageField.VALUE, record.headers)
        if sample.kind in ("AVRO", "JSON"):
            make = AvroDeserializer if sample.kind == "AVRO" else JSONDeserializer
            return dict(make(schema_registry_client=self.registry, schema_str=None)(record.value, context))
        read = ProtobufDeserializer(message_classes()[sample.kind], schema_registry_client=self.registry)
        return dict(json_format.MessageToDict(read(record.value, context)))

    def expect_correction(self, sample: Sample, record: Record) -> None:
        original = self.written[sample.topic][sample.offset]
        value = self.deserialized(sample, record)
        assert value == sample.value | {sample.field: sample.corrected}, f"{sample} became {value}"
        assert (record.key, record.headers) == (original.key, original.headers), f"{original} became {record}"

    def run(self, words: str, given: str = "", code: int = 0) -> tuple[str, str]:
        """Runs a tool that knows the registry, and returns its stdout and its stderr."""
        command = [str(servers.kavka_binary()), *words.split(), *self.tool_flags]
        done = subprocess.run(
            [*command, "--bootstrap-server", self.cluster.bootstrap],
            input=given.encode(),
            capture_output=True,
            env=os.environ | {"SCHEMA_REGISTRY_URL": self.registry_url},
            timeout=PATIENCE_SECONDS,
            check=False,
        )
        out, notes = done.stdout.decode(), done.stderr.decode()
        assert done.returncode == code, f"{command[1:]} ended with {done.returncode}: {out[:300]}{notes}"
        return out, notes
