"""Copies a cluster's description from Apache Kafka to kavka, changes it there, and copies it back."""

import os
import subprocess

import results
import servers
from results import expect

SETTINGS = """\
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
"""
PASSWORD = "correct-horse"
BY_HAND = f"""\
topics --create --topic orders --partitions 3 --config retention.ms=2592000000
configs --alter --topic orders --add-config min.cleanable.dirty.ratio=0.25
topics --create --topic 007 --config cleanup.policy=delete,compact
topics --create --topic true
configs --alter --topic orders --add-config leader.replication.throttled.replicas=0:1
configs --alter --broker-defaults --add-config log.segment.bytes=104857600
configs --alter --user shop --add-config SCRAM-SHA-256=[iterations=8192,password={PASSWORD}]
configs --alter --user shop --add-config SCRAM-SHA-512=[iterations=8192,password={PASSWORD}]
configs --alter --user shop --client web --add-config producer_byte_rate=1048576
configs --alter --user-defaults --add-config request_percentage=12.5
configs --alter --ip 127.0.0.9 --add-config connection_creation_rate=50
acls --add --allow-principal User:shop --producer --topic ord --resource-pattern-type prefixed
acls --add --allow-principal User:CN=a,O=b --consumer --topic * --group a
acls --add --deny-principal User:* --deny-host 127.0.0.9 --operation Write --topic orders
acls --add --allow-principal User:ops --operation All --cluster
"""
CHANGES = """\
owns: ["true", ord*]
defaults: {log.retention.ms: 14d}
topics:
  orders: {partitions: 4, configs: {retention.bytes: 10GiB}}
  invoices: {configs: {cleanup.policy: compact}}
applications:
  shop: {streams: totals, consume: orders}
quotas:
  - {user: shop, client-id: web, consumer_byte_rate: 1MB}
"""


def kavka(server: servers.Server, line: str, stdin: str = "", code: int = 0) -> str:
    done = subprocess.run(
        [servers.kavka_binary(), *line.split(), "--bootstrap-server", server.bootstrap],
        input=stdin,
        env=os.environ | {"SHOP_PASSWORD": PASSWORD},
        capture_output=True,
        text=True,
        check=False,
    )
    expect(done.returncode, code, f"{line}: {done.stdout}{done.stderr}")
    assert PASSWORD not in done.stdout + done.stderr
    return done.stdout


def copy(description: str, server: servers.Server, flags: str = "") -> None:
    with_password = description.replace("shop: {mechanisms", "shop: {password-env: SHOP_PASSWORD, mechanisms")
    kavka(server, f"apply - --execute {flags}", with_password)
    assert "No drift" in kavka(server, "apply - --check", description)
    expect(kavka(server, "export"), description, "the export of the copy")


def there_and_back(apache: servers.Server, ours: servers.Server) -> None:
    for line in BY_HAND.splitlines():
        kavka(apache, line)
    star = "acls: [{allow: User:ops, group: a*, pattern: literal, operations: read}]"
    kavka(apache, "apply - --execute", star)
    first = kavka(apache, "export")
    for part in (
        '"007":',
        "retention.ms: 30d",
        "default: [user]",
        "ip: ",
        "client-id: web",
        "pattern: literal",
    ):
        assert part in first, first
    assert "No drift" in kavka(apache, "apply - --execute --prune", first)
    assert "has no password" in kavka(ours, "apply -", first, code=1)
    copy(first, ours)

    kavka(ours, "apply - --execute --prune --delete-records", CHANGES)
    second = kavka(ours, "export")
    kavka(apache, "apply - --check", second, code=2)
    # Apache Kafka gives its default retention in hours.
    shorter = "topics: {007: {configs: {cleanup.policy: [compact, delete], retention.ms: %s}}}"
    assert "can delete records" in kavka(apache, "apply -", shorter % "167h")
    assert "can delete records" not in kavka(apache, "apply -", shorter % "169h")
    copy(second, apache, "--prune --delete-records --reset-passwords")

    # Apache Kafka stores the keys of kavka, but hides their values.
    protection = "defaults: {kavka.protected.topics: orders}"
    kavka(apache, "apply - --execute", protection)
    assert "does not show" in kavka(apache, "apply - --check", protection)


def main() -> None:
    with (
        servers.Server("apache", extra_properties=SETTINGS) as apache,
        servers.Server("kavka", extra_properties=SETTINGS) as ours,
    ):
        results.check(
            "kavka apply", "from Apache Kafka to kavka and back", lambda: there_and_back(apache, ours)
        )
    results.finish()


if __name__ == "__main__":
    main()
