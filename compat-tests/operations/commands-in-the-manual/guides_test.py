"""Follows the guides in docs/guides, plays the application and the disaster, and checks each outcome.

Each site is one kavka node. The arguments choose guides by the names of their functions here.
"""

import functools
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from guide_reader import Reader

import results
import servers

HOSTS = ("old-kafka", "new-kavka", "east", "west", "prod", "new-prod")


def orders(start: int, end: int) -> list[str]:
    return [json.dumps({"order": number}) for number in range(start, end)]


class Site:
    def __init__(self, reader: Reader, host: str) -> None:
        self.reader = reader
        self.host = host
        self.address = f"--bootstrap-server {host}:9092"
        settings = (servers.ROOT / "config" / "server.properties").read_text()
        settings = settings.replace("localhost:", f"{host}:").replace("://:", f"://{host}:")
        (reader.home / f"{host}.properties").write_text(f"{settings}\nlog.dirs={reader.home / host}\n")
        reader.run(f'kavka format -c {host}.properties --cluster-id="$(kavka random-uuid)" --standalone')
        self.start()

    def start(self) -> None:
        self.reader.start(self.host, f"kavka {self.host}.properties")
        self.ask("health --ready")

    def ask(self, command: str, stdin: str = "") -> str:
        return self.reader.run(f"kavka {command} {self.address}", stdin=stdin)

    def write(self, records: list[str], topic: str = "orders") -> None:
        self.ask(f"console-producer --topic {topic}", "".join(f"{record}\n" for record in records))

    def read(self, flags: str = "", topic: str = "orders") -> list[str]:
        return self.ask(
            f"console-consumer --topic {topic} --from-beginning --exit-at-end {flags}"
        ).splitlines()

    def consume(self) -> list[str]:
        return self.read("--group billing")

    def fill(self, unread: list[str]) -> None:
        """Leaves the group `billing` at offset 97 of `orders`, before the unread records."""
        self.write(orders(0, 97))
        results.expect(self.consume(), orders(0, 97))
        self.write(orders(0, 97), "payments")
        self.write(unread)

    def wait_for_offsets(self, committed: int, end: int) -> None:
        describe = f"kavka consumer-groups {self.address} --describe --group billing"
        self.reader.run(describe, f"billing orders 0 {committed} {end}")


def migrate(reader: Reader) -> None:
    old, new = Site(reader, "old-kafka"), Site(reader, "new-kavka")
    old.fill(orders(97, 100))
    reader.open("migrate.md")
    reader.follow(1, 2, 3, 4, 5, 6, 7)
    new.write(orders(100, 110))
    results.expect(new.consume(), orders(97, 110))
    reader.follow(8)
    results.expect(new.read(), orders(0, 110))
    results.expect(new.read(topic="payments"), orders(0, 97))
    results.expect(old.read(), orders(0, 100))


def primary_and_standby(reader: Reader) -> tuple[Site, Site]:
    east, west = Site(reader, "east"), Site(reader, "west")
    east.fill(orders(97, 100))
    reader.open("failover-drill.md")
    reader.follow(1, 2)
    west.wait_for_offsets(97, 100)
    return east, west


def failover_drill(reader: Reader) -> None:
    east, west = primary_and_standby(reader)
    reader.follow(3, 4)
    results.expect(west.read(), [*orders(0, 100), "drill"])
    east.write(orders(100, 110))
    results.expect(east.consume(), orders(97, 110))
    reader.follow(5, 6)
    west.wait_for_offsets(110, 110)
    for site in (east, west):
        results.expect(site.read(), orders(0, 110), site.host)


def disaster_failover(reader: Reader) -> None:
    east, west = primary_and_standby(reader)
    reader.run(f"kavka status {west.address}", "standby running 2 0 0 0")
    # The mirror is down while east takes its last two records, so west never gets them.
    reader.kill("mirror run")
    east.write(orders(100, 102))
    reader.kill("east")
    reader.open("failover-drill.md")
    reader.follow(1)

    reader.open("disaster-failover.md")
    reader.follow(1, 2, 3)
    reader.stop("mirror run")
    west.write(orders(102, 112))
    west.write(orders(97, 100), "payments")
    results.expect(west.consume(), orders(97, 100) + orders(102, 112))
    reader.follow(4)

    east.start()
    reader.follow(5, 6, 7, 8)
    reader.stop("mirror reverse")
    east.write(orders(112, 120))
    since_failback = orders(100, 102) + orders(112, 120)
    results.expect(east.consume(), since_failback)
    reader.follow(9)
    west.wait_for_offsets(120, 120)
    for site in (east, west):
        results.expect(site.read(), orders(0, 100) + orders(102, 112) + since_failback, site.host)
        results.expect(site.read(topic="payments"), orders(0, 100), site.host)


def restore(reader: Reader) -> None:
    prod = Site(reader, "prod")
    prod.fill(orders(97, 100))
    reader.open("restore.md")
    reader.follow(1, 2)
    prod.ask("topics --delete --topic orders")
    reader.follow(3, 4, 5)
    results.expect(prod.read(), orders(0, 100))
    prod.write(orders(100, 110))
    results.expect(prod.consume(), orders(97, 110))

    # This saves the wait for the next checkpoint.
    reader.stop("backup run")
    prod.ask("backup run --to ./backup --once")
    reader.kill("prod")
    new = Site(reader, "new-prod")
    reader.follow(6)
    results.expect(new.ask("topics --list").split(), [], "the topics after a dry run")
    reader.follow(7, 8)
    new.write(orders(110, 120))
    results.expect(new.consume(), orders(110, 120))
    results.expect(new.read(), orders(0, 120))
    results.expect(new.read(topic="payments"), orders(0, 97))
    reader.run("kavka backup list --from ./new-backup", "COMPLETE AS OF")


def stuck_consumer(reader: Reader) -> None:
    prod = Site(reader, "prod")
    poison = "<html>502 Bad Gateway</html>"
    prod.fill([poison, *orders(98, 100)])
    # To the broker, a member that never commits looks like one that retries a record for ever.
    reader.start(
        "consumer",
        f"kavka console-consumer {prod.address} --topic orders --group billing "
        "--command-property client.id=billing-1 --command-property enable.auto.commit=false",
    )
    reader.open("stuck-consumer.md")
    reader.follow(1, 2, 3, 4)
    results.expect(json.loads((reader.home / "skipped.json").read_text())["value"], poison)
    reader.stop("consumer")
    reader.follow(5)
    results.expect(prod.consume(), orders(98, 100))
    reader.follow(6)
    assert "group_stands_still" not in prod.ask("status --patience 60 --output json")


def follow_whole(guide: Callable[[Reader], None]) -> None:
    with tempfile.TemporaryDirectory() as home:
        reader = Reader(Path(home))
        try:
            guide(reader)
            results.expect(list(reader.steps_left), [], "the steps that were not followed")
        finally:
            reader.kill(*reader.running)


def main() -> None:
    assert os.getpid() == 1, "`run` must give this test its namespaces"
    guides = {
        each.__name__: each for each in (migrate, failover_drill, disaster_failover, restore, stuck_consumer)
    }
    with tempfile.TemporaryDirectory() as directory:
        hosts = Path(directory, "hosts")
        hosts.write_text("".join(f"127.0.0.{n} {host}\n" for n, host in enumerate(("localhost", *HOSTS), 1)))
        subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        for name in sys.argv[1:] or guides:
            results.check("the guides", name.replace("_", " "), functools.partial(follow_whole, guides[name]))
    results.finish()


if __name__ == "__main__":
    main()
