"""Six secured nodes in three racks look after themselves. The only command that changes them is `retire`.

    rack a   node 1 is destroyed and rebuilt on node 4; node 7 is added and gets half of that
    rack b   the disk of node 5 fills and is relieved by node 2; node 5 is retired
    rack c   nodes 3 and 6

Each rack has one replica of each partition, so no replica can leave its rack. Nodes 1, 2, 3 and 7 are voters.
"""

import functools
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

import jvm
import results
from cluster import PATIENCE_SECONDS, wait_for
from machines import Machines
from onlooker import Onlooker, Span, milliseconds_within, percentile
from results import expect
from shop_clients import Shop, librdkafka_settings

RACKS = dict(enumerate("abcabca", 1))
PARTITIONS = 24
DATA_BYTES = int(os.environ.get("HEALING_MIB", 960)) << 20
OLD_RECORD_BYTES = 64 << 10
OLD_RECORDS = DATA_BYTES // PARTITIONS // OLD_RECORD_BYTES
SETTINGS = "--set kavka.self.healing.delay.ms=30000 --set log.segment.delete.delay.ms=1000"
REST_SECONDS = 15
# A p99 of fewer records would say too little.
RECORDS_MIN = 500
# A machine that is overloaded at rest would hide what the moves cost.
P99_AT_REST_MAX_MS = 100
MOVE_SECONDS_MAX = 3 * PATIENCE_SECONDS


def old_record(partition: int, offset: int) -> bytes:
    return f"{partition}-{offset}".encode().ljust(OLD_RECORD_BYTES, b".")


