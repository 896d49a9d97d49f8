"""kavka loses power, and Apache Kafka writes at the lost offsets. kavka must not replay its journal then."""

import fcntl
import os
import shutil
import signal
import struct
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import servers
import wire
from cluster import wait_for
from results import expect

EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2
# Apache Kafka writes so many records to each partition: none, fewer than the journal has, and more.
APACHE_RECORDS = (0, 5, 30)
KAVKA_RECORDS = 20
TOPIC = "orders"


class Machine:
    """A node whose log directory is on ext4 on a loop device."""

    def __init__(self, directory: Path) -> None:
        self.image, self.disk = directory / "image", directory / "disk"
        self.server = servers.Server("kavka", directory, f"log.dirs={self.disk}/data\n")
        self.disk.mkdir()
        subprocess.run(["mkfs.ext4", "-q", self.image, "512M"], check=True, capture_output=True)
        self.mount(self.image)

    def mount(self, image: Path) -> None:
        subprocess.run(["mount", "-o", "loop", image, self.disk], check=True)
        # With this file, kavka would know that the machine has not rebooted.
        (self.disk / "data" / ".kavka_boot").unlink(missing_ok=True)

    def stop_and_unmount(self) -> None:
        self.server.stop(signal.SIGKILL)
        subprocess.run(["umount", self.disk], check=True)

    def cut_power(self) -> None:
        """After the ioctl, ext4 writes no dirty page and commits no metadata."""
        self.server.stop(signal.SIGKILL)
        root = os.open(self.disk, os.O_RDONLY)
        fcntl.ioctl(root, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        os.close(root)
        self.stop_and_unmount()

    def ask(self, name: str, version: int, **fields: Any) -> Any:
        with wire.Connection(self.server.bootstrap) as connection:
            return connection.ask(name, version, **fields)

    def start(self, kind: str) -> list[list[str]]:
        self.server.kind = kind
        self.server.start()
        return self.read()

    def read(self) -> list[list[str]]:
        indexes = range(len(APACHE_RECORDS))
        topics = [{"name": TOPIC, "partitions": [{"partitionIndex": it, "timestamp": -1} for it in indexes]}]

        def has_leaders() -> bool:
            answer = self.ask("ListOffsets", 5, replicaId=-1, topics=topics)
            return all(it["errorCode"] == 0 for it in answer["topics"][0]["partitions"])

        wait_for("the leaders", has_leaders)
        with wire.Connection(self.server.bootstrap) as connection:
            return [wire.committed_values(connection, TOPIC, index) for index in indexes]

    def write(self, partition: int, count: int) -> list[str]:
        """All batches have one size, so a stale entry of the journal would fit in anywhere."""
        values = [f"{self.server.kind:6} {number:02}" for number in range(count)]
        for value in values:
            data = [{"name": TOPIC, "partitionData": [{"index": partition, "records": wire.batch([value])}]}]
            answer = self.ask("Produce", 9, acks=-1, timeoutMs=10_000, topicData=data)
            expect(answer["responses"][0]["partitionResponses"][0]["errorCode"], 0, "error")
        return values


def _trip(machine: Machine, end: signal.Signals, is_topic_new: bool) -> None:
    machine.server.format()
    machine.server.start()
    configs = [{"name": "retention.ms", "value": "-1"}]
    topic = {"name": TOPIC, "numPartitions": len(APACHE_RECORDS), "replicationFactor": 1, "configs": configs}
    expect(
        machine.ask("CreateTopics", 7, timeoutMs=10_000, topics=[topic])["topics"][0]["errorCode"], 0, "error"
    )
    machine.read()
    if not is_topic_new:
        machine.server.stop()
        machine.start("kavka")
    acknowledged = [machine.write(index, KAVKA_RECORDS) for index in range(len(APACHE_RECORDS))]
    machine.cut_power()

    copy = machine.image.with_name("copy")
    subprocess.run(["cp", "--sparse=always", machine.image, copy], check=True)
    machine.mount(copy)
    expect(machine.start("kavka"), acknowledged, "the records of a copy that only kavka has opened")
    machine.stop_and_unmount()

    machine.mount(machine.image)
    found = machine.start("apache")
    for values, written, count in zip(found, acknowledged, APACHE_RECORDS, strict=True):
        expect(values, written[: len(values)], "the records that Apache Kafka finds")
        assert count or len(values) < len(written), (
            "the cut has taken nothing: has another program synced the disk?"
        )
    expected = [found[index] + machine.write(index, count) for index, count in enumerate(APACHE_RECORDS)]
    expect(machine.read(), expected, "the records of Apache Kafka")
    machine.server.stop(end)

    expect(machine.start("kavka"), expected, "the records after Apache Kafka")
    expected = [values + machine.write(index, KAVKA_RECORDS) for index, values in enumerate(expected)]
    machine.cut_power()
    machine.mount(machine.image)
    expect(machine.start("kavka"), expected, "the records after another cut")


def apache_after_a_power_cut(end: signal.Signals, is_topic_new: bool = False) -> None:
    """Apache Kafka is ended with the signal `end`. No shutdown has flushed the files of a new topic."""
    directory = Path(tempfile.mkdtemp(prefix="kavka-power-cut-"))
    try:
        machine = Machine(directory)
        try:
            _trip(machine, end, is_topic_new)
        except BaseException:
            print(machine.server.log_tail(30))
            raise
        finally:
            machine.stop_and_unmount()
    finally:
        shutil.rmtree(directory, ignore_errors=True)
