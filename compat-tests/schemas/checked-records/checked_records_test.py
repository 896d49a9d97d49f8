"""Keys and values have a `full` check, and the producers of Java and of librdkafka write to them.

Maven Central lacks Confluent's serializers for Java. So Java's producer sends what the serializers for Python
have written, and also Avro from Confluent's Java client, by the agent of the family registry-clients.
"""

import itertools
import signal
import subprocess
from base64 import b64decode
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from urllib.request import urlopen

from confluent_kafka import Consumer, KafkaError, TopicPartition, schema_registry
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

import jvm
import servers
import share_groups
from cluster import KAVKA, PATIENCE_SECONDS, Cluster, uniform_cluster, wait_for
from python_client import Json
from results import check, expect, finish
from schema_registry_test import start_agent
from senders import Librdkafka, Record, Sender
from serialized_orders import FORMATS, Orders, reference_of, text_of

HERE = Path(__file__).resolve().parent
HTML = b"<html><body>502 Bad Gateway</body></html>"
# A codec's place here is its number in a batch.
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
FAULTS = ("HTML", "another topic's id", "a made-up id", "a wrong payload", "a wrong key")
# The payloads are an order that ends early, a field that the schema lacks, and an id that is too small.
WRONG_PAYLOADS = {"AVRO": b"\x02", "PROTOBUF": b"\0\xf8\x07\x01", "JSON": b'{"id":0,"customer":{"name":"a"}}'}
VARIANTS: dict[str, Json] = {
    "prefix": {},
    "header": {"schema.id.serializer": schema_registry.header_schema_id_serializer},
    "record-name": {"subject.name.strategy": schema_registry.record_subject_name_strategy},
    "topic-record-name": {"subject.name.strategy": schema_registry.topic_record_subject_name_strategy},
}
NUMBERS = itertools.count(1)


class Site:
    """A node, which checks the topics of `checked` by the registry at `url`."""

    def __init__(self, stack: ExitStack, checked: str, url: str, properties: Json) -> None:
        lists = {f"kavka.schema.check.{part}.full": checked for part in ("keys", "values")}
        self.cluster: Cluster = stack.enter_context(uniform_cluster(KAVKA, 1, lists | properties))
        self.bootstrap, self.url = self.cluster.bootstrap, url
        config = {"bootstrap.servers": self.bootstrap, "group.id": "readers", "enable.auto.commit": False}
        config |= {"enable.partition.eof": True, "fetch.wait.max.ms": 10}
        self.consumers = {
            level: stack.enter_context(Consumer(config | {"isolation.level": f"read_{level}"}))
            for level in ("committed", "uncommitted")
        }

    def orders(self, topic: str, kind: str, config: Json | None = None) -> Orders:
        self.cluster.create_topic(topic)
        return Orders(self.url, topic, kind, config)

    def read(self, topic: str, level: str = "uncommitted") -> list[Record]:
        consumer, records = self.consumers[level], []
        # Otherwise librdkafka asks for a new topic's leader only at its next full second.
        consumer.list_topics(topic, PATIENCE_SECONDS)
        consumer.assign([TopicPartition(topic, 0, 0)])
        while not (message := consumer.poll(PATIENCE_SECONDS)).error():
            records.append(Record(topic, message.key(), message.value(), dict(message.headers() or [])))
        consumer.unassign()
        expect(message.error().code(), KafkaError._PARTITION_EOF, f"the end of {topic}")
        return records

    def first_codec(self, topic: str) -> str:
        asked = [{"topic": topic, "partitions": [{"partition": 0, "partitionMaxBytes": 1 << 20}]}]
        batch = self.cluster[1].ask("Fetch", 12, topics=asked)["responses"][0]["partitions"][0]["records"]
        return CODECS[int(batch[22]) & 7]

    def tool(self, *arguments: object) -> None:
        run_kavka(*arguments, "--bootstrap-server", self.bootstrap)


def run_kavka(*arguments: object) -> None:
    subprocess.run([servers.kavka_binary(), *map(str, arguments)], check=True, timeout=PATIENCE_SECONDS)


def start_kavka(stack: ExitStack, *arguments: object) -> subprocess.Popen[bytes]:
    process = stack.enter_context(subprocess.Popen([servers.kavka_binary(), *map(str, arguments)]))
    stack.callback(process.kill)
    return process


