"""A cluster in which each node is kavka or a release of Apache Kafka.

    with Cluster([Node(1, KAVKA), Node(2, APACHE), Node(3, apache("4.0.0"), BROKER)]) as cluster:
        cluster.create_topic("orders", partitions=3)
        cluster.kill(cluster.leader("orders"))

Each node gets free ports and a directory of its own. KAVKA_COMPAT_KEEP=1 keeps the directories.
"""

import base64
import contextlib
import dataclasses
import fcntl
import os
import shutil
import signal
import subprocess
import tempfile
import time
import uuid
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import jvm
import servers
import wire

Struct = dict[str, Any]

BROKER = "broker"
CONTROLLER = "controller"
COMBINED = "broker,controller"
METADATA_TOPIC = "__cluster_metadata"
PATIENCE_SECONDS = float(os.environ.get("KAVKA_COMPAT_PATIENCE", 120))

# These make tests quick and leave replication and elections at Kafka's defaults.
TEST_PROPERTIES: Mapping[str, object] = {
    "offsets.topic.num.partitions": 5,
    "transaction.state.log.num.partitions": 5,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 1000,
    "group.initial.rebalance.delay.ms": 500,
    "group.consumer.min.heartbeat.interval.ms": 500,
    "group.consumer.heartbeat.interval.ms": 500,
    "log.cleaner.dedupe.buffer.size": 4 << 20,
}
# With these, kavka gives new topics what Apache Kafka gives them by default.
KAFKAS_REPLICATION: Mapping[str, object] = {"default.replication.factor": 1, "min.insync.replicas": 1}


@dataclasses.dataclass(frozen=True)
class Kind:
    """The software that a node runs: Apache Kafka if it has a version, otherwise kavka."""

    apache_version: str | None = None
    # Another build of kavka than the one under test.
    kavka_binary: Path | None = None

    def __str__(self) -> str:
        return f"apache {self.apache_version}" if self.apache_version else str(self.kavka_binary or "kavka")


def apache(version: str) -> Kind:
    return Kind(version)


KAVKA = Kind()
APACHE = apache(servers.APACHE_VERSION)
KINDS = {"kavka": KAVKA, "apache": APACHE}


def wait_for[T](
    what: str, probe: Callable[[], T | None], seconds: float = PATIENCE_SECONDS, pause_max: float = 0.1
) -> T:
    """Polls until `probe` returns something true. A node that does not answer is asked again.

    The pause between two attempts begins at 0.1 s, and doubles up to `pause_max`.
    """
    deadline, pause = time.monotonic() + seconds, 0.1
    while True:
        last: object
        try:
            last = found = probe()
            if found:
                return found
        except OSError as error:
            last = error
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {seconds:.0f} s for {what}; the last result was {last!r}")
        time.sleep(pause)
        pause = min(2 * pause, pause_max)


def kafka_uuid(value: uuid.UUID) -> str:
    """A UUID as Kafka prints it."""
    return base64.urlsafe_b64encode(value.bytes).decode().rstrip("=")


