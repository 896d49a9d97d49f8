"""Starts this kavka on data that a released one left behind, and compares what clients see.

Each folder here is named after a release. It holds the data after a stop (clean) and after a kill (killed),
and what clients saw of both (expected.json). The data of ab45b5c is one node's, with two log directories.
Later data is a cluster's, with a dynamic quorum, ACLs and a SCRAM user. From 0d84acc on it also has a share
group, and a tiered topic whose store is the folder `bucket`. From a76a609 on, the first node also runs a
schema registry.
"""

import contextlib
import fcntl
import functools
import hashlib
import json
import os
import pathlib
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from typing import Any

from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    Producer,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
    OffsetSpec,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)

from cluster import KINDS, PATIENCE_SECONDS, Cluster, Node, wait_for
from released_schemas import LISTENER, avro, fill_registry, observe_registry, register, wait_for_registry
from results import check, expect, finish
from servers import Server, free_ports, kavka_binary

HERE = pathlib.Path(__file__).resolve().parent
AGAINST = "apache" if os.environ.get("COMPAT_AGAINST") == "apache" else "kavka"
NEW_RELEASE = os.environ.get("RELEASED_STORE")
# The stored records and offsets keep their timestamps, and must outlast any number of years.
NO_EXPIRY = {"log.retention.ms": -1, "offsets.retention.minutes": 50_000_000}
PROPERTIES = {
    **NO_EXPIRY,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 2,
    "log.cleaner.backoff.ms": 500,
    "log.cleaner.min.cleanable.ratio": 0.01,
}
CLUSTER_PROPERTIES = {
    **PROPERTIES,
    "group.initial.rebalance.delay.ms": 0,
    "min.insync.replicas": 2,
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
TIERED_PROPERTIES = {
    "rlmm.config.remote.log.metadata.topic.num.partitions": 2,
    "share.coordinator.state.topic.num.partitions": 2,
    "remote.log.manager.task.interval.ms": 500,
    "log.retention.check.interval.ms": 500,
    "log.initial.task.delay.ms": 500,
    "log.segment.delete.delay.ms": 0,
}
# The metadata log of a dynamic quorum holds the voters' addresses, so these ports cannot be chosen freely.
CONTROLLER_PORTS = {1: 57093, 2: 57103, 3: 57113}
START = 1_760_000_000_000  # the timestamp of the first record


def key(i: int) -> bytes | None:
    return None if i % 7 == 0 else f"key-{i % 25:04d}".encode()


def value(i: int) -> bytes | None:
    return None if i % 11 == 5 and i % 7 else (f"value {i} é漢 " * (1 + i % 9)).encode()


def headers(i: int) -> list[tuple[str, str | bytes | None]] | None:
    return [("n", str(i).encode()), ("n", None), ("ключ", b"")] if i % 6 == 0 else None


def send(
    bootstrap: str,
    topic: str,
    count: int,
    first: int = 0,
    keyed: bool = False,
    config: dict[str, Any] | None = None,
) -> None:
    producer = Producer(
        {"bootstrap.servers": bootstrap, "batch.num.messages": 10, "linger.ms": 5, **(config or {})}
    )
    for i in range(first, first + count):
        producer.produce(
            topic,
            value(i),
            key(i) if not keyed else f"key-{i % 25:04d}".encode(),
            partition=i % 2 if topic == "plain" else 0,
            timestamp=START + i * 1000,
            headers=headers(i),
        )
        if i % 10 == 9:
            producer.flush(30)
    assert producer.flush(30) == 0


def transactions(bootstrap: str, first: int) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "t-1"})
    producer.init_transactions(30)
    for n in range(4):
        producer.begin_transaction()
        for i in range(first + n * 5, first + n * 5 + 5):
            producer.produce(
                "transactional", value(i), f"t{n}".encode(), partition=0, timestamp=START + i * 1000
            )
        producer.flush(30)
        (producer.abort_transaction if n % 2 else producer.commit_transaction)(30)