class Story:
    def __init__(self, machines: Machines) -> None:
        self.machines = machines
        self.user = machines.home / "prod/user-shop"
        self.rests: dict[str, list[Span]] = {}
        self.moves: dict[str, list[Span]] = {}

    def disk(self, n: int) -> Path:
        return self.machines.home / f"disks/node-{n}"

    def install(self, n: int) -> None:
        # Half of the small disk is taken. Each of the others has room for all that its rack holds.
        size = DATA_BYTES if n == 5 else 2 * DATA_BYTES
        self.disk(n).mkdir(parents=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "disk", self.disk(n)], check=True)
        self.machines.install(n)

    def scrap(self, n: int) -> None:
        """The machine loses its data, and no longer answers on the network."""
        self.machines.kill(n)
        subprocess.run([*self.machines.nodes[n].wrapper, "ip", "link", "set", "eth0", "down"], check=True)
        subprocess.run(["umount", "--lazy", self.disk(n)], check=True)

    def begin(self) -> None:
        machines, hosts = self.machines, ",".join(f"host{n}" for n in range(1, 7))
        machines.type(
            f"kavka init --hosts {hosts} --racks a,b,c,a,b,c --data-dir $HOME/disks {SETTINGS} prod"
        )
        for n in range(1, 7):
            self.install(n)
        machines.wait_until_ready(*machines.running)
        machines.follow_guide("export KAVKA_PROFILE=prod")
        machines.environment["KAVKA_PROFILE"] = "prod"
        machines.type(f"""
            kavka init --user shop prod
            kavka configs --alter --user shop --add-config-file prod/user-shop/scram.properties
            kavka acls --add --allow-principal User:shop --producer --consumer --topic orders --group '*'
            kavka topics --create --topic orders --partitions {PARTITIONS}""")
        self.write_old_records()
        for group in ("shop", "live"):
            machines.type(
                f"kavka consumer-groups --group {group} --topic orders --reset-offsets --to-latest --execute"
            )
        self.onlooker = Onlooker(machines.home / "prod/admin", "host3")
        self.shop = Shop(self.user, PARTITIONS)
        flags = ["--bootstrap-server", "host3:9092", "--command-config", self.user / "java.properties"]
        reader = jvm.command(
            "org.apache.kafka.tools.consumer.ConsoleConsumer", *flags, "--topic=orders", "--group=live"
        )
        with (machines.home / "read-live").open("w") as out:
            subprocess.Popen(reader, stdout=out)
        # A cold JVM would make the cluster at rest look slow.
        wait_for("Java to warm up", lambda: len(self.shop.acknowledged["java"]) > 1500)
        self.rest("at rest, before")

    def write_old_records(self) -> None:
        """They give the partitions that the producers write to a size that takes a while to move."""
        producer = Producer(librdkafka_settings(self.user) | {"enable.idempotence": True, "log_level": 0})
        for offset in range(OLD_RECORDS):
            for partition in range(PARTITIONS):
                producer.produce("orders", old_record(partition, offset), partition=partition)
            while len(producer) > 500:
                producer.poll(0.1)
        expect(producer.flush(PATIENCE_SECONDS), 0, "records without an answer")

    def rest(self, name: str) -> None:
        self.shop.wait_for_progress()
        began, spans = time.time(), len(self.onlooker.moving)
        time.sleep(REST_SECONDS)
        self.rests[name] = [(began, time.time())]
        expect(self.onlooker.moving[spans:], [], f"the times of moves {name}")

    def status(self) -> str:
        return self.machines.type("kavka status || true")

    def follow_moves(self, name: str, since: float, is_done: Callable[[], bool]) -> None:
        def has_ended() -> bool:
            return not self.onlooker.is_moving and is_done()

        wait_for(f"the moves after `{name}` to end", has_ended, MOVE_SECONDS_MAX, pause_max=1)
        self.shop.wait_for_progress()
        self.moves[name] = [span for span in self.onlooker.moving if span[1] > since]
        self.expect_all_replicas()

    def follow_healing(self, name: str, aim: str, is_done: Callable[[], bool]) -> None:
        since = time.time()
        wait_for(
            f"`kavka status` to say that self-healing will {aim}", lambda: aim in self.status(), pause_max=1
        )
        self.follow_moves(name, since, is_done)

        def tells_only_of_the_end() -> bool:
            return aim not in self.status().replace(f"its moves to {aim}", "")

        wait_for("`kavka status` to tell only that it has ended", tells_only_of_the_end, pause_max=1)
        told = [line for line in self.machines.type("kavka changes || true").splitlines() if aim in line]
        print(*told, sep="\n")
        assert re.search("moves .*has ended", "".join(told)), f"`kavka changes` tells only {told}"

    def destroyed(self) -> None:
        self.scrap(1)
        self.follow_healing(
            "destroyed", "rebuild the replicas of broker 1", lambda: not self.onlooker.replicas()[1]
        )
        self.expect_even_replicas()

    def added(self) -> None:
        self.machines.type("kavka init --add --hosts host7 --racks a --both-roles prod")
        self.install(7)
        self.machines.wait_until_ready(7)

        def has_its_share() -> bool:
            replicas = self.onlooker.replicas()
            return all(replicas[7] >= count - 1 for n, count in replicas.items() if RACKS[n] == "a")

        self.follow_healing("added", "fill broker 7", has_its_share)
        self.expect_even_replicas()
        if 1 not in self.machines.running:
            self.machines.type("kavka retire --node 1 --execute")
            expect(set(self.machines.voters()), {2, 3, 7}, "the voters")

    def full(self) -> None:
        def percent() -> float:
            usage = shutil.disk_usage(self.disk(5))
            return 100 * usage.used / usage.total

        with (self.disk(5) / "core-dump").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, int(DATA_BYTES * (97 - percent()) / 100))
        self.follow_healing("full", "relieve the nearly full disk of broker 5", lambda: percent() <= 81)
        assert percent() > 70, f"more has moved than was needed: the disk is at {percent():.0f} %"

    def retired(self) -> None:
        machines, since = self.machines, time.time()
        with (machines.home / "retire.txt").open("w") as out:
            command = ["kavka", "retire", "--node", "5", "--execute"]
            retire = subprocess.Popen(command, env=machines.environment, stdout=out, stderr=out)

        def is_empty() -> bool:
            assert retire.poll() is None, f"`retire` has ended early: {Path(out.name).read_text()}"
            return not self.onlooker.replicas()[5]

        self.follow_moves("retired", since, is_empty)
        machines.running[5].terminate()
        machines.running[5].wait(PATIENCE_SECONDS)
        self.scrap(5)
        expect(retire.wait(PATIENCE_SECONDS), 0, f"the exit code after {Path(out.name).read_text()}")
        self.expect_even_replicas()

    def expect_all_replicas(self) -> None:
        def lacking() -> list[object]:
            return [
                each
                for each in self.onlooker.partitions()
                if sorted(RACKS[n] for n in each["replicaNodes"]) != ["a", "b", "c"]
                or not set(each["replicaNodes"]) <= set(each["isrNodes"]) & set(self.machines.running)
            ]

        wait_for("each partition to have a replica in sync in each rack", lambda: not lacking(), pause_max=1)

    def expect_even_replicas(self) -> None:
        """The brokers of a rack have as many replicas, of each topic and in all."""
        for rack in "abc":
            brokers = [n for n in self.machines.running if RACKS[n] == rack]
            for topic in ("orders", "__consumer_offsets", None):
                replicas = self.onlooker.replicas(topic)
                counts = [replicas[n] for n in brokers]
                assert max(counts) - min(counts) <= 1, (
                    f"the replicas of {topic or 'all topics'} are {replicas}"
                )

    def end(self) -> None:
        def have_preferred_leaders() -> bool:
            return all(each["leaderId"] == each["replicaNodes"][0] for each in self.onlooker.partitions())

        wait_for("the preferred leaders to lead", have_preferred_leaders, pause_max=1)
        self.rest("at rest, after")

    def the_load_is_even(self) -> None:
        self.expect_all_replicas()
        self.expect_even_replicas()
        running = sorted(self.machines.running)
        stored = {n: sum(it.stat().st_size for it in self.disk(n).glob("orders-*/*.log")) for n in running}
        replicas, leaders, busy = (
            self.onlooker.replicas(),
            self.onlooker.leaders(),
            self.onlooker.leaders("orders"),
        )
        for n in running:
            print(
                f"REPORT\tbroker {n} in rack {RACKS[n]}: {replicas[n]} replicas, {stored[n] >> 20} MiB,",
                f"{leaders[n]} leaders, of which {busy[n]} are written to",
            )
        for n in running:
            share = DATA_BYTES / [RACKS[other] for other in running].count(RACKS[n])
            assert 0.9 < stored[n] / share < 1.1, f"the bytes are {stored}"
        assert max(leaders.values()) - min(leaders[n] for n in running) <= 1, f"the leaders are {leaders}"
        # `retire` changes the leaders only of the partitions that it moves.
        assert max(busy.values()) - min(busy[n] for n in running) <= 2, f"the leaders of orders are {busy}"

    def nothing_is_left_to_do(self) -> None:
        kinds = ("--entity-type topics", "--entity-type brokers", "--broker-defaults")
        configs = "".join(self.machines.type(f"kavka configs --describe {kind}") for kind in kinds)
        assert "replication.throttled" not in configs and "alter.log.dirs.io" not in configs, configs
        # Its exit code is 0 only if it finds no trouble, and can read every broker that is registered.
        print(self.machines.type("kavka status"))
        expect(
            re.findall(".*(?:panicked|unclean leader).*", "".join(self.machines.logs())), [], "in the logs"
        )

    def no_record_is_lost(self) -> None:
        self.shop.finish()
        expect(self.shop.failures[:3], [], "the first sends that failed")
        values = {each[2] for records in self.shop.acknowledged.values() for each in records}
        live = self.machines.home / "read-live"
        wait_for("the live consumer to have all", lambda: values <= {*live.read_text().split()}, pause_max=1)
        consumer = Consumer(librdkafka_settings(self.user) | {"group.id": "old", "log_level": 0})
        consumer.assign([TopicPartition("orders", partition, 0) for partition in range(PARTITIONS)])
        unread = {(partition, offset) for partition in range(PARTITIONS) for offset in range(OLD_RECORDS)}
        while unread:
            record = consumer.poll(PATIENCE_SECONDS)
            assert record, f"{len(unread)} old records are lost, such as {min(unread)}"
            if not record.error() and (place := (record.partition(), record.offset())) in unread:
                assert record.value() == old_record(*place), f"the record at {place} has changed"
                unread.remove(place)
        consumer.close()

    def judge_latency(self, client: str) -> None:
        latencies = self.shop.latencies(client)
        lines = (f"{sent:.3f}\t{took:.4f}\n" for sent, took in latencies)
        (self.machines.home / f"latencies-{client}.tsv").write_text("".join(lines))
        at_rest = [span for spans in self.rests.values() for span in spans]
        usual, faults = percentile(milliseconds_within(latencies, at_rest), 99), []
        for name, spans in (self.rests | self.moves).items():
            took, seconds = milliseconds_within(latencies, spans), sum(b - a for a, b in spans)
            p50, p99, most = (percentile(took, percent) for percent in (50, 99, 100))
            print(
                f"REPORT\t{client:10} {name:15} {seconds:3.0f} s {len(took):5} records  p50 {p50:5.1f} ms",
                f" p99 {p99:6.1f} ms  max {most:6.1f} ms  p99 / at rest {p99 / usual:.2f}",
            )
            if len(took) < RECORDS_MIN:
                faults.append(f"{name}: only {len(took)} records, so raise HEALING_MIB")
            elif name in self.moves and p99 > 2 * usual:
                faults.append(f"{name}: a p99 of {p99:.1f} ms, and {usual:.1f} ms at rest")
        assert usual <= P99_AT_REST_MAX_MS, f"the machine is too busy: the p99 at rest is {usual:.0f} ms"
        assert not faults, "; ".join(faults)


