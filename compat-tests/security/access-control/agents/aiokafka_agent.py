"""Runs the cases of client_matrix.py with aiokafka."""

import asyncio
import json
import logging.handlers
import ssl
import sys
from typing import Any

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.abc import AbstractTokenProvider


class FixedToken(AbstractTokenProvider):  # type: ignore[misc]
    def __init__(self, token: str) -> None:
        self._token = token

    async def token(self) -> str:
        return self._token


async def produce_and_fetch(case: dict[str, Any]) -> str:
    context = ssl.create_default_context(cafile=case["authority"])
    if case["key"]:
        context.load_cert_chain(case["certificate"], case["key"])
    config = {
        "bootstrap_servers": case["address"],
        "security_protocol": case["protocol"],
        "ssl_context": context,
        "sasl_mechanism": case["mechanism"] or "PLAIN",
        "sasl_plain_username": case["user"],
        "sasl_plain_password": case["password"],
        "sasl_oauth_token_provider": FixedToken(case["token"]),
    }
    async with AIOKafkaProducer(**config) as producer:
        if not producer.client.cluster.brokers():
            # aiokafka overlooks the refusal of a token, and would wait for metadata until its timeout.
            raise ConnectionRefusedError("the metadata has no brokers")
        await producer.send_and_wait(case["topic"], case["value"].encode())
        await asyncio.sleep(case["pause_ms"] / 1000)
        sent = await producer.send_and_wait(case["topic"], case["value"].encode())
    async with AIOKafkaConsumer(**config) as consumer:
        partition = TopicPartition(case["topic"], 0)
        consumer.assign([partition])
        consumer.seek(partition, sent.offset)
        return str((await consumer.getone()).value.decode())


# aiokafka names the cause of a failed connection only in its log.
log = logging.handlers.BufferingHandler(capacity=1000)
logging.getLogger("aiokafka").addHandler(log)
for line in sys.stdin:
    log.flush()
    try:
        outcome = {"value": asyncio.run(produce_and_fetch(json.loads(line)))}
    except Exception as error:
        messages = [str(error), *(record.getMessage() for record in log.buffer)]
        outcome = {"error": type(error).__name__, "message": "\n".join(messages)}
    print(json.dumps(outcome), flush=True)