def fill(bootstrap: str) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    small = {"segment.bytes": str(1 << 20), "index.interval.bytes": "0"}
    topics = [
        NewTopic("plain", 2, 3, config=small),
        NewTopic("transactional", 1, 3),
        NewTopic("idempotent", 1, 3),
        NewTopic("empty", 2, 3),
        NewTopic(
            "compacted",
            1,
            3,
            config={"cleanup.policy": "compact", "segment.ms": "60000", "max.compaction.lag.ms": "1000"},
        ),
        NewTopic("head-deleted", 1, 3),
        NewTopic(
            "append-time",
            1,
            3,
            config={"message.timestamp.type": "LogAppendTime", "compression.type": "zstd"},
        ),
        *(NewTopic(f"codec-{codec}", 1, 3) for codec in ("gzip", "snappy", "lz4", "zstd")),
    ]
    for future in admin.create_topics(topics).values():
        future.result()
    send(bootstrap, "plain", 400)
    for codec in ("gzip", "snappy", "lz4", "zstd"):
        send(bootstrap, f"codec-{codec}", 60, config={"compression.type": codec})
    send(bootstrap, "idempotent", 50, config={"enable.idempotence": True})
    send(bootstrap, "head-deleted", 100)
    send(bootstrap, "append-time", 40)
    send(bootstrap, "compacted", 300, keyed=True)
    transactions(bootstrap, 0)
    for future in admin.delete_records([TopicPartition("head-deleted", 0, 33)]).values():
        future.result()
    change = ConfigResource(
        ConfigResource.Type.TOPIC,
        "plain",
        incremental_configs=[
            ConfigEntry("retention.bytes", "123456789", incremental_operation=AlterConfigOpType.SET)
        ],
    )
    for future in admin.incremental_alter_configs([change]).values():
        future.result()
    for protocol in ("classic", "consumer"):
        consumer = Consumer(
            {
                "bootstrap.servers": bootstrap,
                "group.id": f"group-{protocol}",
                "group.protocol": protocol,
                "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
            }
        )
        consumer.subscribe(["plain"])
        while not consumer.assignment():
            consumer.poll(1)
        consumer.commit(
            offsets=[
                TopicPartition("plain", 0, 17, metadata=f"from {protocol}"),
                TopicPartition("plain", 1, 42),
            ],
            asynchronous=False,
        )
        consumer.close()


def is_compacted(log_dir: pathlib.Path) -> bool:
    checkpoint = log_dir / "cleaner-offset-checkpoint"
    return checkpoint.exists() and "\ncompacted 0 " in checkpoint.read_text()


def observe(bootstrap: str) -> dict[str, Any]:
    """What a client sees of all user topics and groups."""
    admin = AdminClient({"bootstrap.servers": bootstrap})
    answer: dict[str, Any] = {}
    topics = {n: t for n, t in admin.list_topics(timeout=10).topics.items() if not n.startswith("_")}
    for name, topic in sorted(topics.items()):
        for partition in sorted(topic.partitions):
            here = TopicPartition(name, partition)
            offsets = {
                label: admin.list_offsets({here: spec})[here].result().offset
                for label, spec in (("earliest", OffsetSpec.earliest()), ("latest", OffsetSpec.latest()))
            }
            entry = dict(offsets)
            for isolation in ("read_committed", "read_uncommitted"):
                reader = Consumer(
                    {
                        "bootstrap.servers": bootstrap,
                        "group.id": "reader",
                        "isolation.level": isolation,
                        "enable.partition.eof": True,
                        "check.crcs": True,
                        # The end of a partition is reported only by a fetch that comes back empty.
                        "fetch.wait.max.ms": 10,
                        "enable.auto.commit": False,
                    }
                )
                reader.assign([TopicPartition(name, partition, offsets["earliest"])])
                digest, count, last = hashlib.sha256(), 0, {}
                while True:
                    message = reader.poll(10)
                    if message is None:
                        sys.exit(f"{name}-{partition}: no answer in 10 s")
                    if message.error():
                        break
                    when = None if name == "append-time" else message.timestamp()[1]
                    digest.update(
                        repr(
                            (message.offset(), message.key(), message.value(), message.headers(), when)
                        ).encode()
                    )
                    count += 1
                    last[message.key()] = message.value()
                reader.close()
                # Compaction goes on after the start, so only each key's last value is certain.
                entry[isolation] = (
                    {
                        k.decode(): hashlib.sha256(v).hexdigest()[:8]
                        for k, v in sorted(last.items())
                        if v is not None
                    }
                    if name == "compacted"
                    else [count, digest.hexdigest()[:16]]
                )
            answer[f"{name}-{partition}"] = entry
        resource = ConfigResource(ConfigResource.Type.TOPIC, name)
        configs = admin.describe_configs([resource])[resource].result()
        answer[f"{name} configs"] = {
            k: c.value
            for k, c in sorted(configs.items())
            if str(c.source) in ("1", "ConfigSource.DYNAMIC_TOPIC_CONFIG")
        }
        answer[f"{name} id"] = str(
            next(iter(admin.describe_topics(TopicCollection([name])).values())).result().topic_id
        )
    for group in ("group-classic", "group-consumer"):
        result = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result()
        answer[group] = sorted([p.topic, p.partition, p.offset, p.metadata] for p in result.topic_partitions)
    return answer


