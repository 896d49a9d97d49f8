"""console-producer and producer-perf-test."""

import functools
import os
import pty
import select
import signal
import subprocess
from collections.abc import Mapping

import programs_of_tools
from comparison import Comparison
from stored import News, committed

import servers
from cluster import wait_for

SEND = "console-producer @B --topic producer-lines"
PERF = "producer-perf-test @B --topic producer-perf --throughput -1"
KEYS = "--reader-property parse.key=true"
HEADERS = "--reader-property parse.headers=true"
FIGURES = r"(?<=records sent, ).*"
DEPRECATED = "warning about an old spelling"


def topic(
    it: Comparison, name: str, partitions: int = 1, configs: Mapping[str, object] | None = None
) -> News:
    # With one replica, a record can be read as soon as it is written, whatever its acks.
    it.cluster.create_topic(name, replicas=[[index % 3 + 1] for index in range(partitions)], configs=configs)
    return News(it.cluster, name)


def numbered(count: int, form: bytes = b"line %d\n") -> bytes:
    return b"".join(form % number for number in range(count))


def lines(it: Comparison, news: News) -> None:
    same = functools.partial(it.same, then=news)
    same(SEND, stdin="a\r\nb\rc\n\n\ufeffä\t€\n".encode() + b"\xff\xed\xa0\x80 last")
    same(f"{SEND} --line-reader org.apache.kafka.tools.LineMessageReader")
    same(f"{SEND} {KEYS}", stdin=b"k\tv\tw\n\t\n")
    same(f"{SEND} {KEYS} --reader-property 'key.separator= : '", stdin=b"k:1 : v : w\n")
    same(f"{SEND} {KEYS} --reader-property key.separator=", stdin=b"all\n")
    same(f"{SEND} {KEYS} {HEADERS} --reader-property null.marker=-", stdin=b"a:1:2,b:-,,\t-\tv\n-\tk\t-\n")
    same(f"{SEND} {KEYS} {HEADERS} --reader-property ignore.error=TRUE", stdin=b"v\n,a,,b:\tv\n\tk\tv\n")
    config = it.file("reader", "parse.headers=true\nheaders.delimiter=|\nheaders.separator=[;,] *\ntopic=x\n")
    same(f"{SEND} --reader-config {config} --reader-property headers.key.separator==", stdin=b"a=1;  b=2|v\n")
    same(f"{SEND}-not --reader-property topic=producer-lines", stdin=b"redirected\n")
    same(
        f"{SEND} {KEYS} --sync", stdin=b"k\tv\nno key\nk\tw\n", code=1, in_stderr="on line number 2: 'no key'"
    )
    same(f"{SEND} {HEADERS}", stdin=b"a:1\tv\nb\tw\n", code=1, in_stderr="No header key separator found")
    same(f"{SEND} {HEADERS} --timeout 0", stdin=b"v\n", code=1, in_stderr="No headers delimiter found")
    same(
        f"{SEND} {HEADERS} --reader-property null.marker=-",
        stdin=b"-:1\tv\n",
        code=1,
        in_stderr="null marker",
    )


def settings(it: Comparison, news: News) -> None:
    for flags in (
        "--compression-codec",
        *(f"--compression-codec {codec}" for codec in ("snappy", "lz4", "zstd")),
        "--compression-codec gzip --command-property compression.gzip.level=1",
        "--request-required-acks 1 --batch-size 0",
        "--message-send-max-retries 0 --max-memory-bytes 1000 --batch-size 200",
        "--retry-backoff-ms 1 --metadata-expiry-ms 0 --socket-buffer-size 4096 --request-timeout-ms 9000",
        "--command-property enable.idempotence=false --command-property delivery.timeout.ms=9000",
    ):
        it.same(f"{SEND} {flags}", stdin=numbered(40), then=news)
    it.same("console-producer @ADMIN -topic=producer-lines", stdin=b"logged in\n", then=news)
    it.same(
        f"{SEND} --request-required-acks 0", stdin=b"unanswered\n", then=lambda: wait_for("a record", news)
    )


def mistakes(it: Comparison) -> None:
    it.same("console-producer @B", code=1, in_stderr="[topic]")
    it.same("console-producer --topic producer-lines", code=1)
    for flags in (
        "--batch-size many",
        "--batch-size -1",
        "--compression-codec brotli",
        "--request-required-acks 2",
        "--request-required-acks 1 --command-property enable.idempotence=true",
        "--command-property max.in.flight.requests.per.connection=6",
        "--command-property delivery.timeout.ms=100",
        "--reader-property headers.separator=:",
        "--reader-config /no/such/file",
        f"{KEYS} --property a=b",
    ):
        it.same(f"{SEND} {flags}", stdin=b"a\n", code=1)
    for flags in ("--line-reader ", "--command-property partitioner.class="):
        it.same(f"{SEND} {flags}com.example.Own", code=1, in_stderr="com.example.Own")
    for flags, advice in (
        ("--reader-property parse.keys=true", b"Did you mean parse.key?"),
        ("--command-property parse.key=true", b"Did you mean --reader-property?"),
    ):
        warned = it.link(f"{SEND} {flags}")
        assert (warned.code, warned.stdout) == (0, b"") and advice in warned.stderr, warned
    assert it.link(f"{SEND} {KEYS} {HEADERS}").stderr == b""
    # Kafka's tool fails too, but takes long to end.
    assert it.link(f"{SEND} --command-property transactional.id=producer-console", b"a\n").code == 1


