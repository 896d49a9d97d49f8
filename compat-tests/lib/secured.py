"""Nodes of either kind with TLS and SASL.

cluster = SecuredNode(KIND, AUTHORIZER)
cluster.listen("USERS", "SASL_SSL", plain("writer", "reader"))
with cluster, cluster.connect("USERS", "writer") as connection:
    connection.ask("Metadata", 12, topics=None)
"""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import servers
import wire
from certificates import Authority
from cluster import TEST_PROPERTIES, Cluster, Kind, Node
from tunnel import Tunnel

Properties = Mapping[str, object]

PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"
SCRAM_MECHANISMS = ("SCRAM-SHA-256", "SCRAM-SHA-512")
DEFAULT_SCRAM = "SCRAM-SHA-256"
# The node's own connections and the methods of Cluster use the listeners that have no security.
AUTHORIZER: Properties = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS;User:admin",
}


def password_of(user: str) -> str:
    return f"{user}-secret"


def jaas(module: str, **options: object) -> str:
    return " ".join([module, "required", *(f'{key}="{value}"' for key, value in options.items())]) + ";"


def plain(*users: str) -> Properties:
    """The settings of a listener that lets these users log in with PLAIN."""
    return {
        "plain.sasl.jaas.config": jaas(PLAIN_MODULE, **{f"user_{user}": password_of(user) for user in users})
    }


def scram() -> Properties:
    """The settings of a listener that takes both SCRAM mechanisms."""
    return {f"{mechanism.lower()}.sasl.jaas.config": jaas(SCRAM_MODULE) for mechanism in SCRAM_MECHANISMS}


def add_scram_arguments(*users: str) -> list[str]:
    """The arguments of `format` that give these users credentials for both SCRAM mechanisms."""
    credentials = (
        f"{each}=[name={user},password={password_of(user)}]" for user in users for each in SCRAM_MECHANISMS
    )
    return [word for credential in credentials for word in ("--add-scram", credential)]


def write_client_properties(path: Path, authority: Authority, user: str) -> Path:
    """Writes the file with which a Java client logs in over TLS and SCRAM."""
    properties = {
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": DEFAULT_SCRAM,
        "sasl.jaas.config": jaas(SCRAM_MODULE, username=user, password=password_of(user)),
        **authority.trust_store(),
    }
    path.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
    return path


def allow(cluster: Cluster, principal: str, prefix: str = "") -> None:
    """Allows everything on the topics, groups and transactional ids whose names begin with the prefix."""
    topic, group, transactional_id = 2, 3, 5
    literal, prefixed, all_operations, allowed = 3, 4, 2, 3
    acl = {
        "resourceName": prefix or "*",
        "resourcePatternType": prefixed if prefix else literal,
        "principal": principal,
        "host": "*",
        "operation": all_operations,
        "permissionType": allowed,
    }
    creations = [acl | {"resourceType": each} for each in (topic, group, transactional_id)]
    answer = cluster.live_brokers()[0].ask("CreateAcls", 3, creations=creations)
    assert not any(result["errorCode"] for result in answer["results"]), answer
    cluster.wait_for_metadata()


class SecuredNode(Cluster):
    """A cluster of one node, which has secured listeners beside PLAINTEXT and CONTROLLER."""

    def __init__(
        self, kind: Kind, properties: Properties | None = None, scram_users: tuple[str, ...] = ()
    ) -> None:
        self.node = Node(1, kind)
        super().__init__(
            [self.node],
            properties={**TEST_PROPERTIES, "inter.broker.listener.name": "PLAINTEXT", **(properties or {})},
            format_arguments=add_scram_arguments(*scram_users),
        )
        self.authority = Authority(self.directory / "authority")
        self.protocols = {"PLAINTEXT": "PLAINTEXT", "CONTROLLER": "PLAINTEXT"}

    def listen(self, name: str, protocol: str, *settings: Properties) -> None:
        """Adds a listener before the start. The keys of `settings` get the listener's prefix.

        The mechanisms that have a JAAS line are enabled. TLS uses PEM files unless the settings name stores.
        """
        merged = {key: value for each in settings for key, value in each.items()}
        if protocol.endswith("SSL"):
            if "ssl.keystore.type" not in merged:
                merged |= self.authority.issue("node").key_store()
            merged = self.authority.trust_store() | merged
        if mechanisms := [key.split(".")[0].upper() for key in merged if key.endswith(".sasl.jaas.config")]:
            merged.setdefault("sasl.enabled.mechanisms", ",".join(mechanisms))
        self.node.other_ports[name] = servers.free_ports(1)[0]
        self.protocols[name] = protocol
        self.properties |= {f"listener.name.{name.lower()}.{key}": value for key, value in merged.items()}
        self.properties["listener.security.protocol.map"] = ",".join(map(":".join, self.protocols.items()))

    def address(self, listener: str) -> str:
        return f"{self.node.host}:{self.node.other_ports[listener]}"

    def connect(
        self, listener: str, user: str | None = None, mechanism: str = "PLAIN", client_id: str = "raw"
    ) -> wire.Connection:
        """A connection that has logged in, if a user is given."""
        tls = self.authority.client_context() if self.protocols[listener].endswith("SSL") else None
        login = (mechanism, user, password_of(user)) if user else None
        return wire.Connection(self.address(listener), client_id, tls=tls, login=login)