def check(name: str, test: Callable[[], None]) -> None:
    began = time.monotonic()
    results.check("self-healing", name, test)
    print(f"`{name}` took {time.monotonic() - began:.0f} s")


def tell(story: Story) -> None:
    events = [story.destroyed, story.added, story.full, story.retired]
    chosen = [event for event in events if re.search(os.environ.get("HEALING", ""), event.__name__)]
    for step in (story.begin, *chosen, story.end):
        check(step.__name__, step)
        if results.has_failed():
            print(story.status())
            return
    # Only all events together leave a cluster that has no dead node and no full disk.
    judges = [story.the_load_is_even, story.nothing_is_left_to_do] if chosen == events else []
    for judge in (*judges, story.no_record_is_lost):
        check(judge.__name__.replace("_", " "), judge)
    for client in story.shop.acknowledged:
        check(f"the p99 of {client} at most doubles", functools.partial(story.judge_latency, client))


def main() -> None:
    assert os.getpid() == 1, "`run` must give this test its namespaces"
    home = Path(tempfile.mkdtemp(prefix="kavka-self-healing-"))
    story = Story(Machines(home, len(RACKS)))
    try:
        tell(story)
    finally:
        for n in list(story.machines.running):
            story.scrap(n)
        if results.has_failed() or os.environ.get("KAVKA_COMPAT_KEEP"):
            print(f"REPORT\tthe nodes' logs and the latencies are in {home}")
        else:
            shutil.rmtree(home)
    results.finish()


if __name__ == "__main__":
    main()