def refusals(it: Comparison, news: News) -> None:
    small = topic(it, "producer-small", configs={"max.message.bytes": 20_000})
    compacted = topic(it, "producer-compacted", configs={"cleanup.policy": "compact"})
    to_small = "console-producer @B --topic producer-small"
    # Our batches are too large for this topic at first, and Java's are not.
    it.same(to_small, stdin=numbered(3000, b"%050d\n"), then=small)
    large = b"before\n" + b"x" * 30_000 + b"\n"
    it.prepare(to_small, stdin=large + b"after\n")
    assert small() == b"0 [] -1: 6:before\n0 [] -1: 5:after\n"
    for line, stdin, then, cause in (
        (f"{to_small} --timeout 1", large, small, "RecordTooLargeException"),
        (f"{SEND} --command-property max.request.size=999", large + b"after", news, "is 30087 bytes"),
        ("console-producer @B --topic producer-compacted", b"no key\n", compacted, "without key"),
        ("console-producer @B --topic 'producer bad'", b"a\n", None, "nvalid topic"),
        ("console-producer @ALICE --topic producer-lines", b"a\n", news, "uthoriz"),
    ):
        it.same(line, stdin=stdin, then=then)
        it.same(f"{line} --sync", stdin=stdin, then=then, code=1, in_stderr=cause)
        ours = it.kavka(line, stdin)
        assert ours.code == 1 and cause.encode() in ours.stderr, f"{line}: {ours}"
        if then:
            then()
    unanswered = f"{to_small} --request-required-acks 0"
    for run, code in ((it.kavka, 1), (it.link, 0)):
        ours = run(unanswered, large[7:])
        assert ours.code == code and b"may be lost" in ours.stderr, ours
    ours = it.kavka(unanswered, b"fits\n")
    assert (ours.code, ours.stderr) == (0, b""), ours
    # A quota makes the broker wait for longer than a request may take, and nothing tells the producer so.
    quota = "configs @B --alter --client producer-slow"
    it.prepare(f"{quota} --add-config producer_byte_rate=100")
    slow = f"{unanswered} --request-timeout-ms 1000 --command-property client.id=producer-slow"
    ours = it.kavka(slow, b"x" * 1100)
    it.prepare(f"{quota} --delete-config producer_byte_rate")
    assert (ours.code, ours.stderr) == (0, b""), ours


def partitions(it: Comparison) -> None:
    news, send = topic(it, "producer-keys", 7), "console-producer @B --topic producer-keys"
    keyed = b"".join(b"%d%s\tv\n" % (number, "ä".encode() * (number % 5)) for number in range(10_000))
    it.same(f"{send} {KEYS}", stdin=keyed, then=news)
    it.prepare(send, stdin=numbered(10_000, b"%01000d\n"))
    spread = {line.split()[0] for line in news().splitlines()}
    assert len(spread) >= 5, f"records without keys went only to {spread}"
    in_turn = "--command-property partitioner.class=org.apache.kafka.clients.producer.RoundRobinPartitioner"
    it.prepare(f"{send} {in_turn}", stdin=numbered(7))
    assert [int(line.split()[0]) for line in news().splitlines()] == list(range(7))
    it.prepare("console-producer @B --topic producer-on-demand", stdin=b"first\n")
    it.cluster.wait_for_metadata()
    assert committed(it.cluster, "producer-on-demand") == {0: [b"first"]}


def old_spellings(it: Comparison, news: News) -> None:
    config = it.file("producer.properties", "acks=1\n")
    old = f"--producer.config {config} --producer-property linger.ms=1 --property parse.key=true"
    java, ours = it.differs(f"{SEND} {old} --max-partition-memory-bytes 99", DEPRECATED, stdin=b"k\tv\n")
    assert (java.code, ours.code, ours.stdout, ours.stderr.count(b"deprecated")) == (0, 0, b"", 4), ours
    assert news() == b"0 [] 1:k 1:v\n" * 2
    removed = f"console-producer --broker-list {it.cluster.bootstrap} --topic producer-lines"
    java, ours = it.differs(removed, "--broker-list", stdin=b"v\n")
    assert (java.code, ours.code, news()) == (1, 0, b"0 [] -1: 1:v\n")
    old = f"--producer.config {config} --producer-props bootstrap.servers={it.cluster.bootstrap} linger.ms=1"
    line = (
        f"producer-perf-test --topic producer-lines --throughput -1 --num-records 1 --payload-monotonic {old}"
    )
    java, ours = it.differs(line, DEPRECATED)
    assert ours.text.startswith("1 records sent") and news() == b"0 [] -1: 1:0\n" * 2, ours