def store(sender: Sender, *records: Record) -> list[Record]:
    expect(sender.write(*records), ["stored"] * len(records), "the outcomes")
    return list(records)


def expect_refusal(sender: Sender, outcome: str, reason: str) -> None:
    wanted = f"InvalidRecordException: {reason}" if sender.name == "java" else "INVALID_RECORD"
    assert wanted in outcome, f"expected {wanted!r}, got {outcome!r}"


def refuses_html(site: Site, sender: Sender, topic: str) -> None:
    sender.open(site.bootstrap)
    expect_refusal(sender, sender.write(Record(topic, None, HTML))[0], "The value names no schema")


def passes(site: Site, sender: Sender, kind: str, variant: str) -> None:
    orders = site.orders(f"shop-{variant}-{kind}-{sender.name}", kind, VARIANTS[variant])
    record = orders.record(7)
    expect(len(record.headers), 2 if variant == "header" else 0, "the number of headers")
    written = store(sender, record, replace(record, value=None), replace(record, key=None))
    read = site.read(orders.topic)
    expect(read, written, "the topic")
    orders.expect_order(read[0], 7)
    # Without this, the records could have passed because their topic is not checked.
    expect_refusal(sender, sender.write(Record(orders.topic, None, HTML))[0], "The value names no schema")


def avro_of_java_passes(site: Site, java: Sender, agent: Callable[[Json], Json]) -> None:
    orders = site.orders("shop-avro-of-java", "AVRO")
    order = orders.contents(7)[1]
    request = {"url": site.url, "topic": orders.topic, "record": order, "reference": reference_of("AVRO")}
    request |= {"schema": text_of("order", "AVRO"), "referenced": text_of("customer", "AVRO")}
    java.open(site.bootstrap)
    store(java, Record(orders.topic, None, b64decode(agent(request | {"action": "write"})["value"])))
    (record,) = site.read(orders.topic)
    expect(agent(request | record.as_json() | {"action": "read"}), order, "the order")


def spoil(site: Site, orders: Orders, fault: str) -> tuple[Record, str]:
    """A record with the fault, and the beginning of the broker's reason."""
    record = orders.record(next(NUMBERS))
    assert record.key and record.value
    if fault == "HTML":
        return replace(record, value=HTML), "The value names no schema"
    if fault == "a wrong key":
        reason = f"The key does not fit its schema {int.from_bytes(record.key[:5])}."
        return replace(record, key=record.key[:-1]), reason
    if fault == "a wrong payload":
        reason = f"The value does not fit its schema {int.from_bytes(record.value[:5])}."
        return replace(record, value=record.value[:5] + WRONG_PAYLOADS[orders.kind]), reason
    number = 999_999
    if fault == "another topic's id":
        texts = {"AVRO": '"string"', "PROTOBUF": 'syntax = "proto3"; message Note {}', "JSON": "{}"}
        other = Schema(texts[orders.kind], orders.kind)
        number = SchemaRegistryClient({"url": site.url}).register_schema(f"notes-{orders.kind}-value", other)
    reason = f"The value names the schema {number}, which is not in the subject {orders.topic}-value."
    return replace(record, value=number.to_bytes(5) + record.value[5:]), reason


def refuses_the_batch(site: Site, sender: Sender, orders: Orders, fault: str) -> None:
    wrong, reason = spoil(site, orders, fault)
    first, bad, last = sender.write(orders.record(next(NUMBERS)), wrong, orders.record(next(NUMBERS)))
    expect_refusal(sender, bad, reason)
    # Python's delivery reports have the batch's error for each record, so only Java tells which was bad.
    for outcome in (first, last):
        wanted = "part of a batch" if sender.name == "java" else "INVALID_RECORD"
        assert wanted in outcome, f"a good record of the batch got {outcome!r}"


