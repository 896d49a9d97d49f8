"""This kavka goes on with a mirror and a backup that a released one left in mid-run.

A release's folder `copies` has the data of a source and of a destination, a backup of the source, and what a
consumer saw (expected.json). The processes of the mirror and of the backup were killed.
"""

import contextlib
import functools
import json
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from confluent_kafka import TopicPartition

from backup_tool import FOLDER, Backup
from cluster import PATIENCE_SECONDS, Cluster, Node, wait_for
from mirror_tool import Mirror, background
from released_test import HERE, NEW_RELEASE, NO_EXPIRY
from results import check, expect, finish
from servers import kavka_binary
from witness import Side

MIRROR, TOPIC, GROUP = "site", "orders", "billing"
PARTITIONS = range(2)
PROPERTIES = {
    **NO_EXPIRY,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "kavka.metadata.log.reserve.bytes": 0,
}


@contextlib.contextmanager
def running_node(data: Path, properties: Mapping[str, object] | None = None) -> Iterator[Cluster]:
    """Formats `data` if it is new. A static quorum stores no address, so any ports will do."""
    node = Node(1, properties={"log.dirs": data, **(properties or {})})
    with contextlib.closing(Cluster([node], properties=PROPERTIES, static_quorum=True)) as cluster:
        try:
            if not data.exists():
                cluster.format()
            cluster.start()
            cluster.wait_for_metadata()
            yield cluster
        except Exception:
            print(f"{data.name}:\n{cluster.log_tail()}")
            raise


def write(source: Side, label: str, position: int) -> None:
    """Writes three transactions, of which the second is aborted, and commits the group's positions."""
    # Each transaction adds ten records and a marker to each partition.
    ends = [end + 33 for end in source.offsets(TOPIC)]
    producer = source.producer({"transactional.id": "shop", "compression.type": "zstd"})
    producer.init_transactions(PATIENCE_SECONDS)
    producer.list_topics(TOPIC, PATIENCE_SECONDS)
    for number in range(3):
        producer.begin_transaction()
        for i in range(20):
            producer.produce(TOPIC, f"{label} {number}-{i}", partition=i % len(PARTITIONS))
        producer.flush(PATIENCE_SECONDS)
        (producer.abort_transaction if number == 1 else producer.commit_transaction)(PATIENCE_SECONDS)
    wait_for("the last markers", lambda: source.offsets(TOPIC) == ends)
    with source.consumer(GROUP, {}) as consumer:
        positions = [TopicPartition(TOPIC, index, position + index) for index in PARTITIONS]
        consumer.commit(offsets=positions, asynchronous=False)


def observe(side: Side) -> list[str]:
    """Returns a line for each committed record and for each position of the group."""
    records, _ = side.read(TOPIC)
    lines = []
    for index, position in enumerate(side.positions(GROUP, TOPIC)):
        lines += [f"{index}@{it.offset}: {it.value.decode()}" for it in records if it.partition == index]
        lines.append(f"{index}: the group is at {position}")
    return lines


def expect_lines(side: Side, expected: list[str], what: str) -> None:
    found = observe(side)
    assert found == expected, f"{what} differs in {sorted(set(found) ^ set(expected))}"


def expect_restored(backup: Backup, expected: list[str], what: str) -> None:
    with tempfile.TemporaryDirectory() as folder, running_node(Path(folder) / "restored") as cluster:
        backup.restore(Side(cluster.bootstrap))
        expect_lines(Side(cluster.bootstrap), expected, what)


def go_on(stored: Path) -> None:
    before = json.loads((stored / "expected.json").read_text())
    with tempfile.TemporaryDirectory() as folder:
        work = shutil.copytree(stored, Path(folder) / "copies", copy_function=shutil.copyfile)
        (work / "backup").rename(work / FOLDER)
        backup = Backup(work)
        with running_node(work / "source") as origin, running_node(work / "destination") as destination:
            source, copy = Side(origin.bootstrap), Side(destination.bootstrap)
            expect_lines(source, before, "the old source")
            expect_lines(copy, before, "the old copy")
            expect_restored(backup, before, "the old backup")
            write(source, "third", 70)
            mirror = Mirror(MIRROR, source.address, destination)
            with mirror.copying():
                backup.take(source)
                backup.verify()
                mirror.call("promote", "--topics", TOPIC)
            after = observe(source)
            expect(len(after) - len(before), 40, "the number of new records")
            expect_lines(copy, after, "the promoted copy")
            expect_restored(backup, after, "the continued backup")


def wait_for_checkpoint(backup: Path) -> None:
    """Waits for one that has all that is written now. The next two may have fixed their ends before."""
    count = len(list(backup.glob("checkpoints/*.json")))
    wait_for("three checkpoints", lambda: len(list(backup.glob("checkpoints/*.json"))) >= count + 3)


def make(stored: Path) -> None:
    stored.mkdir()
    with running_node(stored / "source") as origin, running_node(stored / "destination") as destination:
        source, copy = Side(origin.bootstrap), Side(destination.bootstrap)
        source.create(TOPIC, len(PARTITIONS))
        write(source, "first", 5)
        # The source stores the backup's path, so that must not be a path of the checkout.
        backup = origin.directory / "backup"
        flags = ["--to", backup, "--interval", "5s", "--bootstrap-server", source.address]
        with (
            Mirror(MIRROR, source.address, destination).copying(),
            background([kavka_binary(), "backup", "run", *flags], backup.with_suffix(".log")),
        ):
            wait_for_checkpoint(backup)
            write(source, "second", 35)
            wait_for_checkpoint(backup)
            expected = observe(source)
            wait_for("the mirror to catch up", lambda: observe(copy) == expected)
        origin.stop()
        destination.stop()
        shutil.copytree(backup, stored / "backup")
    (stored / "expected.json").write_text(json.dumps(expected, indent=0))


def main() -> None:
    if NEW_RELEASE:
        make(HERE / NEW_RELEASE / "copies")
    folders = sorted(HERE.glob(f"{NEW_RELEASE or '*'}/copies"))
    assert folders, "no released mirror and backup were found"
    for stored in folders:
        check("released", f"mirror and backup of {stored.parent.name}", functools.partial(go_on, stored))
    finish()


if __name__ == "__main__":
    main()
