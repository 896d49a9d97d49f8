"""kafka-acls.sh, kafka-configs.sh and kafka-delegation-tokens.sh must print the same as with Apache Kafka."""

import contextlib
import re
from collections.abc import Callable

import secrecy
from certificates import Authority
from cluster import wait_for
from results import check
from secured import AUTHORIZER, SecuredNode, password_of, scram, write_client_properties
from transcript import KIND, Lines, Shell, compare

USERS = ("admin", "writer", "reader")
HMAC = re.compile(r"[\w+/]{86}==")


class Operator:
    """Runs the tools over TLS and SCRAM."""

    def __init__(self, cluster: SecuredNode, shell: Shell) -> None:
        self.cluster, self._shell = cluster, shell
        self.hmacs: list[str] = []
        for user in USERS:
            write_client_properties(cluster.directory / user, cluster.authority, user)

    def __call__(self, command: str, user: str = "admin", normalize: Callable[[str], str] = str) -> str:
        config = self.cluster.directory / user
        access = f" --bootstrap-server {self.cluster.address('USERS')} --command-config {config}"
        printed = self._shell(command + access, normalize).replace(access, "")
        # Apache Kafka describes a refused request by its Java objects.
        return user + re.sub(r"Request .* (?=needs|is not authorized)", "Request <request> ", printed)

    def try_login(self, user: str, mechanism: str) -> str:
        self.cluster.wait_for_metadata()
        try:
            self.cluster.connect("USERS", user, mechanism).close()
        except PermissionError:
            return f"{user} cannot log in with {mechanism}"
        return f"{user} logs in with {mechanism}"


def sorted_acls(text: str) -> str:
    """The tool prints resources and their entries in the order of hash codes that differ between runs."""
    blocks = (map(str.strip, block.split("\n")) for block in re.split(r"\n(?=\S)", text))
    return "\n".join(sorted("\n".join([resource, *sorted(entries)]) for resource, *entries in blocks))


def acls(run: Operator) -> Lines:
    for topic in ("orders", "orders-eu", "payments"):
        run.cluster.create_topic(topic)
    for arguments in (
        "--list",
        "--add --allow-principal User:writer --producer --idempotent --topic orders"
        " --transactional-id billing",
        "--add --allow-principal User:reader --consumer --topic orders --group app"
        " --resource-pattern-type prefixed",
        "--add --deny-principal User:reader --deny-host 127.0.0.1 --operation All --topic orders-eu",
        "--add --allow-principal User:* --allow-host 192.0.2.0/24 --operation Describe --topic *",
        "--add --allow-principal User:writer --allow-host 192.0.2.0/33 --operation Read --topic orders",
        "--add --allow-principal User:writer --operation Write --topic orders",
        "--add --allow-principal User:writer --operation DescribeConfigs --cluster",
        "--add --allow-principal User:writer --operation CreateTokens --user-principal User:batch",
        "--add --allow-principal User:writer --operation Describe --delegation-token some",
        "--list",
        "--list --topic orders",
        "--list --topic orders --resource-pattern-type any",
        "--list --topic orders-eu --resource-pattern-type match",
        "--list --principal User:reader",
    ):
        yield run(f"acls {arguments}", normalize=sorted_acls)
    yield run("topics --list", "reader")
    yield run("topics --describe --topic payments", "reader")
    yield run("topics --delete --topic orders", "reader")
    yield run("acls --list", "reader")
    for arguments in (
        "--allow-principal User:writer --operation Write --topic orders",
        "--topic orders-eu --resource-pattern-type match",
        "--topic absent",
    ):
        yield run(f"acls --remove --force {arguments}", normalize=sorted_acls)
    yield run("acls --list", normalize=sorted_acls)
    yield run("topics --list", "reader")


def users(run: Operator) -> Lines:
    alter, password = "configs --alter --user added", f"password={password_of('added')}"
    yield run.try_login("added", "SCRAM-SHA-256")
    yield run(f"{alter} --add-config SCRAM-SHA-256=[iterations=8192,{password}]")
    yield run.try_login("added", "SCRAM-SHA-256")
    yield run.try_login("added", "SCRAM-SHA-512")
    yield run(f"{alter} --add-config SCRAM-SHA-256=[{password}],SCRAM-SHA-512=[{password}]")
    yield run(f"{alter} --add-config SCRAM-SHA-512=[iterations=20000,{password}]")
    yield run(f"{alter} --add-config SCRAM-SHA-512=[{password}]", "reader")
    yield run(f"{alter} --add-config SCRAM-SHA-512=[{password}]")
    yield run("configs --describe --entity-type users", normalize=sorted_items)
    yield run("configs --describe --user absent")
    yield run("configs --describe --user added", "reader")
    yield run(f"{alter} --delete-config SCRAM-SHA-256")
    yield run(f"{alter} --delete-config SCRAM-SHA-256")
    yield run("configs --describe --user added")
    yield run.try_login("added", "SCRAM-SHA-256")
    yield run.try_login("added", "SCRAM-SHA-512")