def goes_on(site: Site, sender: Sender, codec: str, in_transactions: bool) -> None:
    """The faults rotate, so that the five codecs together have each fault in each format."""
    name = f"shop-{sender.name}-{codec}-{'transactions' if in_transactions else 'idempotent'}"
    sender.open(
        site.bootstrap, {"compression.type": codec} | ({"transactional.id": name} if in_transactions else {})
    )

    def transaction(action: str) -> None:
        if in_transactions:
            sender.ask(action)

    for turn, kind in enumerate(FORMATS, CODECS.index(codec)):
        orders = site.orders(f"{name}-{kind}", kind)
        transaction("begin")
        before = store(sender, orders.record(next(NUMBERS)))
        refuses_the_batch(site, sender, orders, FAULTS[turn % len(FAULTS)])
        if in_transactions:
            assert "error" in sender.answer({"action": "commit"}), (
                "a transaction with a refused batch was committed"
            )
        transaction("abort")
        if in_transactions and sender.name == "librdkafka":
            # It skips the sequence numbers of the refused batch, and gets a new epoch only by a second abort.
            # It does the same with Apache Kafka, when a compacted topic has refused a record without a key.
            sender.ask("begin")
            sender.write(orders.record(next(NUMBERS)))
            assert "OUT_OF_ORDER_SEQUENCE_NUMBER" in sender.answer({"action": "commit"})["error"]
            sender.ask("abort")
        transaction("begin")
        after = store(sender, orders.record(next(NUMBERS)), orders.record(next(NUMBERS)))
        transaction("commit")
        expect(site.read(orders.topic), before + after, "the stored records")
        expect(site.first_codec(orders.topic), codec, "the codec")
        if in_transactions:
            committed = wait_for("the commit", partial(site.read, orders.topic, "committed"))
            expect(committed, after, "the committed records")


def write_unfit(site: Site, sender: Sender, topic: str) -> list[Record]:
    sender.open(site.bootstrap)
    return store(sender, Record(topic, b"plain", HTML), Record(topic, None, b"\0\0\0\0\x01"))


def start_mirror(stack: ExitStack, source: Site, site: Site, sender: Sender) -> Callable[[], None]:
    """A promotion waits until the source has been quiet for a while, so the rest of this test comes last."""
    topic, file = "shop-mirrored", site.cluster.directory / "mirror.properties"
    source.cluster.create_topic(topic)
    unfit = write_unfit(source, sender, topic)
    sides = f"source.bootstrap.servers={source.bootstrap}\ndestination.bootstrap.servers={site.bootstrap}\n"
    file.write_text(f"{sides}topics={topic}\n")
    start_kavka(stack, "mirror", "run", file)
    wait_for("the copy", lambda: site.cluster.partitions(topic) and site.read(topic))
    promotion = start_kavka(stack, "mirror", "promote", "--topics", topic, file)

    def finish_mirror() -> None:
        expect(promotion.wait(PATIENCE_SECONDS), 0, "the promotion's exit code")
        has_copied(site, sender, topic, unfit)

    return finish_mirror


def restores(source: Site, site: Site, sender: Sender) -> None:
    topic, backup = "shop-restored", source.cluster.directory / "backup"
    source.cluster.create_topic(topic)
    unfit = write_unfit(source, sender, topic)
    source.tool("backup", "run", "--once", "--topics", topic, "--to", backup)
    site.tool("restore", "--from", backup)
    has_copied(site, sender, topic, unfit)


def has_copied(site: Site, sender: Sender, topic: str, unfit: list[Record]) -> None:
    refuses_html(site, sender, topic)
    fit = store(sender, Orders(site.url, topic, "AVRO").record(7))
    expect(site.read(topic), unfit + fit, "the copy")


def dead_letters_arrive(site: Site, sender: Sender) -> None:
    topic = "dlq.jobs"
    site.cluster.create_topic(topic, configs={"errors.deadletterqueue.group.enable": "true"})
    share_groups.create_queue(site.cluster, "jobs", configs={"errors.deadletterqueue.topic.name": topic})
    unfit = write_unfit(site, sender, "jobs")
    site.tool("console-share-consumer", "--topic", "jobs", "--group", "jobs", "--reject", "--max-messages", 2)
    wait_for("the dead letters", lambda: len(site.read(topic)) >= len(unfit))
    expect(
        [replace(letter, topic="jobs", headers={}) for letter in site.read(topic)], unfit, "the dead letters"
    )
    refuses_html(site, sender, topic)


def new_schemas_work(site: Site, sender: Sender) -> None:
    sender.open(site.bootstrap)
    for kind in FORMATS:
        orders = site.orders(f"outside-{kind}-{sender.name}", kind)
        store(sender, orders.record(7))
        orders.expect_order(site.read(orders.topic)[0], 7)
    refuses_the_batch(site, sender, orders, "a wrong payload")