class SecuredCluster(Cluster):
    """A cluster with TLS and a login on every listener, in which only ACLs let the load in.

    Logins use SCRAM. Several controllers use their certificates instead, because SCRAM credentials are in the
    metadata log, which has no leader until the controllers have logged in to each other.
    """

    broker_listener = "SASL_SSL"

    def __init__(self, nodes: Iterable[Node], **options: Any) -> None:
        super().__init__(nodes, **options)
        authority = self.authority = Authority(self.directory / "authority")
        self.client_config = write_client_properties(
            self.directory / "writer.properties", authority, "writer"
        )
        self.admin_config = write_client_properties(self.directory / "admin.properties", authority, "admin")
        controller_protocol = "SASL_SSL" if len(self.controllers) == 1 else "SSL"
        protocols = f"SASL_SSL:SASL_SSL,TUNNEL:SASL_SSL,CONTROLLER:{controller_protocol}"
        self.properties |= {
            **AUTHORIZER,
            **authority.trust_store(),
            "super.users": "User:admin;User:node",
            "listener.security.protocol.map": protocols,
            "security.inter.broker.protocol": "SASL_SSL",
            "sasl.enabled.mechanisms": DEFAULT_SCRAM,
            "sasl.mechanism.inter.broker.protocol": DEFAULT_SCRAM,
            "sasl.mechanism.controller.protocol": DEFAULT_SCRAM,
            "listener.name.controller.ssl.client.auth": "required",
            "ssl.principal.mapping.rules": "RULE:CN=(.*)/$1/",
        }
        for listener in ("sasl_ssl", "tunnel", "controller"):
            key = f"listener.name.{listener}.{DEFAULT_SCRAM.lower()}.sasl.jaas.config"
            self.properties[key] = jaas(SCRAM_MODULE, username="node", password=password_of("node"))
        tls = authority.client_context(authority.issue("admin"))
        for node in self.nodes.values():
            node.properties |= authority.issue("node", f"IP:{node.host}").key_store("PKCS12")
            node.access = {"tls": tls, "login": (DEFAULT_SCRAM, "admin", password_of("admin"))}
            node.controller_access = {"tls": tls} if controller_protocol == "SSL" else node.access
        self._tunnels = [self._open_tunnel(node, authority) for node in self.brokers]

    def _open_tunnel(self, node: Node, authority: Authority) -> Tunnel:
        port = node.other_ports["TUNNEL"] = servers.free_ports(1)[0]
        tls, login = authority.client_context(), (DEFAULT_SCRAM, "writer", password_of("writer"))
        tunnel = Tunnel(lambda: wire.Connection(f"{node.host}:{port}", tls=tls, login=login))
        node.properties["advertised.listeners"] = f"SASL_SSL://{node.address},TUNNEL://{tunnel.address}"
        return tunnel

    @property
    def plaintext_bootstrap(self) -> str:
        return ",".join(tunnel.address for tunnel in self._tunnels)

    def _prepare(self) -> None:
        super()._prepare()
        allow(self, "User:writer")

    def _format_arguments(self, node: Node) -> list[str]:
        users = add_scram_arguments("node", "admin", "writer") if node.is_controller else []
        return super()._format_arguments(node) + users

    def close(self) -> None:
        super().close()
        for tunnel in self._tunnels:
            tunnel.close()
