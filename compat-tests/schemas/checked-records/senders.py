"""The producers of Java and of librdkafka, behind the same actions.

`open` replaces the producer, `send` hands it records, and `look` does nothing. The others are `flush`,
`begin`, `commit` and `abort`. An answer has the `outcomes` of the last `send` and a count of `retries`, or an
`error`. An outcome is `stored`, `pending` or the client's error.
"""

import logging
from base64 import b64decode, b64encode
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from confluent_kafka import KafkaError, KafkaException, Producer

from cluster import PATIENCE_SECONDS
from python_client import Json


@dataclass
class Record:
    topic: str
    key: bytes | None
    value: bytes | None
    headers: dict[str, bytes] = field(default_factory=dict)

    def as_json(self) -> Json:
        key, value = (part and b64encode(part).decode() for part in (self.key, self.value))
        headers = {name: b64encode(content).decode() for name, content in self.headers.items()}
        return {"topic": self.topic, "key": key, "value": value, "headers": headers}


@dataclass
class Sender:
    name: str
    answer: Callable[[Json], Json]

    def ask(self, action: str, **fields: object) -> Json:
        answer = self.answer({"action": action, **fields})
        assert "error" not in answer, f"{action}: {answer['error']}"
        return answer

    def open(self, bootstrap: str, config: Json | None = None) -> None:
        # Nothing is sent before a flush, so the records of one `write` share a batch.
        usual = {"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 50_000}
        self.ask("open", config=usual | (config or {}))

    def send(self, *records: Record) -> None:
        self.ask("send", records=[record.as_json() for record in records])

    def write(self, *records: Record) -> list[str]:
        self.send(*records)
        return list(self.ask("flush")["outcomes"])


class Librdkafka(logging.Handler):
    """librdkafka tells of its retries only in its log."""

    def __init__(self) -> None:
        super().__init__()
        self.logger = logging.Logger("librdkafka")
        self.logger.addHandler(self)
        self.outcomes: list[str] = []
        self.retries = 0

    def emit(self, record: logging.LogRecord) -> None:
        self.retries += "encountered error: Broker: Not enough in-sync replicas" in record.getMessage()

    def answer(self, request: Json) -> Json:
        try:
            self.act(request)
        except KafkaException as error:
            return {"error": str(error)}
        self.producer.poll(0)
        return {"outcomes": self.outcomes, "retries": self.retries}

    def act(self, request: Json) -> None:
        match request["action"]:
            case "open":
                self.producer = Producer(request["config"] | {"debug": "msg"}, logger=self.logger)
                self.retries = 0
                if "transactional.id" in request["config"]:
                    self.producer.init_transactions(PATIENCE_SECONDS)
            case "send":
                self.send(request["records"])
            case "flush":
                self.producer.flush(PATIENCE_SECONDS)
            case "begin":
                self.producer.begin_transaction()
            case "commit":
                self.producer.commit_transaction(PATIENCE_SECONDS)
            case "abort":
                self.producer.abort_transaction(PATIENCE_SECONDS)

    def send(self, records: list[Json]) -> None:
        outcomes = self.outcomes = ["pending"] * len(records)

        def note(index: int, error: KafkaError | None, _: object) -> None:
            outcomes[index] = error.name() if error else "stored"

        for index, record in enumerate(records):
            key, value = (record[part] and b64decode(record[part]) for part in ("key", "value"))
            headers = {name: b64decode(content) for name, content in record["headers"].items()}
            self.producer.produce(record["topic"], value, key, headers=headers, callback=partial(note, index))
