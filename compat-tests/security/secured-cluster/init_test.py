"""Follows docs/guides/secured-cluster.md. Copies stand in for scp, and child processes for systemd."""

import functools
import json
import os
import shlex
import shutil
import tempfile
from pathlib import Path

import doors
import jvm
import results
from certificates import Authority
from cluster import wait_for
from machines import Machines
from results import expect
from shop_clients import Shop


def open_shop(machines: Machines) -> Shop:
    machines.follow_guide("export KAVKA_PROFILE=prod")
    machines.environment["KAVKA_PROFILE"] = "prod"
    machines.follow_guide("kavka init --user")
    expect(machines.follow_guide("echo hello"), "hello\n")
    shop = Shop(machines.home / "prod/user-shop")
    shop.wait_for_progress()
    return shop


def take_renewal(machines: Machines) -> None:
    for n in machines.running:
        machines.copy(f"renewal-1/node-{n}", n)
        for port in doors.open_ports(machines, n):
            shows = functools.partial(doors.shows, machines, n, port)
            wait_for(f"a new certificate on host{n}:{port}", functools.partial(shows, machines.folder(n)))
            assert not shows(machines.home / f"prod/node-{n}")


def the_guide(machines: Machines, company: Authority) -> None:
    machines.follow_guide("kavka init --hosts")
    for n in (1, 2, 3):
        machines.install(n)
    machines.wait_until_ready(1, 2, 3)
    shop = open_shop(machines)
    for topic in ("orders", "__consumer_offsets"):
        described = machines.type(f"kavka topics --describe --topic {topic}")
        assert "ReplicationFactor: 3" in described and "min.insync.replicas=2" in described, described

    machines.kill(2)
    shop.wait_for_progress()
    machines.follow_guide("kavka init --add")
    machines.install(4)
    machines.start(2)
    machines.wait_until_ready(1, 2, 3, 4)
    machines.type("kavka balance --execute")
    assert list(machines.home.glob("disks/node-4/orders-*"))
    shop.wait_for_progress()

    machines.follow_guide("kavka init --renew")
    take_renewal(machines)
    shop.wait_for_progress()

    voters = machines.voters()
    machines.kill(1)
    shutil.rmtree(machines.folder(1))
    shutil.rmtree(machines.home / "disks/node-1")
    shop.wait_for_progress()
    machines.follow_guide("kavka init --replace")
    machines.install(1, "node-1-replacement-1")
    machines.wait_until_ready(1, 2, 3, 4)
    expect({n: voters[n] == disk for n, disk in machines.voters().items()}, {1: False, 2: True, 3: True})
    shop.wait_for_progress()
    shop.finish()
    doors.check(machines, company, 1, 2, 3, 4)


def separate_controllers_and_company_certificates(machines: Machines, company: Authority) -> None:
    def order_certificates() -> None:
        for n in (4, 5, 6, 7):
            issued = company.issue(f"host{n}", f"DNS:host{n}")
            shutil.copy(issued.key, machines.home / f"company/host{n}.key")
            shutil.copy(issued.certificate, machines.home / f"company/host{n}.crt")

    order_certificates()
    layout = "--controllers host1,host2,host3 --hosts host4,host5,host6 --racks a,b,c"
    machines.type(f"kavka init {layout} --certificates company prod")
    for n in range(1, 7):
        machines.install(n)
    machines.wait_until_ready(4, 5, 6)
    shop = open_shop(machines)
    order_certificates()
    machines.type("kavka init --renew --certificates company prod")
    take_renewal(machines)
    machines.type("kavka init --add --hosts host7 --racks a --certificates company prod")
    machines.install(7)
    machines.wait_until_ready(7)
    shop.wait_for_progress()
    shop.finish()
    doors.check(machines, company, 1, 7)


