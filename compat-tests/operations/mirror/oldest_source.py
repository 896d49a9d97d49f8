"""Copies from Kafka 2.1, which has no topic ids, and stores the old message formats."""

from confluent_kafka import TopicPartition

from cluster import KAVKA, uniform_cluster, wait_for
from mirror_tool import Mirror
from old_kafka import OldKafka
from results import expect
from witness import Side, write_segment

CODECS = ("none", "gzip", "snappy", "lz4")
# These are the format and the configs of each topic.
FORMATS = {
    "format-0": (0, {"message.format.version": "0.9.0"}),
    "format-1": (1, {"message.format.version": "0.10.2"}),
    "format-1-stamped": (1, {"message.format.version": "0.10.2", "message.timestamp.type": "LogAppendTime"}),
    "format-2": (2, {}),
}
KEPT_OFFSETS, GAP_END = [3, 4, 9], 20
# A copy needs these flags until a later record proves the gap at the end of the planted log.
ACCEPT_GAP = ("--accept-gaps", "gap")


def stored_formats(kafka: OldKafka, topic: str) -> set[tuple[int, str]]:
    data, found = (kafka.data / f"{topic}-0" / f"{0:020}.log").read_bytes(), set()
    while data:
        magic = data[16]
        found.add((magic, CODECS[data[22 if magic == 2 else 17] & 7]))
        data = data[12 + int.from_bytes(data[8:12]) :]
    return found


def write_and_commit(source: Side, position: int) -> None:
    for codec in CODECS:
        source.write(list(FORMATS), 50, codec)
    with source.consumer("readers", {}) as consumer:
        source.positions("readers", "format-1")
        consumer.commit(offsets=[TopicPartition("format-1", 0, position)], asynchronous=False)


def fill(kafka: OldKafka, source: Side) -> None:
    source.create("gap", 1, {"cleanup.policy": "compact"})
    expect(source.offsets("gap"), [GAP_END], "the end of the planted log")
    source.create("anew")
    source.write(["anew"], 10)
    for topic, (_, configs) in FORMATS.items():
        source.create(topic, 1, configs)
    write_and_commit(source, 70)
    for topic, (magic, _) in FORMATS.items():
        expect(stored_formats(kafka, topic), {(magic, codec) for codec in CODECS}, topic)


def copy() -> None:
    with uniform_cluster(KAVKA, 1) as destination:
        kafka = OldKafka("2.1.1", destination.directory / "source")
        write_segment(kafka.data / "gap-0", 0, KEPT_OFFSETS)
        write_segment(kafka.data / "gap-0", GAP_END, [])
        with kafka.running():
            source = Side(kafka.bootstrap)
            fill(kafka, source)
            mirror = Mirror("oldest", kafka.scram_bootstrap, destination, kafka.add_user("mirror", "secret"))
            copy_and_promote(mirror, source, Side(destination.bootstrap))


def copy_and_promote(mirror: Mirror, source: Side, copy: Side) -> None:
    mirror.call("check", says="Nothing stands in the way")
    with mirror.copying(*ACCEPT_GAP):
        copy.expect_copy_of(source, *FORMATS, "anew")
        wait_for("the gap to be filled", lambda: copy.offsets("gap") == [GAP_END], 240, pause_max=1)
        records, reached = copy.read("gap")
        expect(([it.offset for it in records], reached), (KEPT_OFFSETS, {0: GAP_END}), "the log with gaps")
        wait_for("the position", lambda: copy.positions("readers", "format-1") == [70], pause_max=1)
        mirror.call("verify", *ACCEPT_GAP, says="is equal to the source")
    # The new topic is longer than the copy and has the same leader epoch, so only its records tell.
    first_life = source.contents("anew")
    source.delete("anew")
    source.create("anew")
    source.write(["anew", "gap"], 30)
    write_and_commit(source, 270)
    with mirror.copying():
        mirror.wait_until_it_says("anew is stopped")
        copy.expect_copy_of(source, *FORMATS, "gap")
        copy.expect_contents("anew", first_life)
        mirror.call("verify", code=1)
        mirror.call("recopy", "--topics", "anew", "--execute")
        copy.expect_copy_of(source, "anew")
        mirror.call("verify", says="is equal to the source")
        mirror.call("promote", "--topics", ".*")
    expect(copy.positions("readers", "format-1"), [270], "the last position")
    copy.write([*FORMATS, "gap", "anew"], 1)