@dataclasses.dataclass
class Node:
    id: int
    kind: Kind = KAVKA
    roles: str = COMBINED
    # These override the cluster's properties. None removes a property.
    properties: dict[str, object] = dataclasses.field(default_factory=dict)
    # None selects flags for a quick start. A list replaces them all, the heap size too.
    jvm_flags: Sequence[str] | None = None
    # A command that executes the node's command in its own process, such as taskset or nsenter.
    wrapper: Sequence[str] = ()
    host: str = "127.0.0.1"
    # A port of 0 becomes a free port.
    port: int = 0
    controller_port: int = 0
    # The ports of further broker listeners, by listener name.
    other_ports: dict[str, int] = dataclasses.field(default_factory=dict)
    # Java's system properties. kavka reads them from KAFKA_OPTS.
    system_properties: dict[str, object] = dataclasses.field(default_factory=dict)
    environment: dict[str, str] = dataclasses.field(default_factory=dict)
    # The arguments with which wire.Connection gets into the broker listener and the controller listener.
    access: Struct = dataclasses.field(default_factory=dict, repr=False)
    controller_access: Struct = dataclasses.field(default_factory=dict, repr=False)
    directory: Path = dataclasses.field(init=False, repr=False)
    process: subprocess.Popen[bytes] | None = dataclasses.field(default=None, init=False)
    is_paused: bool = dataclasses.field(default=False, init=False)

    @property
    def is_broker(self) -> bool:
        return BROKER in self.roles

    @property
    def is_controller(self) -> bool:
        return CONTROLLER in self.roles

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def controller_address(self) -> str:
        return f"{self.host}:{self.controller_port}"

    @property
    def data(self) -> Path:
        return self.directory / "data"

    @property
    def config_path(self) -> Path:
        return self.directory / "server.properties"

    @property
    def log_path(self) -> Path:
        return self.directory / "server.log"

    @property
    def initial_directory_id(self) -> uuid.UUID:
        """The id of the metadata directory, if the node is one of the first voters of a dynamic quorum."""
        return uuid.UUID(int=(1 << 120) + self.id)

    @property
    def pid(self) -> int:
        assert self.process, f"node {self.id} is not running"
        return self.process.pid

    def log(self) -> str:
        return self.log_path.read_text(errors="replace") if self.log_path.exists() else ""

    def log_tail(self, lines: int = 15) -> str:
        tail = [line[:300] for line in self.log().splitlines()[-lines:]]
        return "\n".join([f"--- node {self.id} ({self.kind}, {self.roles})", *tail])

    def connect(self) -> wire.Connection:
        return wire.Connection(self.address, **self.access)

    def ask(self, name: str, version: int, /, **fields: Any) -> Struct:
        """Sends one request to the broker listener."""
        with self.connect() as connection:
            return dict(connection.ask(name, version, **fields))

    def ask_controller(self, name: str, version: int, /, **fields: Any) -> Struct:
        """Sends one request to the controller listener."""
        with wire.Connection(self.controller_address, **self.controller_access) as connection:
            return dict(connection.ask(name, version, **fields))