def apache_kafka_runs_the_same_files(machines: Machines, company: Authority) -> None:
    apache = jvm.command("kafka.Kafka", "server.properties", log_level="warn")
    machines.follow_guide("kavka init --hosts")
    for n in (1, 2, 3):
        machines.install(n)
    machines.wait_until_ready(1, 2, 3)
    shop = open_shop(machines)
    machines.kill(1)
    machines.start(1, *apache)

    machines.type("kavka init --add --hosts host4 --both-roles prod")
    machines.copy("node-4", 4)
    cluster_id = json.loads((machines.home / "prod/admin/cluster-1.json").read_text())["cluster_id"]
    flags = ["-c", "server.properties", "-t", cluster_id, "--no-initial-controllers"]
    machines.type("cd host4; " + shlex.join(jvm.command("kafka.tools.StorageTool", "format", *flags)))
    machines.start(4, *apache)
    wait_for("the vote of Apache Kafka", lambda: 4 in machines.voters(), pause_max=2)
    lagging = "kavka topics --describe --under-replicated-partitions"
    wait_for("the replicas of Apache Kafka", lambda: not machines.type(lagging), pause_max=2)
    # From here on, the quorum needs both nodes of Apache Kafka, and each record needs node 1.
    machines.kill(2)
    shop.wait_for_progress()
    shop.finish()
    doors.check(machines, company, 4)


def renewed_nodes_outlive_their_old_certificates(machines: Machines, _: Authority) -> None:
    machines.type("kavka init --hosts host1,host2,host3 --valid-for 1m prod")
    machines.type("echo kavka.schema.registry.listener=https://:8081 >> prod/node-1/server.properties")
    for n in (1, 2, 3):
        machines.install(n)
    machines.wait_until_ready(1, 2, 3)
    shop = open_shop(machines)

    def register(subject: str) -> None:
        login = '--cacert prod/admin/ca.crt -u "admin:$(cat prod/admin/password)"'
        schema = shlex.quote(json.dumps({"schema": '"int"'}))
        command = f"curl -fsS {login} --json {schema} https://host1:8081/subjects/{subject}/versions"
        wait_for(f"the subject {subject}", lambda: machines.type(command), pause_max=1)

    register("before")
    machines.follow_guide("kavka init --renew")
    for n in (1, 2, 3):
        machines.copy(f"renewal-1/node-{n}", n)
    has_ended = "! openssl x509 -checkend 0 -in prod/node-3/external.pem"
    wait_for("the end of the old certificates", lambda: machines.type(has_ended), seconds=120, pause_max=2)
    # Node 1 never restarts, but it and its registry must connect to the others anew.
    for n in (2, 3):
        machines.kill(n)
        machines.start(n)
        machines.wait_until_ready(1, 2, 3)
    machines.follow_guide("kavka init --add")
    machines.install(4)
    machines.wait_until_ready(4)
    machines.type("kavka drain --broker 1 --execute")
    register("after")
    shop.wait_for_progress()
    shop.finish()


def prints_no_secret(machines: Machines) -> None:
    roster = json.loads((machines.home / "prod/admin/cluster-1.json").read_text())
    of_shop = (machines.home / "prod/user-shop/password").read_text().strip()
    salted = (machines.home / "prod/node-1/admin.scram").read_text().split('"')[-2]
    printed = machines.printed + "".join(machines.logs())
    for secret in (
        roster["admin_password"],
        roster["node_password"],
        of_shop,
        salted,
        "storedKey",
        "PRIVATE KEY",
    ):
        assert secret not in printed, secret


def main() -> None:
    assert os.getpid() == 1, "`run` must give this test its namespaces"
    for test in (
        the_guide,
        separate_controllers_and_company_certificates,
        renewed_nodes_outlive_their_old_certificates,
        apache_kafka_runs_the_same_files,
    ):
        with tempfile.TemporaryDirectory() as home:
            machines, name = Machines(Path(home), 7), test.__name__.replace("_", " ")
            results.check("init", name, functools.partial(test, machines, Authority(Path(home, "company"))))
            results.check("init", f"{name}: prints no secret", functools.partial(prints_no_secret, machines))
            machines.close()
            if results.has_failed():
                # The clients of a failed test still run, and would meet the next cluster.
                print(*(log[-2000:] for log in machines.logs()), sep="\n\n")
                break
    results.finish()


if __name__ == "__main__":
    main()