def outlasts_the_registry(site: Site, sender: Sender, registry: subprocess.Popen[bytes]) -> None:
    waiting, other = (site.orders(f"outside-{name}-{sender.name}", "AVRO") for name in ("waiting", "other"))
    # Each record gets a batch of its own, so that several are in flight and could change places.
    sender.open(site.bootstrap, {"linger.ms": 0, "batch.size": 400, "retry.backoff.max.ms": 200})
    known = store(sender, other.record(1))
    held = [waiting.record(number) for number in range(1, 11)]
    going_on = [other.record(number) for number in range(2, 12)]
    registry.send_signal(signal.SIGSTOP)
    try:
        sender.send(*itertools.chain(*zip(held, going_on, strict=True)))
        wait_for("the other topic", lambda: set(sender.ask("look")["outcomes"][1::2]) == {"stored"})
        retries = sender.ask("look")["retries"]
        wait_for("further retries", lambda: sender.ask("look")["retries"] > retries + 1)
        expect(sender.ask("look")["outcomes"], ["pending", "stored"] * len(held), "the outcomes")
        expect(site.read(waiting.topic), [], "the waiting topic")
    finally:
        registry.send_signal(signal.SIGCONT)
    expect(set(sender.ask("flush")["outcomes"]), {"stored"}, "the outcomes")
    expect(site.read(waiting.topic), held, "the topic that has waited")
    expect(site.read(other.topic), known + going_on, "the other topic")


def start_sites(stack: ExitStack) -> tuple[Site, Site, subprocess.Popen[bytes]]:
    own, outside = (f"127.0.0.1:{port}" for port in servers.free_ports(2))
    properties = share_groups.properties(1) | {
        "kavka.schema.registry.listener": own,
        "kavka.schema.check.record.names": "shop-record-name-*,shop-topic-record-name-*",
    }
    site = Site(stack, "shop-*,dlq.*", f"http://{own}", properties)
    # This registry's topic is in the first cluster, so the second can learn of schemas only through the URL.
    arguments = ["--bootstrap-server", site.bootstrap, "--listen", outside]
    for setting in ("topic=_outside", "topic.replication.factor=1"):
        arguments += ["--override", f"kafkastore.{setting}"]
    registry = start_kavka(
        stack, "schema-registry", *arguments, "--override", "schema.registry.group.id=outside"
    )
    url = f"http://{outside}"
    second = Site(stack, "outside-*", url, {"kavka.schema.check.registry.url": url})
    wait_for(
        "the registries",
        lambda: all(urlopen(f"{each.url}/subjects").status == 200 for each in (site, second)),
    )
    return site, second, registry


def main() -> None:
    with ExitStack() as stack:
        jars = servers.maven_libs("schema-registry-jars", "schemas/registry-clients")
        source = HERE.parent / "registry-clients" / "Agent.java"
        agent = start_agent(stack, "java", *servers.QUICK_START, "-cp", f"{jars}/*", source)
        java = Sender("java", start_agent(stack, *jvm.command(HERE / "Sender.java", log_level="off")))
        python = Sender("librdkafka", Librdkafka().answer)
        site, second, registry = start_sites(stack)
        finish_mirror = start_mirror(stack, second, site, python)
        for sender in (python, java):
            sender.open(site.bootstrap)
            for kind, variant in itertools.product(FORMATS, VARIANTS):
                test = partial(passes, site, sender, kind, variant)
                check(sender.name, f"{kind} and tombstones pass, {variant}", test)
            for codec, in_transactions in itertools.product(CODECS, (False, True)):
                feature = f"goes on after refusals, {codec}{', in transactions' if in_transactions else ''}"
                check(sender.name, feature, partial(goes_on, site, sender, codec, in_transactions))
            check(
                sender.name, "new schemas of an outside registry", partial(new_schemas_work, second, sender)
            )
            test = partial(outlasts_the_registry, second, sender, registry)
            check(sender.name, "outlasts a stopped registry", test)
        check(java.name, "Avro of Confluent's client passes", partial(avro_of_java_passes, site, java, agent))
        check("kavka", "unfit dead letters arrive", partial(dead_letters_arrive, site, python))
        check("kavka", "restores unfit records", partial(restores, second, site, python))
        check("kavka", "mirrors unfit records", finish_mirror)
    finish()


if __name__ == "__main__":
    main()
