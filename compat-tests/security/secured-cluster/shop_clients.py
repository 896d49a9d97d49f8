"""The guide's application: Java and librdkafka clients that have only the settings of `kavka init`."""

import functools
import itertools
import json
import subprocess
import threading
import time
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer

import jvm
from cluster import PATIENCE_SECONDS, wait_for


def librdkafka_settings(folder: Path) -> dict[str, Any]:
    lines = (folder / "librdkafka.properties").read_text().splitlines()
    return dict(line.split("=", 1) for line in lines if not line.startswith("#"))


class Shop:
    """Writes to the topic `orders` with both clients, until `finish` is called."""

    def __init__(self, folder: Path, partitions: int = 6) -> None:
        self._partitions = partitions
        self._settings = librdkafka_settings(folder)
        # The tool switches the client's retries off, and would drop just the records that have to wait.
        retrying = folder / "retrying.properties"
        retrying.write_text(f"{(folder / 'java.properties').read_text()}\nretries={2**31 - 1}\n")
        self._java_flags = [
            *("--bootstrap-server", self._settings["bootstrap.servers"]),
            *("--command-config", retrying, "--topic", "orders"),
        ]
        # Each record is noted with its partition, its offset and its value.
        self.acknowledged: dict[str, list[tuple[int, int, str]]] = {"java": [], "librdkafka": []}
        self.failures: list[str] = []
        # These are seconds of the wall clock, by partition and offset.
        self._sent_at: dict[tuple[int, int], float] = {}
        self._acknowledged_at: dict[tuple[int, int], float] = {}
        self._is_over = threading.Event()
        producer = jvm.command(
            "org.apache.kafka.tools.VerifiableProducer",
            *self._java_flags,
            "--throughput",
            100,
            "--repeating-keys",
            1000,
        )
        self._java = subprocess.Popen(producer, stdout=subprocess.PIPE, text=True)
        self._threads = [
            threading.Thread(target=work, daemon=True) for work in (self._hear_java, self._write)
        ]
        for thread in self._threads:
            thread.start()

    def _hear_java(self) -> None:
        for line in self._java.stdout or ():
            if '"producer_send_success"' in line:
                sent = json.loads(line)
                self.acknowledged["java"].append((sent["partition"], sent["offset"], sent["value"]))
                self._acknowledged_at[sent["partition"], sent["offset"]] = sent["timestamp"] / 1000
            elif '"producer_send_error"' in line and not self._is_over.is_set():
                self.failures.append(line)

    def _write(self) -> None:
        def note(sent_at: float, error: object, sent: Any) -> None:
            if error is None:
                place = (sent.partition(), sent.offset())
                self._sent_at[place], self._acknowledged_at[place] = sent_at, time.time()
                self.acknowledged["librdkafka"].append((*place, sent.value().decode()))
            else:
                self.failures.append(f"librdkafka: {error}")

        producer = Producer(self._settings | {"log_level": 0})
        numbers, due = itertools.count(), time.time()
        while not self._is_over.is_set():
            value, due = f"c{next(numbers)}", due + 0.01
            producer.produce("orders", value, key=value, on_delivery=functools.partial(note, time.time()))
            # The pause is spent in `poll`, so that an acknowledgement is noted when it comes.
            while (pause := due - time.time()) > 0:
                producer.poll(max(pause, 0.001))
        producer.flush(PATIENCE_SECONDS)

    def wait_for_progress(self) -> None:
        starts = [(records, len(records)) for records in self.acknowledged.values()]

        def has_advanced() -> bool:
            news = [records[start:] for records, start in starts]
            return all(len(new) >= 200 and len({each[0] for each in new}) == self._partitions for new in news)

        wait_for("records of both clients in all partitions", has_advanced)

    def finish(self) -> None:
        """Fails unless both clients read each acknowledged record at its offset."""
        self._is_over.set()
        self._java.terminate()
        for thread in self._threads:
            thread.join()
        expected = set(itertools.chain(*self.acknowledged.values()))
        read: set[tuple[int, int, str]] = set()
        own = {"group.id": "shop", "auto.offset.reset": "earliest", "enable.auto.commit": False}
        consumer = Consumer(self._settings | own)
        consumer.subscribe(["orders"])

        def has_read_all() -> bool:
            records = [each for each in consumer.consume(100_000, 1) if not each.error()]
            read.update((each.partition(), each.offset(), each.value().decode()) for each in records)
            for each in records:
                # Java's tool does not print when it has sent a record, but the record's timestamp says it.
                self._sent_at.setdefault((each.partition(), each.offset()), each.timestamp()[1] / 1000)
            return expected <= read and not records

        wait_for("librdkafka to read each acknowledged record", has_read_all)
        consumer.close()
        flags = ["--group", "shop", "--from-beginning", "--max-messages", len(read)]
        flags += [f"--formatter-property=print.{part}=true" for part in ("partition", "offset")]
        java = jvm.command("org.apache.kafka.tools.consumer.ConsoleConsumer", *self._java_flags, *flags)
        lines = set(subprocess.check_output(java, text=True, timeout=PATIENCE_SECONDS).splitlines())
        lost = [each for each in expected if "Partition:{}\tOffset:{}\t{}".format(*each) not in lines]
        assert not lost, f"Java misses {len(lost)} records, such as {lost[0]}"
        counts = {client: len(records) for client, records in self.acknowledged.items()}
        print(f"REPORT\tboth clients have read all acknowledged records: {counts}")

    def latencies(self, client: str) -> list[tuple[float, float]]:
        """After `finish`: when each record was sent, and how many seconds later it was acknowledged."""
        places = (each[:2] for each in self.acknowledged[client])
        return [(self._sent_at[it], self._acknowledged_at[it] - self._sent_at[it]) for it in places]
