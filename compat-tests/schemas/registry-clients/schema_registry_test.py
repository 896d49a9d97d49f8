"""Each client writes an order in each of its formats, and each client reads all of them.

The clients of Node.js, Go and Java are agents, which answer each line of JSON with one. The action `write`
gives the `value` and the `header` of a record in Base64, and `read` gives the order. Each request gets a new
client, so that no cache hides the registry. Python's producer and consumer carry all records through topics.
"""

import json
import os
import subprocess
import sys
import tempfile
from base64 import b64decode, b64encode
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from urllib.request import urlopen

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import SchemaRegistryClient

import programs
import python_client
import servers
from cluster import PATIENCE_SECONDS, wait_for
from python_client import HEADER, Json
from results import check, expect, finish

HERE = Path(__file__).resolve().parent
ORDER = {"id": 7, "note": "křehké", "state": "PAID", "items": ["cup", "jug"], "address": {"city": "Praha"}}
SUFFIXES = {"AVRO": "avsc", "PROTOBUF": "proto", "JSON": "json"}

# A case is a format and a variant. With `id` and `guid`, a client gets the files of schemas/, and a record
# names its schema by the id in its value, or by the GUID in a header. With `derived`, the serializer makes a
# schema from the order, as those of Node.js and Go do by default. That schema has an id of its own.
Case = tuple[str, str]
BY_ID, BY_GUID = ([(kind, variant) for kind in SUFFIXES] for variant in ("id", "guid"))
DERIVED = [("AVRO", "derived"), ("JSON", "derived")]
# Go derives a JSON Schema of draft 2020-12, and by default kafkajs's client knows only draft 7.
BEYOND_KAFKAJS = ("kafkajs", "confluent-go", ("JSON", "derived"))


@dataclass
class Client:
    name: str
    answer: Callable[[Json], Json]
    writes: list[Case]
    reads: list[Case]

    def ask(self, action: str, request: Json) -> Json:
        answer = self.answer(request | {"client": self.name, "action": action})
        assert "error" not in answer, answer["error"]
        return answer


def check_flink(java: Client, url: str) -> None:
    schema = {"type": "record", "name": "Note", "fields": [{"name": "note", "type": "string"}]}
    record = {"note": ORDER["note"]}
    answer = java.ask("flink", {"url": url, "schema": json.dumps(schema), "record": record})
    expect(answer, record, "what Flink reads")


def start_agent(stack: ExitStack, *command: object) -> Callable[[Json], Json]:
    pipe = subprocess.PIPE
    agent = stack.enter_context(
        subprocess.Popen([*map(str, command)], stdin=pipe, stdout=pipe, encoding="utf-8")
    )
    stack.callback(agent.kill)

    def answer(request: Json) -> Json:
        assert agent.stdin and agent.stdout
        print(json.dumps(request), file=agent.stdin, flush=True)
        return dict(json.loads(agent.stdout.readline()))

    return answer


def start_clients(stack: ExitStack) -> list[Client]:
    def python(request: Json) -> Json:
        return (python_client.write if request["action"] == "write" else python_client.read)(request)

    both, every = BY_ID + BY_GUID, BY_ID + BY_GUID + DERIVED
    clients = [Client("confluent-py", python, both, every)]
    if not os.environ.get("KAVKA_LONG"):
        return clients
    node = start_agent(stack, *programs.node_command(HERE, HERE / "agent.js"))
    go = start_agent(stack, programs.build_go(HERE / "go", "schema-registry-agent"))
    jars = servers.maven_libs("schema-registry-jars", "schemas/registry-clients")
    java = start_agent(stack, "java", *servers.QUICK_START, "-cp", f"{jars}/*", HERE / "Agent.java")
    return clients + [
        Client("confluent-js", node, every, every),
        Client("confluent-go", go, every, every),
        Client("kafkajs", node, BY_ID, BY_ID + DERIVED),
        Client("franz-go", go, both, every),
        Client("confluent-java", java, [("AVRO", "id")], [("AVRO", "id"), ("AVRO", "derived")]),
    ]


def compile_descriptors() -> str:
    with tempfile.NamedTemporaryFile() as out:
        protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--include_imports", f"-o{out.name}"]
        subprocess.run([*protoc, "order.proto"], cwd=HERE / "schemas", check=True)
        return b64encode(out.read()).decode()


