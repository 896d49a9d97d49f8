"""Three nodes on which everything expires within about a minute, and a client that lives for one round."""

import contextlib
import dataclasses
import time
import uuid
from collections.abc import Callable, Collection, Mapping
from typing import Any

import secured
import servers
import share_groups
import tiering
import wire
from asking import ask_any, errors_in, set_configs
from certificates import Authority
from cluster import Cluster, Node, Struct, kafka_uuid, wait_for

# The one topic that lasts. It is tiered, so that segments and producers also come and go within one log.
LASTING_TOPIC = "lasting"
GROUP_KEY, TRANSACTION_KEY, SHARE_KEY = range(3)
CLIENT_METRICS_RESOURCE = 16
SESSION_SECONDS = 10
EXPIRY_SECONDS = 20
# The setting counts in minutes.
OFFSETS_SECONDS = 60
IDLE_SECONDS = 30
TIERED_SECONDS = 30
PATIENCE_SECONDS = 45
# Segments roll and snapshots are taken this often. A third holds so many saw-teeth that its mean is level.
TOOTH_MS = 10_000

PROPERTIES: Mapping[str, object] = {
    **tiering.QUICK,
    **share_groups.properties(3),
    "default.replication.factor": None,
    "min.insync.replicas": 2,
    "auto.create.topics.enable": "false",
    # Logs
    "log.roll.ms": TOOTH_MS,
    "log.retention.check.interval.ms": 2000,
    "log.segment.delete.delay.ms": 1000,
    "log.cleaner.backoff.ms": 2000,
    "log.cleaner.min.cleanable.ratio": 0.01,
    "log.cleaner.delete.retention.ms": TOOTH_MS,
    "log.flush.offset.checkpoint.interval.ms": TOOTH_MS,
    "metadata.log.segment.ms": TOOTH_MS,
    "metadata.log.max.snapshot.interval.ms": TOOTH_MS,
    "metadata.max.retention.ms": EXPIRY_SECONDS * 1000,
    "internal.metadata.delete.delay.millis": 1000,
    "remote.log.manager.task.interval.ms": 1000,
    "rlmm.config.remote.log.metadata.topic.retention.ms": 2 * TIERED_SECONDS * 1000,
    # Groups
    "offsets.topic.num.partitions": 3,
    "offsets.retention.minutes": OFFSETS_SECONDS // 60,
    "offsets.retention.check.interval.ms": 2000,
    "group.initial.rebalance.delay.ms": 0,
    "group.streams.initial.rebalance.delay.ms": 0,
    **{
        f"group.{kind}.{key}": SESSION_SECONDS * 1000
        for kind in ("consumer", "share", "streams")
        for key in ("min.session.timeout.ms", "session.timeout.ms")
    },
    "share.coordinator.cold.partition.snapshot.interval.ms": TOOTH_MS,
    "share.coordinator.state.topic.prune.interval.ms": TOOTH_MS,
    # Producers
    "producer.id.expiration.ms": EXPIRY_SECONDS * 1000,
    "producer.id.expiration.check.interval.ms": 2000,
    "transaction.state.log.num.partitions": 3,
    "transactional.id.expiration.ms": EXPIRY_SECONDS * 1000,
    "transaction.remove.expired.transaction.cleanup.interval.ms": 2000,
    # Clients. Fetch sessions, past clients and recent changes never expire, so their tables must be full
    # before the second third.
    "max.incremental.fetch.session.cache.slots": 16,
    "kavka.activity.max.bytes": 1 << 20,
    "kavka.quota.expiration.ms": EXPIRY_SECONDS * 1000,
    "connections.max.idle.ms": IDLE_SECONDS * 1000,
    "inter.broker.listener.name": "PLAINTEXT",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_SSL",
    "listener.name.users.sasl.enabled.mechanisms": ",".join(secured.SCRAM_MECHANISMS),
}


def until[T](what: str, probe: Callable[[], T | None]) -> T:
    """Like `wait_for`, but with growing pauses, because many rounds wait at the same time."""
    return wait_for(what, probe, PATIENCE_SECONDS, pause_max=3)


def quota(entity_type: str, name: str | None, key: str, remove: bool = False) -> Struct:
    """An entry of AlterClientQuotas. The limit is so high that it only makes the node measure the client."""
    entity = [{"entityType": entity_type, "entityName": name}]
    return {"entity": entity, "ops": [{"key": key, "value": 1e9, "remove": remove}]}


