"""kavka writes a log, Apache Kafka compacts it, and kavka opens it again. It must keep the gaps, and still find a later hole."""
import signal

import servers
import wire
from cluster import wait_for
from results import expect

TOPIC = "gaps"
# Only Apache Kafka compacts. A segment takes two batches, so a cleaning merges none.
CLEANER_OFF = "log.cleaner.enable=false\n"
CLEANER_ON = "log.cleaner.backoff.ms=100\n"
# This file of kavka has the recovery point too.
INVENTORY = "09223372036854775807.txnindex.cleaned"
CONFIGS = {"cleanup.policy": "compact", "internal.segment.bytes": "1024"}


def offsets_in(segment):
    return [batch[0] for batch in wire.read_batches(segment.read_bytes())]


class Trip:
    def __init__(self, server):
        self.server = server
        self.data = server.directory / "data"
        self.folder = self.data / f"{TOPIC}-0"

    def ask(self, name, version, **fields):
        with wire.Connection(self.server.bootstrap) as connection:
            return connection.ask(name, version, **fields)

    def end_offset(self):
        def latest():
            topics = [{"name": TOPIC, "partitions": [{"partitionIndex": 0, "timestamp": -1}]}]
            return self.ask("ListOffsets", 5, replicaId=-1, topics=topics)["topics"][0]["partitions"][0]
        wait_for("a leader", lambda: latest()["errorCode"] == 0)
        return latest()["offset"]

    def write(self, count):
        """The last record of each segment has the same key, so compaction leaves a gap behind each segment."""
        first = self.end_offset()
        for offset in range(first, first + count):
            key = b"same" if offset % 2 else b"%d" % offset
            data = [{"name": TOPIC, "partitionData": [{"index": 0, "records": wire.batch([(key, b"v" * 400)])}]}]
            answer = self.ask("Produce", 9, acks=-1, timeoutMs=10_000, topicData=data)
            expect(answer["responses"][0]["partitionResponses"][0]["baseOffset"], offset, "offset")

    def kill_before_any_checkpoint(self):
        """The next start then has to judge every gap."""
        self.server.stop(signal.SIGKILL)
        for name in ("recovery-point-offset-checkpoint", "cleaner-offset-checkpoint"):
            (self.data / name).write_text("0\n0\n")
        (self.folder / INVENTORY).unlink(missing_ok=True)

    def start(self, kind):
        text = self.server.properties.read_text().replace(CLEANER_OFF, "").replace(CLEANER_ON, "")
        self.server.properties.write_text(text + (CLEANER_OFF if kind == "kavka" else CLEANER_ON))
        self.server.kind = kind
        self.server.start()

    def run(self):
        configs = [{"name": name, "value": value} for name, value in CONFIGS.items()]
        topic = {"name": TOPIC, "numPartitions": 1, "replicationFactor": 1, "configs": configs}
        expect(self.ask("CreateTopics", 7, timeoutMs=10_000, topics=[topic])["topics"][0]["errorCode"], 0, "error")
        self.write(8)
        self.server.stop()

        self.start("apache")
        wait_for("the compaction", lambda: f"{TOPIC} 0 6" in (self.data / "cleaner-offset-checkpoint").read_text())
        self.kill_before_any_checkpoint()

        self.start("kavka")
        expect(self.end_offset(), 8, "the end of a log with gaps")
        expect([offsets_in(path) for path in sorted(self.folder.glob("*.log"))], [[0], [2], [4, 5], [6, 7]], "segments")
        self.write(4)
        self.kill_before_any_checkpoint()

        torn = self.folder / f"{8:020}.log"
        torn.write_bytes(torn.read_bytes()[:12 + int.from_bytes(torn.read_bytes()[8:12])])
        self.start("kavka")
        expect(self.end_offset(), 9, "the end of a log with a hole at offset 9")


def gaps_and_a_hole():
    # The journal would fill the hole.
    properties = f"{CLEANER_OFF}kavka.durable.acks.enable=false\n"
    with servers.Server("kavka", extra_properties=properties) as server:
        Trip(server).run()
