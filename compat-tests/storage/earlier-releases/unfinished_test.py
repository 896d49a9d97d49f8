"""This kavka finishes the promotions and restores that 0.3.0 left unfinished, as the manual promises.

The archive has the data of a destination, and a backup. The source is lost. 0.3.0 has run the `stage` of
each case, and the test runs its `go_on`. With `--store`, KAVKA_BIN writes the archive.
"""

import concurrent.futures
import contextlib
import json
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from confluent_kafka import TopicPartition

from backup_tool import FOLDER, Backup
from cluster import PATIENCE_SECONDS, Cluster, wait_for
from copies_test import running_node
from mirror_tool import Mirror
from released_test import HERE
from results import check, expect, finish
from servers import free_ports, kavka_binary
from witness import Side

ARCHIVE = HERE / "unfinished-0.3.0.tar.xz"
OPEN_UNLESS_DENIED = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}
GROUP_AUTHORIZATION_FAILED = 30
NO_OFFSET = -1


def kavka(side: Side, *words: object, code: int = 0) -> None:
    command = [str(it) for it in (kavka_binary(), *words, "--bootstrap-server", side.address)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    print("$ kavka", *words, f"\n{done.stdout}{done.stderr}", flush=True)
    expect(done.returncode, code, f"the exit code of {words}")


class Case:
    """Its mirror has its name, and its topics and groups have that as a prefix, which the methods add.

    The groups read `orders` and `refunds`. Their output is `invoices`.
    """

    def __init__(self, source: str, destination: Cluster, work: Path) -> None:
        self.name = type(self).__name__
        self.source, self.copy = Side(source), Side(destination.bootstrap)
        self.destination, self.work = destination, work

    def stage(self) -> None:
        """The steps that 0.3.0 has taken."""
        raise NotImplementedError

    def go_on(self) -> None:
        """The steps that this kavka takes."""
        raise NotImplementedError

    def full(self, *names: str) -> str:
        return ",".join(f"{self.name}-{it}" for it in names)

    def create(self, *topics: str) -> None:
        for topic in topics:
            self.source.create(self.full(topic))
        self.source.write([self.full(it) for it in topics], 3)

    def commit(self, side: Side, group: str, offset: int, topic: str = "orders") -> None:
        with side.consumer(self.full(group), {}) as consumer:
            consumer.commit(offsets=[TopicPartition(self.full(topic), 0, offset)], asynchronous=False)

    def _fetch(self, group: str, topic: str) -> dict[str, Any]:
        topics = [{"name": self.full(topic), "partitionIndexes": [0]}]
        self.destination[1].ask("FindCoordinator", 3, key=self.full(group))
        return self.destination[1].ask("OffsetFetch", 7, groupId=self.full(group), topics=topics)

    def offset(self, group: str, topic: str = "orders") -> int:
        wait_for(f"{group} to be readable", lambda: self._fetch(group, topic)["errorCode"] == 0)
        return int(self._fetch(group, topic)["topics"][0]["partitions"][0]["committedOffset"])

    def await_offset(self, group: str, offset: int, topic: str = "orders") -> None:
        wait_for(f"{self.full(group)} to be at {offset}", lambda: self.offset(group, topic) == offset)

    def expect_offsets(self, **expected: int) -> None:
        expect({it: self.offset(it) for it in expected}, expected, "the offsets on orders")

    def _set_acl(self, verb: str, group: str, code: int) -> None:
        acl = ["--deny-principal", "User:ANONYMOUS", "--group", self.full(group)]
        kavka(self.copy, "acls", verb, "--force", *acl)
        wait_for("the ACL to take effect", lambda: self._fetch(group, "orders")["errorCode"] == code)

    def deny(self, group: str) -> None:
        self._set_acl("--add", group, GROUP_AUTHORIZATION_FAILED)

    def allow(self, group: str) -> None:
        self._set_acl("--remove", group, 0)

    def stored(self) -> dict[str, Any]:
        """Returns the entries of the destination's state by their keys."""
        last = {(it.key or b"").decode(): it.value for it in self.copy.read("_kavka_mirrors")[0]}
        return {key: json.loads(value)["entry"] for key, value in last.items() if value}


class Promotion(Case):
    def mirror(self, exclude: str = "nothing") -> Mirror:
        settings = {"topics": self.full(".*"), "groups": self.full(".*"), "acls": "none"}
        settings["topics.exclude"] = self.full(exclude)
        return Mirror(self.name, self.source.address, self.destination, settings)

    def force(self, *topics: str, code: int = 0, exclude: str = "nothing") -> None:
        self.mirror(exclude).call("promote", "--force", "--topics", self.full(*topics), code=code)

    @contextlib.contextmanager
    def copying(self, *groups: str) -> Iterator[None]:
        """The groups are at offset 2 on both sides when the block begins."""
        self.create("orders", "invoices")
        for group in groups:
            self.commit(self.source, group, 2)
        with self.mirror().copying():
            for group in groups:
                self.await_offset(group, 2)
            yield

    def copy_groups(self, *groups: str) -> None:
        with self.copying(*groups):
            pass

    def delete_output(self) -> None:
        self.copy.delete(self.full("invoices"))

    def expect_stored(self, group: str, **fields: object) -> None:
        """Makes sure that the archive has what the case is about."""
        state = self.stored()
        topic_id = state[f"topic/{self.full('orders')}"]["id"]
        position = state[f"positions/{topic_id}/{self.full(group)}"]["partitions"]["0"]
        expect({it: position.get(it) for it in fields}, fields, f"{self.full(group)} in {position}")


class AheadOfSafeOffset(Promotion):
    def stage(self) -> None:
        with self.copying("denied"):
            self.force("invoices")
            self.source.write([self.full("invoices")], 1)
            self.commit(self.source, "denied", 3)
            self.await_offset("denied", 3)
        self.deny("denied")
        self.force("orders", code=1)
        self.expect_stored("denied", offset=3, safe=[2, ""], owed=[2, ""], is_ahead=True)

    def go_on(self) -> None:
        self.force("orders", code=1)
        self.allow("denied")
        self.expect_offsets(denied=3)
        for _ in range(2):
            self.force("orders")
            self.expect_offsets(denied=2)


class AheadOfLogStart(Promotion):
    def stage(self) -> None:
        self.copy_groups("denied")
        self.deny("denied")
        self.delete_output()
        self.force("orders", code=1)
        self.expect_stored("denied", offset=2, owed=[2, ""], is_ahead=True)

    def go_on(self) -> None:
        self.force("orders", code=1)
        self.allow("denied")
        self.expect_offsets(denied=2)
        self.force("orders")
        self.expect_offsets(denied=0)
        self.force("orders", exclude="invoices")
        self.expect_offsets(denied=2)


class PutAtLogStart(Promotion):
    def stage(self) -> None:
        self.copy_groups("idle", "started")
        self.delete_output()
        self.force("orders")
        self.commit(self.copy, "started", 1)
        self.expect_stored("idle", offset=0, owed=[2, ""], is_ahead=None)

    def go_on(self) -> None:
        self.force("orders")
        self.expect_offsets(idle=0, started=1)
        self.force("orders", exclude="invoices")
        self.expect_offsets(idle=2, started=1)


class OnlyOwed(Promotion):
    def stage(self) -> None:
        self.deny("denied")
        self.create("orders")
        for group in ("denied", "witness"):
            self.commit(self.source, group, 2)
        with self.mirror().copying():
            self.await_offset("witness", 2)
        self.force("orders")
        self.expect_stored("denied", owed=[2, ""], is_ahead=None)

    def go_on(self) -> None:
        self.force("orders", code=1)
        self.allow("denied")
        self.expect_offsets(denied=NO_OFFSET)
        self.force("orders")
        self.expect_offsets(denied=2, witness=2)


class StartedWhileOwed(Promotion):
    def stage(self) -> None:
        self.create("refunds")
        self.commit(self.source, "started", 1, "refunds")
        with self.copying("started", "idle"):
            self.await_offset("started", 1, "refunds")
        self.deny("started")
        self.force("orders", "refunds")
        self.allow("started")
        self.commit(self.copy, "started", 3)
        self.expect_stored("started", offset=2, owed=[2, ""], is_ahead=None)

    def go_on(self) -> None:
        self.delete_output()
        self.deny("started")
        self.force("orders", "refunds", code=1)
        self.allow("started")
        self.force("orders", "refunds")
        self.expect_offsets(started=3, idle=0)
        expect(self.offset("started", "refunds"), 1, "the offset on refunds")


class FinishedByForce(Promotion):
    last_offset = 2

    def promote(self) -> None:
        self.force("orders")

    def stage(self) -> None:
        self.copy_groups("idle", "deleted", "started")
        self.promote()
        self.commit(self.copy, "started", 1)
        self.expect_stored("idle", offset=self.last_offset, safe=[2, ""], owed=None, is_ahead=None)

    def go_on(self) -> None:
        kavka(self.copy, "consumer-groups", "--delete", "--group", self.full("deleted"))
        self.force("orders")
        self.expect_offsets(idle=self.last_offset, deleted=NO_OFFSET, started=1)
        self.delete_output()
        self.force("orders")
        self.expect_offsets(idle=0, started=1)


class FinishedAsPlanned(FinishedByForce):
    """The promotion has committed a later offset than the safe one, which the copier had stored."""

    last_offset = 3

    def promote(self) -> None:
        self.commit(self.source, "idle", self.last_offset)
        self.mirror().call("promote", "--topics", self.full("orders"))


class Restore(Case):
    def restore(self, *topics: str, groups: str = ".*", code: int = 0) -> None:
        choice = ["--topics", self.full(*topics), "--groups", self.full(groups)]
        kavka(self.copy, "restore", "--from", self.work / FOLDER, *choice, code=code)

    def back_up(self, *groups: str) -> set[Path]:
        """Takes checkpoints with the groups at 1 and then at 3. Returns the objects of the output between."""
        self.create("orders", "invoices")
        objects = []
        for offset in (1, 3):
            self.source.write([self.full("invoices")], 1)
            for group in groups:
                self.commit(self.source, group, offset)
            Backup(self.work).take(self.source)
            objects.append(set((self.work / FOLDER).rglob("*.records")))
        return objects[1] - objects[0]

    def damage(self, objects: set[Path]) -> None:
        for path in objects:
            path.rename(path.with_suffix(f".{self.name}"))

    def repair(self) -> None:
        for path in list((self.work / FOLDER).rglob(f"*.{self.name}")):
            path.rename(path.with_suffix(".records"))

    def expect_stored(self, phase: str, *lacking: str) -> None:
        """Makes sure that the archive has what the case is about."""
        state = self.stored()
        entry = state[f"restore/{self.full('orders')}"]
        found = [it for key in entry.get("setbacks", []) for it in state[f"setback/{key}"]["topics"]]
        expect((entry["phase"], found), (phase, [self.full(it) for it in lacking]), "the stored restore")


class SetBackForDamage(Restore):
    def stage(self) -> None:
        self.damage(self.back_up("idle", "started"))
        self.restore("orders", "invoices", code=1)
        self.commit(self.copy, "started", 2)
        self.expect_stored("done", "invoices")

    def go_on(self) -> None:
        self.restore("orders", "invoices", code=1)
        self.expect_offsets(idle=1, started=2)
        self.repair()
        self.restore("orders")
        self.expect_offsets(idle=1, started=2)
        self.restore("orders", "invoices")
        self.expect_offsets(idle=3, started=2)


class ChosenAfterSetback(Restore):
    def stage(self) -> None:
        self.damage(self.back_up("early", "late"))
        self.restore("orders", "invoices", groups="early", code=1)
        self.expect_stored("done", "invoices")

    def go_on(self) -> None:
        self.expect_offsets(early=1, late=NO_OFFSET)
        self.restore("orders")
        self.expect_offsets(early=1, late=0)
        self.repair()
        self.restore("orders", "invoices")
        self.expect_offsets(early=3, late=3)


class LeftOpening(Restore):
    def stage(self) -> None:
        self.back_up("denied", "started")
        self.deny("denied")
        self.restore("orders", "invoices", code=1)
        self.commit(self.copy, "started", 2)
        self.expect_stored("opening")

    def go_on(self) -> None:
        self.restore("orders", "invoices", code=1)
        self.allow("denied")
        self.expect_offsets(denied=NO_OFFSET, started=2)
        self.restore("orders", "invoices")
        self.expect_offsets(denied=3, started=2)


PROMOTIONS: list[Callable[[str, Cluster, Path], Case]] = [
    AheadOfSafeOffset,
    AheadOfLogStart,
    PutAtLogStart,
    OnlyOwed,
    StartedWhileOwed,
    FinishedByForce,
    FinishedAsPlanned,
]
RESTORES: list[Callable[[str, Cluster, Path], Case]] = [SetBackForDamage, ChosenAfterSetback, LeftOpening]


def without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    return member


def store(work: Path) -> None:
    with (
        running_node(work / "source") as source,
        running_node(work / "destination", OPEN_UNLESS_DENIED) as destination,
    ):
        # The restores share one backup, so they take turns. The promotions mostly wait for their copiers.
        for kind in RESTORES:
            kind(source.bootstrap, destination, work).stage()
        with concurrent.futures.ThreadPoolExecutor(len(PROMOTIONS)) as pool:
            list(pool.map(lambda kind: kind(source.bootstrap, destination, work).stage(), PROMOTIONS))
        destination.stop()
    with tarfile.open(ARCHIVE, "w:xz") as archive:
        for name in ("destination", FOLDER):
            archive.add(work / name, name, filter=without_owner)


def go_on(work: Path) -> None:
    shutil.unpack_archive(ARCHIVE, work)
    with running_node(work / "destination", OPEN_UNLESS_DENIED) as destination:
        lost_source = f"127.0.0.1:{free_ports(1)[0]}"
        for kind in PROMOTIONS + RESTORES:
            case = kind(lost_source, destination, work)
            check("released", f"unfinished by 0.3.0: {case.name}", case.go_on)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        if sys.argv[1:] == ["--store"]:
            store(Path(folder))
        go_on(Path(folder))
    finish()
