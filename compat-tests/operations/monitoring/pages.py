"""Reads pages over HTTP, and gives a node something to report."""

import ssl
import urllib.error
import urllib.request
from collections.abc import Mapping
from typing import NamedTuple

import wire
from cluster import Node, wait_for
from results import expect


class Answer(NamedTuple):
    status: int
    headers: Mapping[str, str]
    body: bytes


def ask(
    port: int,
    path: str = "/metrics",
    headers: Mapping[str, str] | None = None,
    tls: ssl.SSLContext | None = None,
    host: str = "127.0.0.1",
) -> Answer:
    handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls)
    url = f"{'https' if tls else 'http'}://{host}:{port}{path}"
    request = urllib.request.Request(url, headers=dict(headers or {}))
    try:
        with urllib.request.build_opener(*handlers).open(request, timeout=60) as response:
            return Answer(response.status, dict(response.headers), response.read())
    except urllib.error.HTTPError as error:
        return Answer(error.code, dict(error.headers), error.read())


def agent_option(address: object, file: object, jar: object = "jmx_prometheus_javaagent-1.0.1.jar") -> str:
    return f"-javaagent:{jar}={address}:{file}"


def produce_and_fetch(leader: Node, topic: str, partition: int) -> None:
    """Produces two records, and fetches from the start."""
    wanted = [{"topic": topic, "partitions": [{"partition": partition, "partitionMaxBytes": 1000}]}]

    def fetches() -> bool:
        answer = leader.ask("Fetch", 11, replicaId=-1, maxBytes=1000, topics=wanted)
        return bool(answer["responses"][0]["partitions"][0]["errorCode"] == 0)

    wait_for(f"node {leader.id} to lead {topic}-{partition}", fetches)
    data = [{"name": topic, "partitionData": [{"index": partition, "records": wire.batch(["a", "b"])}]}]
    answer = leader.ask("Produce", 9, acks=-1, timeoutMs=30_000, topicData=data)
    expect(answer["responses"][0]["partitionResponses"][0]["errorCode"], 0, "the error of the produce")
    expect(fetches(), True, "the success of the fetch")
