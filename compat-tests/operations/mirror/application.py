"""An application that records its history for the checker of tests/history.

A librdkafka producer writes orders, Billing.java makes invoices of them, and a librdkafka group reads those.
"""

import contextlib
import itertools
import json
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import jvm
from cluster import PATIENCE_SECONDS, Struct, wait_for
from history import history_binary
from mirror_tool import background
from results import expect
from witness import ISOLATIONS, Side

TOPICS = ("orders", "invoices")
GROUPS = {"billing": "orders", "mailing": "invoices"}
PARTITIONS = 4


def key(topic: str, partition: int) -> Struct:
    return {"topic": TOPICS.index(topic), "partition": partition}


def read(topic: str, partition: int, offset: int, value: bytes) -> Struct:
    return {"key": key(topic, partition), "offset": offset, "value": int(value)}


@contextlib.contextmanager
def thread(work: Callable[[threading.Event], None]) -> Iterator[None]:
    end = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(work, end)
        try:
            yield
        finally:
            end.set()
            future.result()


class Application:
    def __init__(self, directory: Path) -> None:
        self._checker, self._directory = history_binary(), directory
        self._clients = itertools.count(1)
        self._operations: list[Struct] = []
        self.ordered = 0
        self.mailed: list[bytes] = []

    def _note(self, client: int, body: Struct, invoked: int | None = None) -> None:
        now = time.monotonic_ns()
        times = {"invoked": invoked or now, "completed": now}
        self._operations.append({"client": client, **times, "outcome": "Ok", "body": body})

    def ordering(self, side: Side) -> contextlib.AbstractContextManager[None]:
        return thread(partial(self._order, side, next(self._clients)))

    def _order(self, side: Side, client: int, end: threading.Event) -> None:
        def acknowledge(send: Struct, error: object, message: Any) -> None:
            expect(error, None, "the error of an order")
            send |= {"acknowledged": time.monotonic_ns(), "offset": message.offset()}
            self._note(client, {"Send": send}, send["invoked"])
            self.ordered += 1

        producer = side.producer({"enable.idempotence": True})
        while not end.wait(0.02):
            for index in range(PARTITIONS):
                now = time.monotonic_ns()
                done = partial(acknowledge, {"key": key("orders", index), "value": 2 * now, "invoked": now})
                producer.produce(
                    "orders", str(2 * now), partition=index, headers={"a": "b"}, on_delivery=done
                )
            producer.poll(0)
        expect(producer.flush(PATIENCE_SECONDS), 0, "orders that were not sent")

    @contextlib.contextmanager
    def billing(self, side: Side) -> Iterator[None]:
        client, file = next(self._clients), self._directory / "billing.jsonl"
        command = jvm.command(Path(__file__).with_name("Billing.java"), side.address, client, file)
        with background(command, file.with_suffix(".log")) as process:
            yield
            process.communicate(b"\n", PATIENCE_SECONDS)
            expect(process.returncode, 0, "the exit code of Billing")
        operations = [json.loads(line) for line in file.read_text().splitlines()]
        expect({it["outcome"] for it in operations if "Transaction" in it["body"]}, {"Ok", "Fail"})
        self._operations += operations

    @contextlib.contextmanager
    def mailing(self, side: Side) -> Iterator[None]:
        first, second = (partial(self._mail, side, next(self._clients)) for _ in range(2))
        with thread(first), thread(second):
            yield

    def _mail(self, side: Side, client: int, end: threading.Event) -> None:
        who = {"consumer": client, "isolation": "ReadCommitted"}
        self._note(client, {"Member": {**who, "group": "mailing"}})
        config = {
            "auto.offset.reset": "earliest",
            "heartbeat.interval.ms": 300,
            "enable.auto.commit": True,
            "auto.commit.interval.ms": 200,
            # The checker wants a position right after a record, and librdkafka would also pass markers.
            "enable.auto.offset.store": False,
        }
        with side.consumer("mailing", config) as consumer:
            consumer.subscribe(
                ["invoices"], on_assign=lambda *_: self._note(client, {"Repositioned": client})
            )
            while not end.is_set():
                if (it := consumer.poll(0.1)) is not None:
                    expect(it.error(), None, "the error of a poll")
                    reads = [read("invoices", it.partition(), it.offset(), it.value())]
                    self._note(client, {"Poll": {**who, "completed": time.monotonic_ns(), "reads": reads}})
                    consumer.store_offsets(it)
                    self.mailed.append(it.value())

    def wait_for_progress(self) -> None:
        goal = self.ordered + 100
        wait_for("new orders to be billed and mailed", lambda: len(set(self.mailed)) >= goal)

    def judge(self, side: Side) -> None:
        for topic, isolation in itertools.product(TOPICS, ISOLATIONS):
            records, reached = side.read(topic, isolation)
            for index, end in enumerate(side.offsets(topic)):
                reads = [read(topic, index, it.offset, it.value) for it in records if it.partition == index]
                what = {"key": key(topic, index), "isolation": isolation.title().replace("_", "")}
                self._note(0, {"FinalRead": {**what, "reads": reads, "position": reached[index], "end": end}})
        for group, topic in GROUPS.items():
            for index, offset in enumerate(side.positions(group, topic)):
                position = {"key": key(topic, index), "offset": offset if offset >= 0 else None}
                self._note(0, {"GroupOffset": {"group": group, **position}})
        file = self._directory / "history.jsonl"
        operations = sorted(self._operations, key=lambda it: it["invoked"])
        file.write_text("".join(json.dumps(it) + "\n" for it in operations))
        done = subprocess.run([self._checker, "check", file], capture_output=True, text=True)
        print(done.stdout, done.stderr)
        assert done.returncode == 0, "the history has anomalies"
        assert f"inputs_processed: {self.ordered}," in done.stdout, f"there were {self.ordered} orders"
