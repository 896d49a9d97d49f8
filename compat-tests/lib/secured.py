"""Nodes of either kind with TLS and SASL.

cluster = SecuredNode(KIND, AUTHORIZER)
cluster.listen("USERS", "SASL_SSL", plain("writer", "reader"))
with cluster, cluster.connect("USERS", "writer") as connection:
    connection.ask("Metadata", 12, topics=None)
"""

from collections.abc import Mapping

import servers
import wire
from certificates import Authority
from cluster import TEST_PROPERTIES, Cluster, Kind, Node

Properties = Mapping[str, object]

PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"
SCRAM_MECHANISMS = ("SCRAM-SHA-256", "SCRAM-SHA-512")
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
