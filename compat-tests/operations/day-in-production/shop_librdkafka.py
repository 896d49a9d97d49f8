"""The shop's clients on librdkafka. They end when their input does, and pause while the file `pause` exists.

shop_librdkafka.py read LOGIN
shop_librdkafka.py write LOGIN FIRST_NUMBER
"""

import itertools
import sys
import threading
import time
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer

from verdicts import value_of

TOPICS = ["shop-orders", "shop-clicks"]
WRITERS: dict[str, dict[str, object]] = {
    "librdkafka": {},
    # With more requests in flight, librdkafka itself doubles records when leaders move (its issue 4953).
    "idempotent": {"enable.idempotence": True, "max.in.flight": 1},
}


def read_settings(file: Path) -> dict[str, Any]:
    return dict(line.split("=", 1) for line in file.read_text().splitlines() if not line.startswith("#"))


def tell(*fields: object) -> None:
    # One write, because other processes append to the same file.
    sys.stdout.write("\t".join(map(str, fields)) + "\n")
    sys.stdout.flush()


def tell_delivery(error: object, sent: Any) -> None:
    tell("failed" if error else "acknowledged", sent.topic(), sent.key().decode(), error or sent.partition())


def write(login: dict[str, Any], first: int, is_over: threading.Event) -> None:
    producers = {name: Producer(login | own) for name, own in WRITERS.items()}
    for number in itertools.takewhile(lambda _: not is_over.is_set(), itertools.count(first)):
        for name, producer in producers.items():
            if Path("pause").exists():
                producer.flush()
                tell("paused", name)
                continue
            for topic in TOPICS:
                key = f"{name}-{number}"
                producer.produce(topic, value_of(key), key, on_delivery=tell_delivery)
            producer.poll(0)
        time.sleep(0.5)
    for producer in producers.values():
        producer.flush()


def read(login: dict[str, Any], is_over: threading.Event) -> None:
    consumer = Consumer(login | {"group.id": "shop-librdkafka"})
    consumer.subscribe(TOPICS, on_assign=lambda *_: tell("assigned", "librdkafka"))
    while not is_over.is_set():
        if (record := consumer.poll(0.5)) is None:
            continue
        if record.error():
            print(record.error(), file=sys.stderr)
        else:
            tell("read", record.topic(), record.key().decode(), "librdkafka")
    consumer.close()


def main() -> None:
    login, is_over = read_settings(Path(sys.argv[2])), threading.Event()

    def await_end() -> None:
        sys.stdin.read()
        is_over.set()

    threading.Thread(target=await_end, daemon=True).start()
    if sys.argv[1] == "read":
        read(login, is_over)
    else:
        write(login, int(sys.argv[3]), is_over)


if __name__ == "__main__":
    main()