def add_acls_and_user(bootstrap: str) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    topic = (ResourceType.TOPIC, "plain", ResourcePatternType.LITERAL)
    groups = (ResourceType.GROUP, "group-", ResourcePatternType.PREFIXED)
    acls = [
        AclBinding(*topic, "User:reader", "*", AclOperation.READ, AclPermissionType.ALLOW),
        AclBinding(*groups, "User:reader", "127.0.0.2", AclOperation.ALL, AclPermissionType.DENY),
    ]
    credential = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 8192)
    user = UserScramCredentialUpsertion("reader", credential, b"made-up")
    for future in [*admin.create_acls(acls).values(), *admin.alter_user_scram_credentials([user]).values()]:
        future.result()


def run_tool(cluster: Cluster, words: str) -> str:
    command = [kavka_binary(), *words.split(), "--bootstrap-server", cluster.bootstrap]
    return subprocess.check_output(command, text=True, timeout=PATIENCE_SECONDS)


def add_tiered_topic(cluster: Cluster) -> None:
    configs = {"remote.storage.enable": "true", "local.retention.ms": 1000, "segment.ms": 60_000}
    cluster.create_topic("tiered", configs=configs)
    send(cluster.bootstrap, "tiered", 300)
    words = "get-offsets --topic tiered --time earliest-local"
    wait_for("local segments to go", lambda: int(run_tool(cluster, words).split(":")[-1]) >= 200)


def add_share_group(cluster: Cluster) -> None:
    cluster.create_topic("queue")
    send(cluster.bootstrap, "queue", 50)
    run_tool(cluster, "configs --alter --group workers --add-config share.auto.offset.reset=earliest")
    cluster.wait_for_metadata()
    run_tool(cluster, "console-share-consumer --group workers --topic queue --max-messages 20")