class Cluster:
    """Entering the context formats and starts all nodes; leaving it kills them and deletes their files.

    The controllers among `nodes` are the first voters. Pass `properties={}` for Kafka's defaults.
    """

    broker_listener = "PLAINTEXT"
    # The files with which Java clients log in, as a user and as a super user, if the cluster is secured.
    client_config: Path | None = None
    admin_config: Path | None = None

    def __init__(
        self,
        nodes: Iterable[Node],
        *,
        properties: Mapping[str, object] = TEST_PROPERTIES,
        static_quorum: bool = False,
        format_arguments: Sequence[str] = (),
        directory: Path | None = None,
    ) -> None:
        self.properties = dict(properties)
        self.static_quorum = static_quorum
        self.format_arguments = format_arguments
        self.directory = directory or Path(tempfile.mkdtemp(prefix="kavka-cluster-"))
        self._owns_directory = directory is None
        self.nodes: dict[int, Node] = {}
        for node in nodes:
            self.add(node)
        self._first_voters = self.controllers
        self._replication_factor = min(3, max(1, len(self.brokers)))

    def __enter__(self) -> Cluster:
        try:
            self._prepare()
        except BaseException:
            print(self.log_tail(), flush=True)
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.kill()
        if self._owns_directory and not os.environ.get("KAVKA_COMPAT_KEEP"):
            shutil.rmtree(self.directory, ignore_errors=True)

    def keep_directory(self) -> None:
        """Leaves the files in place when the cluster is closed."""
        self._owns_directory = False

    def __getitem__(self, node_id: int) -> Node:
        return self.nodes[node_id]

    @property
    def brokers(self) -> list[Node]:
        return [node for node in self.nodes.values() if node.is_broker]

    @property
    def controllers(self) -> list[Node]:
        return [node for node in self.nodes.values() if node.is_controller]

    @property
    def bootstrap(self) -> str:
        return ",".join(node.address for node in self.brokers)

    @property
    def plaintext_bootstrap(self) -> str:
        """Where a client connects that has neither TLS nor SASL."""
        return self.bootstrap

    @property
    def client_jvm_flags(self) -> list[str]:
        return [
            *jvm.quick_flags(),
            *([f"-Dclient.config={self.client_config}"] if self.client_config else []),
        ]

    def log_tail(self, lines: int = 15) -> str:
        return "\n".join(node.log_tail(lines) for node in self.nodes.values())

    # The life of nodes. A method that takes several ids acts on all nodes when it gets none.

    def add(self, node: Node) -> Node:
        """Gives a node ports and a directory. It still has to be formatted and started."""
        node.port = node.port or servers.free_ports(1)[0]
        node.controller_port = node.controller_port or servers.free_ports(1)[0]
        node.directory = self.directory / f"node-{node.id}"
        node.directory.mkdir(parents=True, exist_ok=True)
        self.nodes[node.id] = node
        return node

    def format(self, *ids: int) -> None:
        """Formats each node with its own software."""
        with contextlib.ExitStack() as stack:
            tools: dict[str, jvm.Tools] = {}
            for node in self._chosen(ids):
                self._write_config(node)
                arguments = self._format_arguments(node)
                if version := node.kind.apache_version:
                    if node.jvm_flags is None:
                        make_class_archive(version)
                    if version not in tools:
                        tools[version] = stack.enter_context(contextlib.closing(jvm.Tools(version)))
                    code, printed = tools[version].run("kafka.tools.StorageTool", *arguments)
                else:
                    command = [node.kind.kavka_binary or servers.kavka_binary(), *arguments]
                    done = subprocess.run(command, capture_output=True, text=True, check=False)
                    code, printed = done.returncode, done.stdout + done.stderr
                if code != 0:
                    raise RuntimeError(f"formatting node {node.id} ({node.kind}) failed:\n{printed}")

    def start(self, *ids: int, wait: bool = True) -> None:
        """Starts the nodes that are not running, with their current properties."""
        for node in self._chosen(ids):
            if node.process:
                continue
            self._write_config(node)
            options = [f"-D{key}={value}" for key, value in node.system_properties.items()]
            environment = os.environ | node.environment
            if version := node.kind.apache_version:
                command = jvm.command(
                    "kafka.Kafka", node.config_path, version=version, flags=node.jvm_flags, log_level="info"
                )
                command[1:1] = options
            else:
                command = [str(node.kind.kavka_binary or servers.kavka_binary()), str(node.config_path)]
                environment["KAFKA_OPTS"] = " ".join(options)
            with node.log_path.open("ab") as log:
                node.process = subprocess.Popen(
                    [*node.wrapper, *command], stdout=log, stderr=log, env=environment
                )
        if wait:
            self.wait_until_ready(*ids)

    def stop(self, *ids: int) -> None:
        """Shuts nodes down cleanly, one at a time and brokers first."""
        for node in sorted(self._chosen(ids), key=lambda node: node.is_controller):
            if node.process:
                self.resume(node.id)
                node.process.terminate()
                node.process.wait(PATIENCE_SECONDS)
                node.process = None

    def kill(self, *ids: int) -> None:
        for node in self._chosen(ids):
            if node.process:
                node.process.kill()
                node.process.wait()
                node.process, node.is_paused = None, False

    def pause(self, node_id: int) -> None:
        os.kill(self[node_id].pid, signal.SIGSTOP)
        self[node_id].is_paused = True

    def resume(self, node_id: int) -> None:
        os.kill(self[node_id].pid, signal.SIGCONT)
        self[node_id].is_paused = False

    def exchange(self, node_id: int, kind: Kind) -> None:
        """Restarts a node as other software, with the same id, ports and files."""
        self.stop(node_id)
        self[node_id].kind = kind
        self.start(node_id)

    def wait_until_ready(self, *ids: int) -> None:
        """Waits until the controllers among the nodes answer and their brokers list each other."""
        nodes = self._chosen(ids)
        brokers = {node.id for node in nodes if node.is_broker}

        def is_ready(node: Node) -> bool:
            self.check_running()
            if not node.is_broker:
                return bool(node.ask_controller("ApiVersions", 0))
            return brokers <= {broker["nodeId"] for broker in node.ask("Metadata", 12, topics=[])["brokers"]}

        wait_for(f"nodes {[node.id for node in nodes]} to start", lambda: all(map(is_ready, nodes)))

    def check_running(self) -> None:
        """Fails if a node has exited by itself."""
        for node in self.nodes.values():
            if node.process and (code := node.process.poll()) is not None:
                raise RuntimeError(f"node {node.id} exited with {code}:\n{node.log_tail()}")

    # What the cluster reports.

    def live_brokers(self) -> list[Node]:
        return [node for node in self.brokers if node.process and not node.is_paused]

    def quorum(self, without: int | None = None) -> Struct:
        """The leader's description of the quorum, once a node other than `without` leads it."""
        topics = [{"topicName": METADATA_TOPIC, "partitions": [{"partitionIndex": 0}]}]

        def describe() -> Struct | None:
            self.check_running()
            found = []
            for node in self.controllers:
                if node.process and not node.is_paused and node.id != without:
                    with contextlib.suppress(OSError):
                        answer = node.ask_controller("DescribeQuorum", 2, topics=topics)
                        found += [each for topic in answer["topics"] for each in topic["partitions"]]
            leaders = [each for each in found if each["errorCode"] == 0 and each["highWatermark"] > 0]
            return max(leaders, key=lambda each: each["leaderEpoch"], default=None)

        return wait_for("a leader of the quorum", describe)

    def active_controller(self) -> int:
        return int(self.quorum()["leaderId"])

    def wait_for_metadata(self) -> None:
        """Waits until every live broker has applied the metadata that is committed now."""
        last_committed = self.quorum()["highWatermark"] - 1

        def has_applied(node: Node) -> bool:
            answer = node.ask("ApiVersions", 3, clientSoftwareName="test", clientSoftwareVersion="1")
            # The epoch of the features is the offset of the node's metadata image.
            return bool(answer.get("finalizedFeaturesEpoch", -1) >= last_committed)

        live = self.live_brokers()
        wait_for(f"all brokers to apply offset {last_committed}", lambda: all(map(has_applied, live)))

    def partitions(self, topic: str, broker: Node | None = None) -> list[Struct]:
        """The topic's partitions in a broker's Metadata answer, by index."""
        broker = broker or self.live_brokers()[0]
        answer = broker.ask("Metadata", 12, topics=[{"name": topic}], allowAutoTopicCreation=False)
        return sorted(answer["topics"][0]["partitions"], key=lambda each: each["partitionIndex"])

    def leader(self, topic: str, partition: int = 0) -> int:
        return int(self.partitions(topic)[partition]["leaderId"])

    def wait_for_partitions(self, topic: str, what: str, holds: Callable[[Struct], bool]) -> None:
        """Waits until every live broker says of every partition of the topic that `holds` is true."""
        views: dict[int, list[Struct]] = {}

        def holds_everywhere() -> bool:
            self.check_running()
            views.update({broker.id: self.partitions(topic, broker) for broker in self.live_brokers()})
            return all(view and all(map(holds, view)) for view in views.values())

        try:
            wait_for(f"{topic} {what}", holds_everywhere)
        except AssertionError as error:
            raise AssertionError(f"{error}; the brokers say {views}") from None

    def wait_for_full_isr(self, topic: str) -> None:
        self.wait_for_partitions(
            topic,
            "to be fully replicated",
            lambda each: each["leaderId"] >= 0 and set(each["isrNodes"]) == set(each["replicaNodes"]),
        )

    def create_topic(
        self,
        name: str,
        partitions: int = 1,
        replicas: Sequence[Sequence[int]] | None = None,
        configs: Mapping[str, object] | None = None,
    ) -> None:
        """Creates a topic on the given replicas, or on up to three brokers that take turns as leader."""
        ids = [node.id for node in self.brokers]
        replicas = replicas or [
            [ids[(index + step) % len(ids)] for step in range(self._replication_factor)]
            for index in range(partitions)
        ]
        topic = {
            "name": name,
            "numPartitions": -1,
            "replicationFactor": -1,
            "assignments": [{"partitionIndex": index, "brokerIds": on} for index, on in enumerate(replicas)],
            "configs": [{"name": key, "value": str(value)} for key, value in (configs or {}).items()],
        }
        answer = self.live_brokers()[0].ask("CreateTopics", 7, topics=[topic])["topics"][0]
        if answer["errorCode"] != 0:
            raise RuntimeError(f"creating {name} failed: {answer}")
        self.wait_for_partitions(name, "to have leaders", lambda each: each["leaderId"] >= 0)

    def _prepare(self) -> None:
        self.format()
        has_stock_broker = any(node.roles == BROKER and node.kind != KAVKA for node in self.nodes.values())
        if has_stock_broker and len(self.controllers) > 1:
            # An Apache Kafka broker that starts during the first elections sometimes never registers.
            self.start(*(node.id for node in self.controllers))
            self.quorum()
        self.start()

    def _chosen(self, ids: Sequence[int]) -> list[Node]:
        return [self[node_id] for node_id in ids or self.nodes]

    def _format_arguments(self, node: Node) -> list[str]:
        arguments = ["format", "-t", servers.CLUSTER_ID, "-c", str(node.config_path), "--ignore-formatted"]
        if not node.is_controller:
            return arguments
        arguments += self.format_arguments
        if self.static_quorum:
            return arguments
        if node not in self._first_voters:
            return [*arguments, "--no-initial-controllers"]
        voters = (
            f"{voter.id}@{voter.controller_address}:{kafka_uuid(voter.initial_directory_id)}"
            for voter in self._first_voters
        )
        return [*arguments, "--initial-controllers", ",".join(voters)]

    def _write_config(self, node: Node) -> None:
        listeners = [f"{self.broker_listener}://{node.address}"] if node.is_broker else []
        listeners += [f"CONTROLLER://{node.controller_address}"] if node.is_controller else []
        listeners += [f"{name}://{node.host}:{port}" for name, port in node.other_ports.items()]
        config: dict[str, object] = {
            "process.roles": node.roles,
            "node.id": node.id,
            "listeners": ",".join(listeners),
            "advertised.listeners": ",".join(listeners),
            "controller.listener.names": "CONTROLLER",
            "log.dirs": node.data,
            "offsets.topic.replication.factor": self._replication_factor,
            "transaction.state.log.replication.factor": self._replication_factor,
            "transaction.state.log.min.isr": min(2, self._replication_factor),
        }
        if self.static_quorum:
            voters = (f"{voter.id}@{voter.controller_address}" for voter in self._first_voters)
            config["controller.quorum.voters"] = ",".join(voters)
        else:
            addresses = (each.controller_address for each in self.controllers)
            config["controller.quorum.bootstrap.servers"] = ",".join(addresses)
        if node.is_controller and len(self.brokers) != 1:
            config |= KAFKAS_REPLICATION
        config |= self.properties | node.properties
        lines = (f"{key}={value}\n" for key, value in config.items() if value is not None)
        node.config_path.write_text("".join(lines))


def uniform_cluster(
    kind: Kind, size: int, properties: Mapping[str, object] | None = None, directory: Path | None = None
) -> Cluster:
    """Nodes of one kind with both roles. New topics have a replica on each of them."""
    replication: dict[str, object] = {"default.replication.factor": size, "min.insync.replicas": min(2, size)}
    if kind == KAVKA and size == 3:
        # These are kavka's defaults, so the stock clients meet them as users do.
        replication = dict.fromkeys(replication)
    nodes = [Node(node_id, kind) for node_id in range(1, size + 1)]
    return Cluster(
        nodes, properties={**TEST_PROPERTIES, **replication, **(properties or {})}, directory=directory
    )


def make_class_archive(version: str) -> None:
    """Runs one node to save the classes that it loads, so that later JVMs need not parse and verify them."""
    archive = jvm.class_archive(version)
    with archive.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if archive.exists():
            return
        partial = archive.with_suffix(".partial")
        flags = [*jvm.quick_flags(version), f"-XX:ArchiveClassesAtExit={partial}"]
        with Cluster([Node(1, apache(version), jvm_flags=flags)]) as cluster:
            cluster.create_topic("warm-up")
            cluster.stop()
        if partial.exists():
            partial.rename(archive)
