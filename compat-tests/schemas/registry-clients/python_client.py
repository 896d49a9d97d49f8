"""confluent-kafka for Python: its serializers, and its calls that administer a registry."""

from base64 import b64decode, b64encode
from collections.abc import Callable
from typing import Any

from confluent_kafka import schema_registry
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory

from results import expect

Json = dict[str, Any]
HEADER = "__value_schema_id"


def order_class(request: Json) -> Any:
    files = descriptor_pb2.FileDescriptorSet.FromString(b64decode(request["descriptors"])).file
    return message_factory.GetMessages(files)["shop.Order"]


def schema_of(request: Json) -> Schema:
    return Schema(request["schema"], request["format"], [SchemaReference(**request["reference"])])


def write(request: Json) -> Json:
    client, kind, record = SchemaRegistryClient({"url": request["url"]}), request["format"], request["record"]
    config = {}
    if request["variant"] == "guid":
        config["schema.id.serializer"] = schema_registry.header_schema_id_serializer
    if kind == "PROTOBUF":
        record = json_format.ParseDict(record, order_class(request)())
        serializer = ProtobufSerializer(type(record), client, config)
    else:
        client.register_schema(request["reference"]["subject"], Schema(request["referenced"], kind))
        make = AvroSerializer if kind == "AVRO" else JSONSerializer
        serializer = make(schema_registry_client=client, schema_str=schema_of(request), conf=config)
    headers: dict[str, bytes] = {}
    value = serializer(record, SerializationContext(request["topic"], MessageField.VALUE, headers))
    return {"value": b64encode(value).decode(), "header": b64encode(headers.get(HEADER, b"")).decode()}


def read(request: Json) -> Json:
    client, value = SchemaRegistryClient({"url": request["url"]}), b64decode(request["value"])
    headers = {HEADER: b64decode(request["header"])} if request["header"] else None
    context = SerializationContext(request["topic"], MessageField.VALUE, headers)
    if request["format"] == "PROTOBUF":
        deserializer = ProtobufDeserializer(order_class(request), schema_registry_client=client)
        return dict(json_format.MessageToDict(deserializer(value, context)))
    make = AvroDeserializer if request["format"] == "AVRO" else JSONDeserializer
    return dict(make(schema_registry_client=client, schema_str=None)(value, context))


def expect_refusal(code: int, call: Callable[..., object], *arguments: object) -> None:
    try:
        answer = call(*arguments)
    except SchemaRegistryError as error:
        answer = error.error_code
    expect(answer, code, f"{call.__name__}{arguments}")


SMALL, LARGE, TEXT = Schema('"int"'), Schema('"long"'), Schema('"string"')


def config_and_compatibility(url: str) -> None:
    client, subject = SchemaRegistryClient({"url": url}), "levels/a b"
    client.register_schema(subject, SMALL)
    expect(client.get_compatibility(), "BACKWARD")
    expect_refusal(40408, client.get_config, subject)
    expect([client.test_compatibility(subject, schema) for schema in (LARGE, TEXT)], [True, False])
    client.set_compatibility(subject, "FULL_TRANSITIVE")
    expect(client.get_compatibility(subject), "FULL_TRANSITIVE")
    expect(client.test_compatibility_all_versions(subject, LARGE, verbose=True), False)
    expect_refusal(409, client.register_schema, subject, LARGE)
    expect(str(client.delete_config(subject).compatibility_level), "FULL_TRANSITIVE")
    expect(client.register_schema(subject, LARGE), client.get_latest_version(subject).schema_id)
    expect_refusal(42201, client.register_schema, subject, Schema('"number"'))


def modes(url: str) -> None:
    client, subject = SchemaRegistryClient({"url": url}), "modes"
    expect(client.get_global_mode(), "READWRITE")
    expect(client.update_mode(subject, "READONLY"), "READONLY")
    expect(client.get_mode(subject), "READONLY")
    expect_refusal(42205, client.register_schema, subject, SMALL)
    expect(client.delete_mode(subject), "READONLY")
    client.register_schema(subject, SMALL)
    expect_refusal(42205, client.update_mode, subject, "IMPORT")
    expect(client.update_mode(subject, "IMPORT", force=True), "IMPORT")


def deletes(url: str) -> None:
    client, subject = SchemaRegistryClient({"url": url}), "deletes"
    ids = [client.register_schema(subject, schema) for schema in (SMALL, LARGE)]
    expect_refusal(40407, client.delete_version, subject, 1, True)
    expect(client.delete_version(subject, 1), 1)
    expect(client.get_versions(subject), [2])
    expect(client.get_versions(subject, deleted_only=True), [1])
    expect(client.delete_subject(subject), [2])
    client.clear_caches()
    expect(client.get_schema(ids[1]).schema_str, LARGE.schema_str)
    expect([client.get_subjects(subject, deleted) for deleted in (False, True)], [[], [subject]])
    expect(client.delete_subject(subject, permanent=True), [1, 2])
    expect_refusal(40401, client.get_versions, subject, True)
    expect(len(client.get_referenced_by("address.avsc", 1)), 1)
    expect_refusal(42206, client.delete_subject, "address.avsc")


def contexts(url: str) -> None:
    client, inside = (SchemaRegistryClient({"url": url + path}) for path in ("", "/contexts/.team"))
    expect(inside.register_schema("texts", TEXT), 1, "the first id of a context")
    expect(client.lookup_schema(":.team:texts", TEXT).schema_id, 1)
    expect(client.get_contexts(), [".", ".team"])
    expect(client.get_subjects_by_schema_id(1, ":.team:"), [":.team:texts"])
    expect(client.get_schema(1, ":.team:texts").schema_str, TEXT.schema_str)
    expect_refusal(40401, client.get_versions, "texts")


ADMINISTRATION = (config_and_compatibility, modes, deletes, contexts)
