"""kavka on the log directory and the bucket that Apache Kafka and the plug-in have left in tests/golden."""

import contextlib
import json
import shutil
import struct
import subprocess
import zlib
from collections.abc import Iterator
from typing import Any

import servers
import tiering
from cluster import Cluster, Node, Struct, wait_for
from results import expect

GOLDEN = servers.ROOT / "tests/golden/tiered"
ANSWERS: dict[str, Struct] = json.loads((GOLDEN / "expected/answers.json").read_text())
QUESTIONS = {
    "latest": tiering.LATEST,
    "earliest": tiering.EARLIEST,
    "max_timestamp": tiering.MAX_TIMESTAMP,
    "earliest_local": tiering.EARLIEST_LOCAL,
    "latest_tiered": tiering.LATEST_TIERED,
    "earliest_pending_upload": tiering.EARLIEST_PENDING,
}


def records_of(name: str) -> list[Struct]:
    return [json.loads(line) for line in (GOLDEN / f"expected/{name}.jsonl").read_text().splitlines()]


@contextlib.contextmanager
def golden_node() -> Iterator[Cluster]:
    """The node is not started yet."""
    settings = dict(line.split("=", 1) for line in (GOLDEN / "server.properties").read_text().splitlines())
    for key in ("listeners", "controller.quorum.voters", "log.dirs"):
        del settings[key]
    with contextlib.closing(Cluster([Node(1)], properties=settings, static_quorum=True)) as cluster:
        shutil.copytree(GOLDEN / "data", cluster[1].data)
        shutil.copytree(GOLDEN / "bucket", cluster.directory / "bucket")
        cluster.properties["rsm.config.storage.root"] = cluster.directory / "bucket"
        yield cluster


def tool(cluster: Cluster, words: str) -> bytes:
    command = [str(servers.kavka_binary()), *words.split(), "--bootstrap-server", cluster.bootstrap]
    return subprocess.run(command, capture_output=True, check=True, timeout=60).stdout


def check_offsets(cluster: Cluster) -> None:
    for name, answers in ANSWERS.items():
        topic, index = name.rsplit("-", 1)
        tiering.offset_of(cluster, topic, tiering.LATEST_TIERED, int(index))
        asked = {timestamp: dict(answers[question]) for question, timestamp in QUESTIONS.items()}
        asked |= {int(timestamp): answer for timestamp, answer in answers["by_timestamp"].items()}
        if name == "events-0":
            # Apache Kafka looks for the largest time on its disk alone, and so gives a wrong answer.
            asked[tiering.MAX_TIMESTAMP] |= {"offset": 100, "timestamp": 1790900000000, "leader_epoch": 2}
        # The epoch rises with each start.
        asked[tiering.LATEST]["leader_epoch"] = cluster.partitions(topic)[int(index)]["leaderEpoch"]
        for timestamp, answer in asked.items():
            found = tiering.list_offset(cluster[1], topic, timestamp, int(index))
            expect(
                [found[key] for key in ("errorCode", "offset", "timestamp", "leaderEpoch")],
                [answer[key] for key in ("error", "offset", "timestamp", "leader_epoch")],
                f"{name} at {timestamp}",
            )


def check_records(cluster: Cluster) -> None:
    for name in ANSWERS:
        topic, index = name.rsplit("-", 1)
        for isolation in ("read_uncommitted", "read_committed"):
            words = f"console-consumer --topic {topic} --partition {index} --offset earliest --exit-at-end"
            words += f" --isolation-level {isolation}"
            words += "".join(
                f" --formatter-property print.{it}=true" for it in ("timestamp", "offset", "key")
            )
            rest = tool(cluster, words)
            wanted = [
                it for it in records_of(name) if isolation == "read_uncommitted" or it["outcome"] != "aborted"
            ]
            expect(len(wanted), ANSWERS[name][f"{isolation}_records"])
            for it in wanted:
                head = f"CreateTime:{it['timestamp']}\tOffset:{it['offset']}\t{it['key']}\t".encode()
                end = len(head) + it["value_bytes"]
                expect(
                    (rest[: len(head)], zlib.crc32(rest[len(head) : end])), (head, it["value_crc32"]), name
                )
                rest = rest[end + 1 :]
            expect(rest, b"", f"the end of {name}")


def check_aborts_from_every_offset(cluster: Cluster) -> None:
    """Trap 6: the marker of an abort may lie many segments later, or on the disk."""
    outcomes = {record["offset"]: record["outcome"] for record in records_of("payments-0")}
    for offset, outcome in outcomes.items():
        answer = tiering.fetch_records(cluster, "payments", offset, isolation=1, max_bytes=1)
        ((offsets, batch),) = tiering.batches_in(answer["records"])
        producer = struct.unpack_from(">q", batch, 43)[0]
        aborts = [it for it in answer["abortedTransactions"] if it["producerId"] == producer]
        is_aborted = any(it["firstOffset"] <= offsets.start for it in aborts)
        expect((offset in offsets, is_aborted), (True, outcome == "aborted"), f"offset {offset}")


def every_record_and_answer_is_served() -> None:
    with golden_node() as cluster:
        cluster.start()
        check_offsets(cluster)
        check_records(cluster)
        check_aborts_from_every_offset(cluster)
        expect(tiering.fetch(cluster[1], "trimmed", 89)["errorCode"], tiering.OFFSET_OUT_OF_RANGE)
        # Trap 9: the object of the interrupted copy goes, and the 32 whole segments stay.
        wait_for("a tidy bucket", lambda: len(tiering.objects_in(cluster.directory / "bucket")) == 3 * 32)


def starts_survive_a_kill_and_a_move_between_directories() -> None:
    """Trap 1."""
    with golden_node() as cluster:
        node = cluster[1]
        refused: dict[str, Any] = {"remote.log.storage.system.enable": False}
        node.properties = refused
        cluster.start(wait=False)
        wait_for("the refusal", lambda: node.process and node.process.poll() == 1)
        assert "such as events, payments, trimmed" in node.log(), node.log_tail()
        cluster.kill()
        second = node.directory / "second"
        node.properties = {"log.dirs": f"{node.data},{second}", "metadata.log.dir": node.data}
        identity = (node.data / "meta.properties").read_text().splitlines()
        second.mkdir()
        (second / "meta.properties").write_text(
            "".join(f"{it}\n" for it in identity if "directory.id" not in it)
        )
        cluster.start()
        check_offsets(cluster)
        topics = [{"name": name.rsplit("-", 1)[0], "partitions": [int(name[-1])]} for name in ANSWERS]
        for topic in topics:
            node.ask("AlterReplicaLogDirs", 2, dirs=[{"path": str(second), "topics": [topic]}])
        wait_for("the moves", lambda: all((second / name).exists() for name in ANSWERS))
        cluster.kill()
        cluster.start()
        for name, answers in ANSWERS.items():
            start = tiering.offset_of(cluster, name.rsplit("-", 1)[0], tiering.EARLIEST, int(name[-1]))
            expect(start, answers["earliest"]["offset"], f"the start of {name}")
        check_records(cluster)


TESTS = [every_record_and_answer_is_served, starts_survive_a_kill_and_a_move_between_directories]