class Registry:
    """A node with a registry, and the records that were written with it."""

    def __init__(self, stack: ExitStack, descriptors: str) -> None:
        address = f"127.0.0.1:{servers.free_ports(1)[0]}"
        node = servers.Server("kavka", extra_properties=f"kavka.schema.registry.listener={address}\n")
        self.config = {"bootstrap.servers": stack.enter_context(node).bootstrap}
        self.url, self.descriptors = f"http://{address}", descriptors
        self.records: dict[tuple[str, Case], Json] = {}
        wait_for("the registry", lambda: urlopen(f"{self.url}/subjects").status == 200)

    def request(self, writer: str, case: Case) -> Json:
        kind, variant = case
        referenced, own = (HERE / "schemas" / f"{name}.{SUFFIXES[kind]}" for name in ("address", "order"))
        name = "shop.Address" if kind == "AVRO" else referenced.name
        return {
            "url": self.url,
            "topic": f"{writer}-{kind}-{variant}",
            "format": kind,
            "variant": variant,
            "schema": own.read_text("utf-8"),
            "referenced": referenced.read_text("utf-8"),
            # Protobuf's serializers register an import under its file's name.
            "reference": {"name": name, "subject": referenced.name, "version": 1},
            "descriptors": self.descriptors,
        }

    def write(self, writer: Client, case: Case) -> None:
        request = self.request(writer.name, case)
        record = request | writer.ask("write", request | {"record": ORDER})
        if (writer.name, case[0]) == ("kafkajs", "PROTOBUF"):
            # This client leaves out the message's index after the id, which all others need.
            value = b64decode(record["value"])
            expect(value[5:7], b"\x08\x07", "the order's first field")
            record["value"] = b64encode(value[:5] + b"\0" + value[5:]).decode()
        self.records[writer.name, case] = record

    def carry_through_topics(self) -> None:
        waiting = {record["topic"]: record for record in self.records.values()}
        admin, producer = AdminClient(self.config), Producer(self.config)
        for creation in admin.create_topics([NewTopic(topic, 1) for topic in waiting]).values():
            creation.result()
        for topic, record in waiting.items():
            headers = {HEADER: b64decode(header)} if (header := record.pop("header", None)) else {}
            producer.produce(topic, b64decode(record.pop("value")), headers=headers)
        expect(producer.flush(PATIENCE_SECONDS), 0, "unsent records")
        with Consumer(self.config | {"group.id": "orders", "enable.auto.commit": False}) as consumer:
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in waiting])
            for message in consumer.consume(len(waiting), PATIENCE_SECONDS):
                header = dict(message.headers() or []).get(HEADER, b"")
                waiting[message.topic()].update(
                    value=b64encode(message.value()).decode(), header=b64encode(header).decode()
                )


def has_the_common_id(registries: list[Registry], writer: str, case: Case) -> None:
    """The record must name the schema that a look-up finds for the text in schemas/."""
    for registry in registries:
        record, client = registry.records[writer, case], SchemaRegistryClient({"url": registry.url})
        first = next(each for (_, other), each in registry.records.items() if other == (case[0], "id"))
        common = client.lookup_schema(f"{first['topic']}-value", python_client.schema_of(first))
        if case[1] == "guid":
            expect(b64decode(record["header"])[:17].hex(), "01" + common.guid.replace("-", ""), "the GUID")
        else:
            expect(b64decode(record["value"])[:5], common.schema_id.to_bytes(5), "the id")
        expect(client.get_versions(record["reference"]["subject"]), [1], "the versions of the reference")


def reads(registries: list[Registry], reader: Client, writer: str, case: Case) -> None:
    for registry in registries:
        order = reader.ask("read", registry.records[writer, case])
        # Go's library for Avro names the branch of a union.
        if reader.name.endswith("-go") and case[0] == "AVRO" and isinstance(order["note"], dict):
            order["note"] = order["note"]["string"]
        expect(order, ORDER)


def main() -> None:
    with ExitStack() as stack:
        clients, descriptors = start_clients(stack), compile_descriptors()
        # A registry keeps the spelling of the first writer. So a second one gets texts before descriptors.
        orders = [clients, clients[::-1]] if len(clients) > 1 else [clients]
        registries = [Registry(stack, descriptors) for _ in orders]
        for number, (registry, writers) in enumerate(zip(registries, orders, strict=True), 1):
            for writer in writers:
                for case in writer.writes:
                    feature = f"writes {' '.join(case)}, registry {number}"
                    check(writer.name, feature, partial(registry.write, writer, case))
            registry.carry_through_topics()
        for writer in clients:
            for case in writer.writes:
                if case not in DERIVED:
                    test = partial(has_the_common_id, registries, writer.name, case)
                    check(writer.name, f"has the common {' '.join(case)}", test)
                for reader in (client for client in clients if case in client.reads):
                    if (reader.name, writer.name, case) == BEYOND_KAFKAJS:
                        continue
                    test = partial(reads, registries, reader, writer.name, case)
                    check(reader.name, f"reads {' '.join(case)} of {writer.name}", test)
        url = registries[0].url
        for calls in python_client.ADMINISTRATION:
            check("confluent-py", calls.__name__.replace("_", " "), partial(calls, url))
        for java in (client for client in clients if client.name == "confluent-java"):
            check(java.name, "import, config and deletes", partial(java.ask, "administer", {"url": url}))
            check(java.name, "Flink's serializers", partial(check_flink, java, url))
    finish()


if __name__ == "__main__":
    main()