def at_a_terminal(it: Comparison, news: News) -> None:
    """A typed line arrives while stdin is open, and Ctrl-C sends what still lingers."""
    for linger, is_held in (([], False), (["--timeout", "600000"], True)):
        screen, terminal = pty.openpty()
        command = [servers.kavka_binary(), *it.words(SEND), *linger]
        process = subprocess.Popen(command, stdin=terminal, stdout=terminal)
        try:
            expect_on(screen, b">")
            os.write(screen, b"typed\n")
            expect_on(screen, b"typed\r\n>")
            arrived = news() if is_held else wait_for("the typed line", news)
            assert bool(arrived) != is_held
            process.send_signal(signal.SIGINT)
            assert process.wait(programs_of_tools.TIMEOUT_SECONDS) == 130
            assert arrived + news() == b"0 [] -1: 5:typed\n"
        finally:
            process.kill()
            os.close(screen)
            os.close(terminal)


def expect_on(screen: int, expected: bytes) -> None:
    shown = b""
    while (
        len(shown) < len(expected) and select.select([screen], [], [], programs_of_tools.TIMEOUT_SECONDS)[0]
    ):
        shown += os.read(screen, 100)
    assert shown == expected, shown


def perf_test(it: Comparison) -> None:
    news, payloads = topic(it, "producer-perf"), it.file("payloads", "\na\n\nb;c\n")
    for flags in (
        "--record-size 30",
        "--record-size 3 --random-seed -7 --key-distribution random --record-key-range 16",
        "--payload-mono --key-distribution range --record-key-range 3 --warmup-records 5",
        f"--payload-file {payloads} --command-property acks=1 compression.type=lz4",
        f"--payload-file {payloads} --payload-delimiter '[;a]' --throughput 500",
        "--record-size 2000 --command-property max.request.size=1000",
    ):
        it.same(f"{PERF} --num-records 20 {flags}", then=news, mask=FIGURES)
    for flags in ("--transactional-id producer-perf", "--transaction-duration-ms 10 --throughput 500"):
        line = f"{PERF} --num-records 20 --payload-monotonic {flags}"
        it.same(line, then=functools.partial(news_until, news, b" 2:19\n"), mask=FIGURES)
    for flags in (
        "--record-size 1",
        "--num-records 5",
        "--num-records 0 --record-size 1",
        "--num-records 5 --record-size 0",
        "--num-records 5 --record-size 1 --payload-monotonic",
        "--num-records 5 --record-size 1 --warmup-records 5",
        "--num-records 5 --record-size 1 --key-distribution range",
        "--num-records 5 --record-size 1 --record-key-range 2",
        "--num-records 5 --record-size 1 --reporting-interval 0",
        "--num-records 5 --record-size 1 --command-property acks",
        "--num-records 5 --record-size 1 --transactional-id producer-perf --command-property acks=1",
        "--num-records 5 --record-size 2000 --transaction-dur 9 --command-property max.request.size=999",
        "--num-records 5 --payload-file no-such-file",
    ):
        it.same(f"{PERF} {flags}", code=1)
    java, ours = it.differs(f"{PERF} --num-records 5 --record-size 1 --print-metrics", "--print-metrics")
    total = ["producer-metrics:record-send-total:{client-id=perf-producer-client}", ":", "5.000"]
    assert all(total in map(str.split, run.text.splitlines()) for run in (java, ours)), ours
    java, ours = it.differs(
        f"{PERF} --num-records 1 --record-size 1 --command-property client.id=a=b", "may contain `=`"
    )
    assert (java.code, ours.code) == (1, 0), ours
    paced = it.kavka(f"{PERF} --num-records 50 --record-size 1 --throughput 100 --reporting-interval 100")
    *progress, summary = paced.text.splitlines()
    assert progress and float(summary.split()[3]) <= 103, paced
    assert it.kavka(f"{PERF} --num-records 1 --record-size 2000000").code == 1


def news_until(news: News, last: bytes) -> bytes:
    """A transaction becomes visible a moment after its commit."""
    seen: list[bytes] = []

    def has_last() -> bool:
        seen.append(news())
        return seen[-1].endswith(last)

    wait_for("the last transaction", has_last)
    return b"".join(seen)


def compare(it: Comparison) -> None:
    news = topic(it, "producer-lines")
    lines(it, news)
    settings(it, news)
    mistakes(it)
    refusals(it, news)
    partitions(it)
    old_spellings(it, news)
    at_a_terminal(it, news)
    perf_test(it)