class SoakCluster(Cluster):
    def __init__(self) -> None:
        super().__init__([Node(node_id) for node_id in (1, 2, 3)], properties=PROPERTIES)
        self.bucket = self.directory / "bucket"
        self.bucket.mkdir()
        self.properties["kavka.remote.storage.url"] = self.bucket
        authority = Authority(self.directory / "authority")
        self.tls = authority.client_context()
        listener = {**secured.scram(), **authority.trust_store(), **authority.issue("node").key_store()}
        self.properties |= {f"listener.name.users.{key}": value for key, value in listener.items()}
        for node in self.brokers:
            node.other_ports["USERS"], page_port = servers.free_ports(2)
            node.properties["kavka.metrics.listener"] = f"{node.host}:{page_port}"
        # For each round's name, the metrics that had it as a label when the pages were last read.
        self.metrics_by_name: Mapping[str, Collection[str]] = {}

    def _prepare(self) -> None:
        super()._prepare()
        retention = {"local.retention.ms": TOOTH_MS, "retention.ms": TIERED_SECONDS * 1000}
        self.create_topic(LASTING_TOPIC, 3, configs={"remote.storage.enable": "true", **retention})
        set_configs(self[1], CLIENT_METRICS_RESOURCE, "all", {"metrics": "*", "interval.ms": 5000})
        ask_any([self[1]], "AlterClientQuotas", 1, entries=[quota("client-id", None, "producer_byte_rate")])
        # The first search for a coordinator creates its topic.
        with contextlib.closing(Client(self, "first", 0)) as client:
            client.coordinator(GROUP_KEY)
            client.coordinator(TRANSACTION_KEY)
            client.coordinator(SHARE_KEY, f"first:{kafka_uuid(client.locate(LASTING_TOPIC).topic_id)}:0")
        self.wait_for_metadata()


@dataclasses.dataclass(frozen=True)
class Partition:
    topic: str
    topic_id: uuid.UUID
    index: int
    leader: Node


class Client:
    """Its name is new, and is also that of the topic, group, transactional id or user of its round."""

    def __init__(self, cluster: SoakCluster, kind: str, number: int) -> None:
        self.cluster, self.number = cluster, number
        self.name = f"soak-{kind}-{number}"
        self.member_id = kafka_uuid(uuid.uuid4())
        # Every other client removes what it has made. The others abandon it.
        self.is_tidy = number % 2 == 0
        self.home = cluster.brokers[number % 3]
        self._connections: dict[int, wire.Connection] = {}

    def connection(self, node: Node) -> wire.Connection:
        if node.id not in self._connections:
            self._connections[node.id] = wire.Connection(node.address, self.name, PATIENCE_SECONDS)
        return self._connections[node.id]

    def close(self) -> None:
        while self._connections:
            self._connections.popitem()[1].close()

    def stay_away(self, seconds: float) -> None:
        self.close()
        time.sleep(seconds)

    def ask(self, node: Node, api: str, version: int, /, also: Collection[int] = (), **fields: Any) -> Struct:
        """Repeats a request until its answer has no errors other than those in `also`."""

        def attempt() -> Struct:
            try:
                answer: Struct = self.connection(node).ask(api, version, **fields)
            except OSError:
                self.close()
                raise
            if any(code not in also for code in errors_in(answer)):
                raise OSError(answer)
            return answer

        return until(f"{api} to succeed", attempt)

    def coordinator(self, key_type: int, key: str | None = None) -> Node:
        keys = [key or self.name]
        answer = self.ask(self.home, "FindCoordinator", 6, keyType=key_type, coordinatorKeys=keys)
        return self.cluster[answer["coordinators"][0]["nodeId"]]

    def locate(self, topic: str) -> Partition:
        """Clients take the partitions of a topic in turn."""
        found = self.ask(self.home, "Metadata", 12, topics=[{"name": topic}])["topics"][0]
        chosen = found["partitions"][self.number % len(found["partitions"])]
        return Partition(topic, found["topicId"], chosen["partitionIndex"], self.cluster[chosen["leaderId"]])

    def produce(self, partition: Partition, size: int = 100, **producer: Any) -> None:
        batch = wire.batch(["x" * size], timestamp=int(time.time() * 1000), **producer)
        data = [{"name": partition.topic, "partitionData": [{"index": partition.index, "records": batch}]}]
        name = self.name if producer.get("transactional") else None
        self.ask(
            partition.leader, "Produce", 12, transactionalId=name, acks=-1, timeoutMs=20_000, topicData=data
        )

    def wait_for_series(self, prefix: str) -> None:
        """Waits until a page has a metric that begins with `prefix` and has this client's name as a label."""

        def is_shown() -> bool:
            return any(each.startswith(prefix) for each in self.cluster.metrics_by_name.get(self.name, ()))

        until(f"a series of {prefix}", is_shown)
