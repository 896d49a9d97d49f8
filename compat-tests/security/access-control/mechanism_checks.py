"""What the parts on OAUTHBEARER and GSSAPI share: a login that is spelled out, and a cluster that logs in."""

from collections.abc import Iterable

import servers
import wire
from cluster import TEST_PROPERTIES, Cluster, Node, wait_for
from secured import Properties

# The owner of a new delegation token shows whom the node takes a client for.
SHOWS_PRINCIPALS: Properties = {
    "delegation.token.secret.key": "only-for-tests",
    "connection.failed.authentication.delay.ms": 0,
}
NODE_LISTENERS = ("INTERNAL", "CONTROLLER")


class Refused(Exception):
    """The node has answered SaslAuthenticate with an error."""


class Login:
    def __init__(self, connection: wire.Connection, mechanism: str) -> None:
        self._connection = connection
        self.session_lifetime_ms = 0
        assert connection.ask("SaslHandshake", 1, mechanism=mechanism)["errorCode"] == 0

    def send(self, token: bytes) -> bytes:
        answer = self._connection.ask("SaslAuthenticate", 2, authBytes=token)
        if answer["errorCode"] != 0:
            raise Refused(f"error {answer['errorCode']}: {answer['errorMessage']}")
        self.session_lifetime_ms = answer["sessionLifetimeMs"]
        return bytes(answer["authBytes"])

    def principal(self) -> str:
        answer = self._connection.ask("CreateDelegationToken", 2, maxLifetimeMs=-1)
        return repr(f"{answer['principalType']}:{answer['principalName']}")


def on_node_listeners(mechanism: str, settings: Properties) -> dict[str, object]:
    """The settings with the prefixes of the two listeners by which nodes reach each other."""
    prefixes = [f"listener.name.{listener}.{mechanism}.".lower() for listener in NODE_LISTENERS]
    return {prefix + key: value for prefix in prefixes for key, value in settings.items()}


def cluster_that_logs_in(mechanism: str, nodes: Iterable[Node], properties: Properties) -> Cluster:
    """The nodes use the mechanism between brokers and towards controllers. Tests use PLAINTEXT."""
    protocols = ["PLAINTEXT:PLAINTEXT", *(f"{listener}:SASL_PLAINTEXT" for listener in NODE_LISTENERS)]
    security = {
        "listener.security.protocol.map": ",".join(protocols),
        "inter.broker.listener.name": "INTERNAL",
        "sasl.enabled.mechanisms": mechanism,
        "sasl.mechanism.inter.broker.protocol": mechanism,
        "sasl.mechanism.controller.protocol": mechanism,
    }
    cluster = Cluster(nodes, properties={**TEST_PROPERTIES, **security, **properties})
    for node in cluster.brokers:
        node.other_ports["INTERNAL"] = servers.free_ports(1)[0]
    return cluster


def replicate_from_each_broker(cluster: Cluster, topic: str) -> None:
    """A record is acknowledged only after every other broker has logged in at its leader and fetched it."""
    ids = [node.id for node in cluster.brokers]
    replicas = [ids[index:] + ids[:index] for index in range(len(ids))]

    def is_acknowledged(index: int) -> bool:
        data = [{"name": topic, "partitionData": [{"index": index, "records": wire.batch(["record"])}]}]
        leader = cluster[cluster.leader(topic, index)]
        answer = leader.ask("Produce", 9, transactionalId=None, acks=-1, timeoutMs=10_000, topicData=data)
        return bool(answer["responses"][0]["partitionResponses"][0]["errorCode"] == 0)

    try:
        cluster.create_topic(topic, replicas=replicas, configs={"min.insync.replicas": len(ids)})
        wait_for("records on all replicas", lambda: all(map(is_acknowledged, range(len(ids)))))
    except Exception:
        print(cluster.log_tail())
        raise
