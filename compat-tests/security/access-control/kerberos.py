"""GSSAPI against a real KDC: the steps of a login, the names of users, and logins between nodes."""

import os
import time
from unittest import mock

import gss
from cluster import APACHE, BROKER, KAVKA, Cluster, Node, wait_for
from kdc import LOGIN_MODULE, SERVICE_PRINCIPAL, Kdc
from mechanism_checks import (
    SHOWS_PRINCIPALS,
    Login,
    Refused,
    cluster_that_logs_in,
    on_node_listeners,
    replicate_from_each_broker,
)
from results import check
from secured import SecuredNode, jaas
from transcript import KIND, Lines, compare

KRB5_CONF = "java.security.krb5.conf"
NO_SECURITY_LAYER = b"\1\0\0\0"
TICKET_SECONDS = 5
RULES = (
    "RULE:[1:$1@$0](App.*@KAVKA.TEST)s/App-(.*)@.*/$1x/L",
    "RULE:[2:$2.$1](.*[.]reader)s/[.]/_/g/U",
    "RULE:[1:$1@$0](whole@.*)",
    "DEFAULT",
)


def verdict(
    cluster: SecuredNode,
    kdc: Kdc,
    user: str = "writer",
    *,
    service: str = SERVICE_PRINCIPAL,
    is_mutual: bool = True,
    acknowledgement: bytes = b"",
    choice: bytes = NO_SECURITY_LAYER,
    is_wrapped: bool = True,
    first_token: bytes | None = None,
) -> str:
    context = gss.Context(kdc.ticket_cache(user), service, gss.INTEGRITY | (gss.MUTUAL if is_mutual else 0))
    told = ""
    with cluster.connect("USERS") as connection:
        login = Login(connection, "GSSAPI")
        try:
            challenge = login.send(context.step() if first_token is None else first_token)
            if is_mutual:
                challenge = login.send(context.step(challenge) + acknowledgement)
            told += f"offer {context.unwrap(challenge).hex()}, "
            last = login.send(context.wrap(choice) if is_wrapped else choice)
            told += f"last token {last!r}, session {login.session_lifetime_ms} ms, "
            return told + login.principal()
        except Refused as refused:
            return f"{told}{refused}"
        except ConnectionError:
            return f"{told}closed"


def login_table(cluster: SecuredNode, kdc: Kdc) -> Lines:
    for user in ("writer", "writer/host", "App-Orders", "reader/a.b"):
        yield f"{user}: {verdict(cluster, kdc, user)}"
    # These have no user name. Apache Kafka notices that at the first request, and kavka during the login.
    for user in ("whole", "a/b/c"):
        yield f"{user} is served: {'User:' in verdict(cluster, kdc, user)}"
    yield f"without mutual authentication: {verdict(cluster, kdc, is_mutual=False)}"
    for choice in (NO_SECURITY_LAYER + b"admin", b"\1\1\0\0", b"\7\0\0\0", b"\4\0\0\0", b"\0\0\0\0"):
        yield f"choice {choice!r}: {verdict(cluster, kdc, choice=choice)}"
    yield f"a choice that is not wrapped: {verdict(cluster, kdc, is_wrapped=False)}"
    yield f"an acknowledgement with data: {verdict(cluster, kdc, acknowledgement=b'data')}"
    yield f"no ticket: {verdict(cluster, kdc, first_token=b'no ticket')}"
    yield f"an empty token: {verdict(cluster, kdc, first_token=b'')}"
    yield f"another service of the keytab: {verdict(cluster, kdc, service='other/localhost')}"
    token = gss.Context(kdc.ticket_cache("writer"), SERVICE_PRINCIPAL, gss.INTEGRITY).step()
    with cluster.connect("USERS") as connection:
        Login(connection, "GSSAPI").send(token)
    yield f"a token for the second time: {verdict(cluster, kdc, is_mutual=False, first_token=token)}"
    kdc.admin("ktadd", "-k", str(kdc.keytab(SERVICE_PRINCIPAL)), SERVICE_PRINCIPAL)
    yield f"a new key in the keytab: {verdict(cluster, kdc)}"
    kdc.admin("cpw", "-randkey", SERVICE_PRINCIPAL)
    yield f"a key that the keytab lacks: {verdict(cluster, kdc)}"


def log_in_between_nodes(kdc: Kdc) -> None:
    cached = jaas(
        LOGIN_MODULE,
        useTicketCache="true",
        ticketCache=kdc.ticket_cache(SERVICE_PRINCIPAL),
        useKeyTab="true",
        keyTab=kdc.keytab(SERVICE_PRINCIPAL).as_uri(),
        principal=SERVICE_PRINCIPAL,
        serviceName="kafka",
    )
    nodes = [
        Node(1),
        Node(2, properties=on_node_listeners("GSSAPI", {"sasl.jaas.config": cached})),
        Node(3, APACHE),
    ]
    with kerberos_cluster(kdc, nodes) as cluster:
        replicate_from_each_broker(cluster, "orders")


def renew_tickets(kdc: Kdc) -> None:
    kdc.admin("modprinc", "-maxlife", f"{TICKET_SECONDS} seconds", SERVICE_PRINCIPAL)
    try:
        with kerberos_cluster(kdc, [Node(1), Node(2, roles=BROKER)]) as cluster:
            expiry = time.time() + TICKET_SECONDS
            wait_for("the first tickets to expire", lambda: time.time() > expiry)
            # The brokers have had no reason to connect to each other so far.
            replicate_from_each_broker(cluster, "orders")
    finally:
        kdc.admin("modprinc", "-maxlife", "1 day", SERVICE_PRINCIPAL)


def kerberos_cluster(kdc: Kdc, nodes: list[Node]) -> Cluster:
    for node in nodes:
        node.host = "localhost"
        node.system_properties[KRB5_CONF] = kdc.config_path
    properties = on_node_listeners("GSSAPI", {"sasl.jaas.config": kdc.jaas()})
    return cluster_that_logs_in("GSSAPI", nodes, properties | {"sasl.kerberos.service.name": "kafka"})


def main() -> None:
    with Kdc() as kdc:
        kdc.keytab("other/localhost")
        kdc.admin("ktadd", "-k", str(kdc.keytab(SERVICE_PRINCIPAL)), "other/localhost")
        if KIND == KAVKA:
            check("security", "nodes log in with GSSAPI", lambda: log_in_between_nodes(kdc))
            check("security", "nodes renew their Kerberos tickets", lambda: renew_tickets(kdc))
        names = {
            "sasl.kerberos.service.name": "kafka",
            "sasl.kerberos.principal.to.local.rules": ",".join(RULES),
        }
        cluster = SecuredNode(KIND, {**SHOWS_PRINCIPALS, **names})
        cluster.node.system_properties[KRB5_CONF] = kdc.config_path
        # The node must notice a repeated token without a folder for the library's replay cache.
        cluster.node.environment["KRB5RCACHEDIR"] = str(kdc.directory / "missing")
        cluster.listen("USERS", "SASL_PLAINTEXT", {"gssapi.sasl.jaas.config": kdc.jaas()})
        with cluster, mock.patch.dict(os.environ, kdc.environment):
            compare(cluster, "kerberos-logins", login_table(cluster, kdc))