def sorted_items(text: str) -> str:
    lines = (line.partition(" are ") for line in text.splitlines())
    return "\n".join(
        sorted(entity + verb + ", ".join(sorted(items.split(", "))) for entity, verb, items in lines)
    )


def quotas(run: Operator) -> Lines:
    for arguments in (
        "--user batch --add-config producer_byte_rate=1024,consumer_byte_rate=2048",
        "--user batch --client loader --add-config request_percentage=12.5",
        "--user batch --client-defaults --add-config controller_mutation_rate=3",
        "--user CN=batch,O=shop --add-config consumer_byte_rate=5000",
        "--user-defaults --add-config producer_byte_rate=100000000",
        "--client loader --add-config consumer_byte_rate=4096",
        "--ip 192.0.2.1 --add-config connection_creation_rate=10",
        "--ip-defaults --add-config connection_creation_rate=1000",
        "--user batch --add-config producer_byte_rate=-1",
        "--user batch --add-config producer_byte_rate=1.5",
        "--user batch --delete-config consumer_byte_rate",
    ):
        yield run(f"configs --alter {arguments}")
    yield run("configs --alter --user batch --add-config producer_byte_rate=1", "writer")
    for arguments in (
        "--entity-type users",
        "--entity-type clients",
        "--entity-type users --entity-type clients",
        "--entity-type ips",
        "--user batch",
        "--user-defaults",
        "--user batch --client loader",
    ):
        yield run(f"configs --describe {arguments}", normalize=sorted_items)


def key_stores(run: Operator) -> Lines:
    cluster = run.cluster

    def change(properties: dict[str, object]) -> str:
        values = ",".join(f"listener.name.users.{key}={value}" for key, value in properties.items())
        return run(f"configs --alter --broker 1 --add-config {values}")

    def presented_names() -> list[str]:
        with cluster.connect("USERS") as connection:
            return [name for _, name in connection.socket.getpeercert()["subjectAltName"]]

    renewed = cluster.authority.issue("node", "DNS:localhost,IP:127.0.0.1,DNS:new.test").key_store("PKCS12")
    yield change(renewed | {"ssl.keystore.password": password_of("wrong")})
    yield change(cluster.authority.issue("another").key_store())
    yield change(cluster.authority.issue("node", "IP:127.0.0.1").key_store())
    yield f"the node presents {presented_names()}"
    yield change(Authority(cluster.directory / "clients").trust_store())
    yield change(renewed)
    wait_for("the new certificate", lambda: "new.test" in presented_names())
    describe = "configs --describe --broker 1"
    wait_for("the new settings", lambda: "PKCS12 sensitive" in run(describe))
    yield run(describe)
    yield run("configs --alter --broker 1 --add-config ssl.keystore.type=PEM")
    yield run("configs --alter --broker-defaults --add-config listener.name.users.ssl.keystore.type=PEM")


def delegation_tokens(run: Operator) -> Lines:
    def tokens(arguments: str, user: str) -> str:
        printed = run(f"delegation-tokens {arguments}", user)
        run.hmacs += HMAC.findall(printed)
        printed = re.sub(r"\d{4}-\d\d-\d\dT\d\d:\d\d", "<time>", HMAC.sub("<hmac>", printed))
        rows = re.compile(r"(?m)^\S+ +(<hmac> .*)")
        return "\n".join([rows.sub("", printed), *(f"<uuid> {row}" for row in sorted(rows.findall(printed)))])

    create = "--create --max-life-time-period -1"
    yield tokens(f"{create} --renewer-principal User:reader", "writer")
    yield tokens(f"{create} --owner-principal User:batch", "writer")
    shared, for_batch = run.hmacs
    yield tokens(f"{create} --owner-principal User:batch", "reader")
    yield tokens(f"{create} --renewer-principal Group:readers", "writer")
    for user in USERS:
        yield tokens("--describe --owner-principal User:writer", user)
    yield tokens("--describe --owner-principal User:batch", "admin")
    for hmac in (shared, for_batch):
        yield tokens(f"--renew --renew-time-period 3600000 --hmac {hmac}", "reader")
        yield tokens(f"--expire --expiry-time-period -1 --hmac {hmac}", "reader")
    yield tokens(f"--renew --renew-time-period -1 --hmac {shared}", "writer")
    yield tokens("--describe --owner-principal User:writer", "admin")
    yield tokens("--describe", "writer")


def main() -> None:
    cluster = SecuredNode(
        KIND, {**AUTHORIZER, "delegation.token.secret.key": password_of("delegation")}, USERS
    )
    cluster.listen("USERS", "SASL_SSL", scram())
    secrecy.show_everything(cluster)
    with cluster, contextlib.closing(Shell(cluster)) as shell:
        run = Operator(cluster, shell)
        for session in (acls, users, quotas, key_stores, delegation_tokens):
            compare(cluster, f"tools-{session.__name__.replace('_', '-')}", session(run))
        check(
            "security", "no secret of a tool is shown", lambda: secrecy.expect_no_secrets(cluster, run.hmacs)
        )
