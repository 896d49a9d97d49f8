"""A cluster in a namespace of its own, and what Strimzi's operator does with it."""

import hashlib
import re
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import Any

import shapes
from control_plane import ControlPlane
from namespace import Namespace, is_pod_ready
from shapes import BROKERS, CONTROL, NODES, REPLICATION, SCRAM, TLS, VOTERS, Node
from tools import wait_until

import wire
from asking import errors_in
from certificates import Authority
from load import PARTITIONS

USER, PASSWORD = "app", "app-secret"
FETCH_TIMEOUT_MS = 2000
# Unlike kavka, Apache Kafka keeps uncommitted records through a clean stop. The next pod cannot know that
# they were uncommitted, so it sets them aside. That is the only error that a clean roll may log.
SET_ASIDE = re.compile(r"unknown whether they were committed\. They were set aside in \S+/(\S+-stray),")


class Authorities:
    """One generation of the two CAs, with the certificates of the operator and of a user."""

    def __init__(self, directory: Path) -> None:
        self.cluster, self.clients = Authority(directory / "cluster"), Authority(directory / "clients")
        self.operator, self.user = self.cluster.issue("cluster-operator"), self.clients.issue(USER)


class OperatedCluster(Namespace):
    def __init__(self, kubernetes: ControlPlane, namespace: str, image: str) -> None:
        super().__init__(kubernetes, namespace, "baseline")
        self.resource = shapes.Resource(namespace, image)
        self.bootstrap_host = f"{shapes.BOOTSTRAP}.{namespace}.svc"
        self._secret_lines: set[str] = set()
        # For each pod that a node has had, whether it ran kavka.
        self._ran_kavka: dict[Node, list[bool]] = {node: [] for node in NODES}
        self._excused_strays: set[str] = set()
        self.authorities = Authorities(kubernetes.directory / namespace)
        self.trust(self.authorities)
        self.certify(self.authorities)
        self.change()
        for node in NODES:
            self.start(node)
        for node in NODES:
            self.wait_until_ready(node)
        self._add_user()

    def change(self, **fields: Any) -> None:
        """Changes the resource, and all that follows from it except for the pods."""
        vars(self.resource).update(fields)
        self.kubernetes.apply(*shapes.surroundings(self.resource))

    def put_secret(self, name: str, content: dict[str, str]) -> None:
        super().put_secret(name, content)
        self._secret_lines.update(re.findall(r"[\w+/]{20,}", "\n".join(content.values())))

    def assert_no_secret_in(self, text: str) -> None:
        assert not any(line in text for line in self._secret_lines), "A part of a Secret was shown."

    def trust(self, *generations: Authorities) -> None:
        """Publishes the certificates of these CAs. The newest comes first."""
        clusters = [each.cluster.certificate.read_text() for each in generations]
        clients = [each.clients.certificate.read_text() for each in generations]
        bundle = {"cluster-ca.crt": "".join(clusters), "clients-ca.crt": "".join(clients)}
        self.put_secret(shapes.TRUST_BUNDLE, bundle)
        for name, certificates in ((shapes.CLUSTER_CA, clusters), (shapes.CLIENTS_CA, clients)):
            keys = dict(zip(("ca.crt", "ca-2027-01-01T00-00-00Z.crt"), certificates, strict=False))
            self.put_secret(name, keys | {"ca.p12": "no PEM", "ca.password": "PasswordOfTheStoreOfTheCA"})
        self._trusted = bundle["cluster-ca.crt"]

    def certify(self, authorities: Authorities) -> None:
        """Gives the nodes and the operator certificates of this CA."""
        self.authorities = authorities
        for node in NODES:
            hosts = f"DNS:{self.host(node)},DNS:{self.bootstrap_host}"
            identity = authorities.cluster.issue(shapes.NODES_NAME, hosts)
            chain = identity.certificate.read_text() + authorities.cluster.certificate.read_text()
            content = {f"{node.name}.crt": chain, f"{node.name}.key": identity.key.read_text()}
            self.put_secret(node.name, content)

    def host(self, node: Node) -> str:
        return node.host(self.namespace)

    def operator_context(self) -> ssl.SSLContext:
        context = ssl.create_default_context(cadata=self._trusted)
        context.load_cert_chain(self.authorities.operator.certificate, self.authorities.operator.key)
        return context

    def client(self, port: int) -> dict[str, Any]:
        """The settings of librdkafka for the user, on one of the user's listeners."""
        user = self.authorities.user
        logins = {
            TLS: {"ssl.certificate.location": str(user.certificate), "ssl.key.location": str(user.key)},
            SCRAM: {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": USER, "sasl.password": PASSWORD},
        }
        return logins[port] | {
            "bootstrap.servers": f"{self.bootstrap_host}:{port}",
            "security.protocol": "SSL" if port == TLS else "SASL_SSL",
            "ssl.ca.pem": self._trusted,
        }

    def ask(self, node: Node, api: str, version: int, **fields: Any) -> Any:
        """Repeats a request until its answer has no error, because a new pod's name takes a while."""
        address = f"{self.host(node)}:{REPLICATION if node in BROKERS else CONTROL}"
        answers: list[Any] = []

        def succeeds() -> bool:
            try:
                with wire.Connection(address, timeout=15, tls=self.operator_context()) as connection:
                    answers.append(connection.ask(api, version, **fields))
            except OSError as error:
                answers.append({"errorCode": error})
            return not any(errors_in(answers[-1]))

        try:
            wait_until(f"{node.name} answers {api}", succeeds, seconds=90)
        except AssertionError as error:
            error.add_note(f"The last answer was {answers[-1]}.")
            raise
        return answers[-1]

    def _add_user(self) -> None:
        salted = hashlib.pbkdf2_hmac("sha512", PASSWORD.encode(), b"salt", 4096)
        login = {"name": USER, "mechanism": 2, "iterations": 4096, "salt": b"salt", "saltedPassword": salted}
        self.ask(BROKERS[0], "AlterUserScramCredentials", 0, upsertions=[login])
        allow_all = {"resourceName": "*", "host": "*", "operation": 2, "permissionType": 3}
        acls = [
            allow_all | {"resourceType": topic_or_group, "principal": principal}
            for topic_or_group in (2, 3)
            for principal in (f"User:{USER}", f"User:CN={USER}")
        ]
        self.ask(BROKERS[0], "CreateAcls", 3, creations=acls)

    def create_topic(self, name: str, brokers: tuple[Node, ...] = BROKERS) -> None:
        """Returns when each broker knows the topic, and so also the user, who is older."""
        ids = [node.id for node in brokers]
        assignments = [
            {"partitionIndex": index, "brokerIds": (ids * PARTITIONS)[index:][: len(ids)]}
            for index in range(PARTITIONS)
        ]
        topic = {"name": name, "numPartitions": -1, "replicationFactor": -1, "assignments": assignments}
        self.ask(BROKERS[0], "CreateTopics", 7, topics=[topic])
        for node in BROKERS:
            self.ask(node, "Metadata", 12, topics=[{"name": name}], allowAutoTopicCreation=False)

    def quorum(self) -> Any:
        topics = [{"topicName": "__cluster_metadata", "partitions": [{"partitionIndex": 0}]}]
        return self.ask(BROKERS[0], "DescribeQuorum", 1, topics=topics)["topics"][0]["partitions"][0]

    def _quorum_can_spare(self, node: Node) -> bool:
        quorum = self.quorum()
        times = {voter["replicaId"]: voter["lastCaughtUpTimestamp"] for voter in quorum["currentVoters"]}
        oldest = max(times[quorum["leaderId"]] - FETCH_TIMEOUT_MS, 0)
        caught_up = {voter for voter, time in times.items() if time > oldest}
        return len(caught_up - {node.id}) > len(times) // 2

    def _partitions_can_spare(self, node: Node) -> bool:
        return all(
            len(set(partition["isrNodes"]) - {node.id}) >= shapes.MIN_ISR
            for topic in self.ask(node, "Metadata", 12, topics=None)["topics"]
            for partition in topic["partitions"]
            if len(partition["replicaNodes"]) > shapes.MIN_ISR
        )

    def wait_until_spare(self, node: Node) -> None:
        if node in VOTERS:
            wait_until(f"the quorum can spare {node.name}", lambda: self._quorum_can_spare(node))
        if node in BROKERS:
            wait_until(f"the partitions can spare {node.name}", lambda: self._partitions_can_spare(node))

    def roll(self, while_down: Callable[[Node], None] = lambda _: None, **fields: Any) -> None:
        """Changes the resource and replaces each pod: the controllers, the active one, and then the rest."""
        self.change(**fields)
        waiting = list(NODES)
        while waiting:
            active = self.quorum()["leaderId"]
            node = min(waiting, key=lambda each: (each not in VOTERS, each.id == active))
            waiting.remove(node)
            print(f"  Replacing {node.name}.", flush=True)
            self.stop(node)
            while_down(node)
            self.start(node)
            self.wait_until_ready(node)

    def stop(self, node: Node) -> None:
        self.wait_until_spare(node)
        # The log goes with the pod. It is opened before, so that the lines of the stop count too.
        with self.log_files(node)[-1].open() as log:
            self.kubectl("delete", "pod", node.name)
            self._judge_log(node, log.read())
        if node in BROKERS and self._ran_kavka[node][-1]:
            assert (self.log_dir(node, 0) / ".kafka_cleanshutdown").exists(), f"{node.name} was killed."

    def start(self, node: Node) -> None:
        self._ran_kavka[node].append(self.resource.image == self.kubernetes.image)
        self.kubernetes.apply(shapes.pod(self.resource, node))

    def pod(self, node: Node) -> Any:
        return self.kubernetes.get(f"/api/v1/namespaces/{self.namespace}/pods/{node.name}")

    def container(self, node: Node) -> Any:
        return self.pod(node)["status"].get("containerStatuses", [{}])[0]

    def wait_until_ready(self, node: Node, restarts: int = 0) -> None:
        def is_ready() -> bool:
            count = self.container(node).get("restartCount", 0)
            assert count <= restarts, f"{node.name} has crashed."
            return count == restarts and is_pod_ready(self.pod(node))

        wait_until(f"{node.name} is ready", is_ready, seconds=300)

    def log_dir(self, node: Node, volume: int) -> Path:
        claims = f"/api/v1/namespaces/{self.namespace}/persistentvolumeclaims"
        name = self.kubernetes.get(f"{claims}/{node.claim(volume)}")["spec"]["volumeName"]
        path = self.kubernetes.get(f"/api/v1/persistentvolumes/{name}")["spec"]["local"]["path"]
        return Path(path) / f"kafka-log{node.id}"

    def log_files(self, node: Node) -> list[Path]:
        """The log of each container that the pod has had, from the oldest on."""
        uid = self.pod(node)["metadata"]["uid"]
        return sorted(Path(f"/var/log/pods/{self.namespace}_{node.name}_{uid}/kafka").glob("*.log"))

    def _judge_log(self, node: Node, log: str) -> None:
        assert log, f"{node.name} has logged nothing."
        if not self._ran_kavka[node][-1]:
            return
        self.assert_no_secret_in(log)
        follows_apache = self._ran_kavka[node][-2:] == [False, True]
        for error in re.findall(r"\bERROR\b.*", log):
            match = SET_ASIDE.search(error)
            assert match and follows_apache, f"{node.name} has logged {error}"
            self._excused_strays.add(match[1])

    def remove(self) -> None:
        """Judges the logs of the last pods and the volumes, and ends the pods."""
        for node in NODES:
            self._judge_log(node, "".join(path.read_text() for path in self.log_files(node)))
            for volume in range(self.resource.volumes):
                strays = {path.name for path in self.log_dir(node, volume).glob("*-stray")}
                assert strays <= self._excused_strays, f"{node.name} has {strays}."
        self.kubectl("delete", "pods", "--all", "--now")
