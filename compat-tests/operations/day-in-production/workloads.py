"""The teams' applications, and what they have been told. They have their defaults, apart from the logins.

shop       Java and librdkafka write shop-orders and shop-clicks, and a group of each reads both
billing    Kafka Streams copies shop-orders to billing-reports, and exactly once to billing-invoices
shipping   Kafka Connect copies a file to shipping-parcels, and from there to another file
"""

import collections
import contextlib
import itertools
import json
import math
import os
import signal
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path

import jvm
import servers
from cluster import PATIENCE_SECONDS, wait_for
from shop_librdkafka import TOPICS, WRITERS
from sites import Site, properties
from verdicts import Promise, describe, writer_of

HERE = Path(__file__).resolve().parent
CONNECTORS = servers.ROOT / "compat-tests/applications/kafka-connect/src/compat"
ONCE = ("java", "transactional", "idempotent")
ALL_WRITERS = {*ONCE, *WRITERS}
READERS = {"java", "librdkafka"}
NUMBERS_OF_A_RUN = 1_000_000


def jars() -> str:
    streams = servers.maven_libs(f"streams-{servers.APACHE_VERSION}", "applications/kafka-streams")
    return f"{jvm.libs()}/*:{streams}/*"


class Workloads:
    def __init__(self, site: Site) -> None:
        self._site, self._folder = site, site.machines.home / "applications"
        self._folder.mkdir()
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._runs = itertools.count(0, NUMBERS_OF_A_RUN)
        self._pause, self._journal = self._folder / "pause", self._folder / "journal.tsv"
        self._source, self._sink = self._folder / "parcels-in.txt", self._folder / "parcels-out.txt"
        self._is_over = threading.Event()
        self.stopped_at = math.inf
        self._source.touch()
        self._sink.touch()
        self._journal.touch()

    # The life of the applications.

    def start(self) -> None:
        self._compile()
        self._start_connect()
        self._start("billing", self._java("Billing", self._site.login("billing-app", "java")))
        self.restart_readers()
        wait_for(
            "the readers to get their partitions",
            lambda: {reader for (reader,) in self._lines("assigned")} == READERS,
        )
        self.restart_writers()
        self._create_connectors()
        threading.Thread(target=self._write_parcels, daemon=True).start()

    def restart_readers(self) -> None:
        self._restart_shop("read")

    def restart_writers(self) -> None:
        self._restart_shop("write", next(self._runs))

    def stop_writers(self) -> None:
        self._is_over.set()
        self._stop("java-write", "librdkafka-write")

    def stop(self) -> None:
        self._processes["connect"].terminate()
        self._stop(*self._processes)
        self.stopped_at = time.monotonic()

    def pause_writers(self) -> None:
        """When it returns, no record of theirs is on its way."""
        earlier = len(self._lines("paused"))
        self._pause.touch()
        wait_for("the writers", lambda: {name for (name,) in self._lines("paused")[earlier:]} == ALL_WRITERS)

    def resume_writers(self) -> None:
        self._pause.unlink()

    @contextlib.contextmanager
    def processors_paused(self) -> Iterator[None]:
        """Streams and Connect write to their own topics even without input."""
        processors = [self._processes["billing"], self._processes["connect"]]
        for process in processors:
            process.send_signal(signal.SIGSTOP)
        yield
        for process in processors:
            process.send_signal(signal.SIGCONT)

    def _start(self, name: str, command: Sequence[object]) -> None:
        with self._journal.open("ab") as journal, (self._folder / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(
                list(map(str, command)), cwd=self._folder, stdin=subprocess.PIPE, stdout=journal, stderr=log
            )

    def _stop(self, *names: str) -> None:
        self.expect_no_failure(*names)
        stopping = {name: self._processes.pop(name) for name in names if name in self._processes}
        for process in stopping.values():
            assert process.stdin
            process.stdin.close()
        for name, process in stopping.items():
            assert (code := process.wait(PATIENCE_SECONDS)) in (0, 143), f"{name} has stopped with {code}"

    def _restart_shop(self, part: str, *arguments: object) -> None:
        self._stop(f"java-{part}", f"librdkafka-{part}")
        java, librdkafka = (self._site.login("shop-app", library) for library in ("java", "librdkafka"))
        self._start(f"java-{part}", self._java("Shop", part, java, *arguments))
        script = HERE / "shop_librdkafka.py"
        self._start(f"librdkafka-{part}", [sys.executable, script, part, librdkafka, *arguments])

    def _compile(self) -> None:
        classes, sources = self._folder / "classes", [*HERE.glob("*.java"), *CONNECTORS.glob("*.java")]
        subprocess.run([*servers.QUICK_JAVAC, "-cp", jars(), "-d", classes, *sources], check=True)
        (services := classes / "META-INF/services").mkdir(parents=True)
        (services / "org.apache.kafka.connect.source.SourceConnector").write_text("compat.LineSource\n")
        (services / "org.apache.kafka.connect.sink.SinkConnector").write_text("compat.LineSink\n")

    def _java(self, main: str, *arguments: object) -> list[str]:
        command = jvm.command(main, *arguments, log_level="warn")
        command[command.index("-cp") + 1] = os.pathsep.join([jars(), "classes"])
        return command

    def _start_connect(self) -> None:
        login = self._site.login("shipping-app", "java").read_text().replace("\\\n", "").splitlines()
        own = {
            "group.id": "shipping-connect",
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
            "config.storage.topic": "shipping-connect-configs",
            "offset.storage.topic": "shipping-connect-offsets",
            "status.storage.topic": "shipping-connect-status",
            "listeners": "http://127.0.0.1:8083",
            # The default scans all jars, which takes long.
            "plugin.discovery": "service_load",
        }
        clients = ("", "producer.", "consumer.", "admin.")
        logins = "".join(f"{client}{line}\n" for client in clients for line in login if line[0] != "#")
        (file := self._folder / "connect.properties").write_text(logins + properties(own))
        self._start("connect", self._java("org.apache.kafka.connect.cli.ConnectDistributed", file))

    def _ask_connect(self, path: str, config: object = None) -> str:
        request = urllib.request.Request(
            f"http://127.0.0.1:8083/connectors{path}",
            method="PUT" if config else "GET",
            data=json.dumps(config).encode() if config else None,
            headers={"Content-Type": "application/json"},
        )
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(request, timeout=PATIENCE_SECONDS) as answer:
            return str(answer.read().decode())

    def _create_connectors(self) -> None:
        source = {"connector.class": "compat.LineSource", "file": self._source.name}
        sink = {"connector.class": "compat.LineSink", "file": self._sink.name}
        source["topic"] = sink["topics"] = "shipping-parcels"
        wait_for("Connect's source", lambda: self._ask_connect("/shipping-in/config", source), pause_max=1)
        wait_for("Connect's sink", lambda: self._ask_connect("/shipping-out/config", sink), pause_max=1)

    def _write_parcels(self) -> None:
        with self._source.open("ab", buffering=0) as file:
            for number in itertools.takewhile(lambda _: not self._is_over.is_set(), itertools.count()):
                if not self._pause.exists():
                    # Lines of 16 bytes cross no page, so the connector never reads half of one.
                    file.write(b"connect-%07d\n" % number)
                time.sleep(0.5)

    # What they have been told.

    def _lines(self, kind: str) -> list[list[str]]:
        whole = self._journal.read_text().split("\n")[:-1]
        return [line.split("\t")[1:] for line in whole if line.startswith(f"{kind}\t")]

    def _keys(self, kind: str, topic: str) -> frozenset[str]:
        return frozenset(key for written_to, key, _ in self._lines(kind) if written_to == topic)

    def expect_no_failure(self, *exempt: str) -> None:
        failures = self._lines("failed")
        assert not failures, f"{len(failures)} failures, the first of which is {' '.join(failures[0])}"
        ended = [name for name, it in self._processes.items() if name not in exempt and it.poll() is not None]
        assert not ended, f"{', '.join(ended)} has exited"

    def wait_for_progress(self, partitions: dict[str, int]) -> None:
        """Each writer gets new records into each topic, and each partition gets some."""
        earlier = len(self._lines("acknowledged"))
        wanted = {
            (topic, it) for topic in TOPICS for it in (*ALL_WRITERS, *map(str, range(partitions[topic])))
        }

        def has_advanced() -> bool:
            self.expect_no_failure()
            new = self._lines("acknowledged")[earlier:]
            if lacking := wanted - {
                (topic, it) for topic, key, index in new for it in (writer_of(key), index)
            }:
                raise OSError(f"none for {sorted(lacking)}")
            return True

        wait_for("new records of each writer", has_advanced, pause_max=0.5)

    def promises(self) -> dict[str, Promise]:
        shop = {
            topic: Promise(self._keys("acknowledged", topic), self._keys("aborted", topic), ONCE, ONCE)
            for topic in TOPICS
        }
        orders = shop["shop-orders"]
        return shop | {
            "billing-invoices": Promise(orders.acknowledged, orders.aborted, ONCE, is_derived=True),
            # By default, Streams also reads aborted records.
            "billing-reports": Promise(orders.acknowledged, is_derived=True),
            "shipping-parcels": Promise(frozenset(self._source.read_text().split()), is_derived=True),
        }

    def skipped(self, promises: dict[str, Promise]) -> list[str]:
        """What the groups have not yet got."""
        read: dict[tuple[str, str], set[str]] = collections.defaultdict(set)
        for topic, key, reader in self._lines("read"):
            read[reader, topic].add(key)
        read["Connect", "shipping-parcels"] = set(self._sink.read_text().split())
        return [
            fault
            for reader, topic in [*itertools.product(READERS, TOPICS), ("Connect", "shipping-parcels")]
            for fault in describe(
                promises[topic].acknowledged - read[reader, topic], f"of {topic} skipped by {reader}"
            )
        ]
