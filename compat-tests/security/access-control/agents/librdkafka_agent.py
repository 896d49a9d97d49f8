"""Runs the cases of client_matrix.py with confluent-kafka. Its wheel has no GSSAPI, so kcat does that."""

import contextlib
import json
import subprocess
import sys
import time
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

PATIENCE_SECONDS = 60
statistics: list[str] = []
counted: dict[str, int] = {}


def config_of(case: dict[str, Any]) -> dict[str, Any]:
    config = {
        "bootstrap.servers": case["address"],
        "broker.address.family": "v4",
        "security.protocol": case["protocol"],
        "ssl.ca.location": case["authority"],
        "ssl.key.location": case["key"],
        "ssl.certificate.location": case["certificate"],
        "sasl.mechanism": case["mechanism"],
        "log_level": "0",
    }
    if case["mechanism"] == "OAUTHBEARER":
        config["oauth_cb"] = lambda _: (case["token"], time.time() + 3600)
    elif case["mechanism"] == "GSSAPI":
        # The ticket is in the cache already.
        config["sasl.kerberos.min.time.before.relogin"] = "0"
    elif case["mechanism"]:
        config |= {"sasl.username": case["user"], "sasl.password": case["password"]}
    if case.get("counts"):
        config |= {"statistics.interval.ms": 50, "stats_cb": statistics.append}
    return {key: value for key, value in config.items() if value}


def next_statistic(client: Any, name: str) -> int:
    """A report that is waiting already may be older than the last record."""
    client.poll(0)
    statistics.clear()
    while len(statistics) < 2:
        client.poll(0.02)
    return int(json.loads(statistics[-1])[name])


def with_kcat(case: dict[str, Any]) -> str:
    kcat = ["kcat", "-t", case["topic"], *(f"-X{key}={value}" for key, value in config_of(case).items())]
    subprocess.run([*kcat, "-P"], input=case["value"], text=True, check=True, timeout=PATIENCE_SECONDS)
    return subprocess.check_output([*kcat, "-C", "-o-1", "-c1", "-f%s"], text=True, timeout=PATIENCE_SECONDS)


def produce(case: dict[str, Any]) -> int:
    events: list[tuple[Any, Any]] = []
    producer = Producer(config_of(case), retries=0, error_cb=lambda error: events.append((error, None)))
    for pause_ms in (0, case["pause_ms"]):
        time.sleep(pause_ms / 1000)
        producer.produce(case["topic"], case["value"], on_delivery=lambda *event: events.append(event))
        while not events:
            producer.poll(0.02)
        error, message = events.pop(0)
        if error:
            raise KafkaException(error)
    if case.get("counts"):
        counted["written"] = next_statistic(producer, "txmsg_bytes")
    return int(message.offset())


def produce_and_fetch(case: dict[str, Any]) -> str:
    if case["mechanism"] == "GSSAPI":
        return with_kcat(case)
    offset = produce(case)
    config = config_of(case) | {"group.id": "matrix", "enable.auto.commit": False, "fetch.wait.max.ms": 10}
    with contextlib.closing(Consumer(config)) as consumer:
        consumer.assign([TopicPartition(case["topic"], 0, offset)])
        value = str(consumer.poll(PATIENCE_SECONDS).value().decode())
        if case.get("counts"):
            counted["read"] = next_statistic(consumer, "rxmsg_bytes")
        return value


for line in sys.stdin:
    try:
        outcome = {"value": produce_and_fetch(json.loads(line))}
    except KafkaException as failure:
        outcome = {"error": failure.args[0].name(), "message": failure.args[0].str()}
        # librdkafka calls its own refusal _TRANSPORT if the certificate arrives before it first has to wait.
        if outcome["error"] == "_TRANSPORT" and "certificate verify failed" in outcome["message"]:
            outcome["error"] = "_SSL"
    except subprocess.SubprocessError as failure:
        outcome = {"error": "kcat failed", "message": str(failure)}
    print(json.dumps(outcome | counted), flush=True)
