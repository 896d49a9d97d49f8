"""The guide's application: Java and librdkafka clients that have only the settings of `kavka init`."""

import itertools
import json
import subprocess
import threading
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

    def __init__(self, folder: Path) -> None:
        self._settings = librdkafka_settings(folder)
        self._java_flags = [
            *("--bootstrap-server", self._settings["bootstrap.servers"]),
            *("--command-config", folder / "java.properties", "--topic", "orders"),
        ]
        # Each record is noted with its partition, its offset and its value.
        self.acknowledged: dict[str, list[tuple[int, int, str]]] = {"java": [], "librdkafka": []}
        self._is_over = threading.Event()
        producer = jvm.command(
            "org.apache.kafka.tools.VerifiableProducer",
            *self._java_flags,
            "--throughput",
            100,
            "--repeating-keys",
            100,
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

    def _write(self) -> None:
        def note(error: object, sent: Any) -> None:
            if error is None:
                self.acknowledged["librdkafka"].append(
                    (sent.partition(), sent.offset(), sent.value().decode())
                )

        producer = Producer(self._settings | {"log_level": 0})
        numbers = itertools.count()
        while not self._is_over.wait(0.01):
            value = f"c{next(numbers)}"
            producer.produce("orders", value, key=value, on_delivery=note)
            producer.poll(0)
        producer.flush(PATIENCE_SECONDS)

    def wait_for_progress(self) -> None:
        starts = [(records, len(records)) for records in self.acknowledged.values()]

        def has_advanced() -> bool:
            news = [records[start:] for records, start in starts]
            return all(len(new) >= 200 and len({each[0] for each in new}) == 6 for new in news)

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