def observe_cluster(cluster: Cluster) -> dict[str, Any]:
    """What `observe` sees, and the ACLs, the users, the share group and the schemas."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    anything = AclBindingFilter(
        ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY
    )
    acls = [
        [acl.restype.name, acl.name, acl.resource_pattern_type.name]
        + [acl.principal, acl.host, acl.operation.name, acl.permission_type.name]
        for acl in admin.describe_acls(anything).result()
    ]
    users = {
        name: [[each.mechanism.name, each.iterations] for each in user.scram_credential_infos]
        for name, user in admin.describe_user_scram_credentials().result().items()
    }
    answer = observe(cluster.bootstrap) | {"acls": sorted(acls), "users": users}
    if "queue id" in answer:
        answer["workers"] = run_tool(cluster, "share-groups --describe --offsets --group workers").split()
    if LISTENER in cluster[1].properties:
        answer |= observe_registry(wait_for_registry(cluster))
    return answer


def can_bind_controller_ports() -> bool:
    """The system may have lent one of them to a client of another test."""
    for port in CONTROLLER_PORTS.values():
        socket.create_server(("127.0.0.1", port)).close()
    return True


@contextlib.contextmanager
def running_cluster(data: pathlib.Path) -> Iterator[Cluster]:
    """Runs three nodes on the folders in `data`, which it formats if there are none, and kills them."""
    nodes = [
        Node(each, KINDS[AGAINST], properties={"log.dirs": data / f"node-{each}"}, controller_port=port)
        for each, port in CONTROLLER_PORTS.items()
    ]
    properties: dict[str, object] = {**CLUSTER_PROPERTIES}
    if is_new := not data.exists():
        (data / "bucket").mkdir(parents=True)
    if is_new or (data / "node-1/_schemas-0").exists():
        nodes[0].properties[LISTENER] = f"127.0.0.1:{free_ports(1)[0]}"
        nodes[0].properties["kavka.schema.registry.allow.insecure"] = "true"
    if (data / "bucket").exists():
        properties |= {**TIERED_PROPERTIES, "kavka.remote.storage.url": data / "bucket"}
    with (
        open(pathlib.Path(tempfile.gettempdir()) / f"kavka-released-ports-{os.getuid()}", "a") as ports,
        contextlib.closing(Cluster(nodes, properties=properties)) as cluster,
    ):
        fcntl.flock(ports, fcntl.LOCK_EX)
        wait_for("the controllers' ports to be free", can_bind_controller_ports)
        try:
            if is_new:
                cluster.format()
            cluster.start()
            cluster.wait_for_metadata()
            for topic in cluster[1].ask("Metadata", 12, topics=None)["topics"]:
                cluster.wait_for_full_isr(topic["name"])
            yield cluster
        except Exception:
            print(cluster.log_tail())
            raise


def make(release: pathlib.Path) -> None:
    release.mkdir()
    expected = {}
    with running_cluster(release / "clean") as cluster:
        add_acls_and_user(cluster.bootstrap)
        fill(cluster.bootstrap)
        add_tiered_topic(cluster)
        add_share_group(cluster)
        fill_registry(wait_for_registry(cluster))
        wait_for("the cleaner", lambda: all(map(is_compacted, release.glob("clean/node-*"))))
        expected["clean"] = observe_cluster(cluster)
        for node in cluster.brokers:
            assert node.process
            # Stopped one at a time, the last node would wait for a quorum.
            node.process.terminate()
        cluster.stop()
    shutil.copytree(release / "clean", release / "killed")
    with running_cluster(release / "killed") as cluster:
        send(cluster.bootstrap, "plain", 37, first=400)
        transactions(cluster.bootstrap, 100)
        register(wait_for_registry(cluster), "late", avro("Late", n="int"))
        expected["killed"] = observe_cluster(cluster)
    # These files only hold space, and git cannot compress their random bytes.
    for reserve in release.glob("*/*/.kavka_reserve"):
        reserve.unlink()
    (release / "expected.json").write_text(json.dumps(expected, indent=1))


def observe_single_node(data: pathlib.Path) -> dict[str, Any]:
    properties = PROPERTIES | {"log.dirs": f"{data}/a,{data}/b"}
    node = Server(AGAINST, data.parent, "".join(f"{name}={each}\n" for name, each in properties.items()))
    try:
        return observe(node.start().bootstrap)
    finally:
        node.stop()


def opens_whole(data: pathlib.Path, expected: dict[str, Any]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        copy = pathlib.Path(folder) / "data"
        shutil.copytree(data, copy, copy_function=shutil.copyfile)
        if (copy / "node-1").exists():
            with running_cluster(copy) as cluster:
                found = observe_cluster(cluster)
        else:
            found = observe_single_node(copy)
    for name in sorted(expected.keys() | found.keys()):
        expect(found.get(name), expected.get(name), name)


def main() -> None:
    if NEW_RELEASE:
        make(HERE / NEW_RELEASE)
    paths = sorted(HERE.glob(f"{NEW_RELEASE or '*'}/expected.json"))
    assert paths, "no released data was found"
    # Apache Kafka has no store of its own. The family tiered-storage tests it with Aiven's plug-in.
    paths = [path for path in paths if AGAINST == "kavka" or not (path.parent / "clean/bucket").exists()]
    for path in paths:
        for name, expected in json.loads(path.read_text()).items():
            test = functools.partial(opens_whole, path.parent / name, expected)
            check("released", f"data of {path.parent.name}, {name}", test)
    finish()


if __name__ == "__main__":
    main()
