"""Client metrics (KIP-714), and that a kavka broker offers all that an Apache Kafka broker offers.

Apache Kafka serves the two requests only with a reporter, which ReportingBroker.java is.
"""

import contextlib
import gzip
import os
import re
import subprocess
import urllib.request
import uuid
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import jvm
import programs
import servers
import wire
from cluster import wait_for
from results import Absent, check, expect, finish

HERE = Path(__file__).resolve().parent
CLIENT_METRICS_RESOURCE = 16
GZIP = 1
BYTES_MAX = 100_000
INVALID_RECORD, TELEMETRY_TOO_LARGE = 87, 118
PROPERTIES = f"telemetry.max.bytes={BYTES_MAX}\n"
# OpenTelemetry's MetricsData with the gauge `a`, whose value is 0.
GAUGE = bytes.fromhex("0a14 1212 1210 0a0161 2a0b 0a09 21") + bytes(8)
SUBSCRIPTIONS = {
    "first": {
        "metrics": "org.apache.kafka.producer.,b,a",
        "interval.ms": "200000",
        "match": "client_id=raw.*",
    },
    "second": {
        "metrics": "a,zz.",
        "interval.ms": "100000",
        "match": r"client_id=raw-\d,client_source_address=127.*",
    },
    "all": {"metrics": "*", "interval.ms": "3600000", "match": "client_software_name=all"},
    "real": {"metrics": "*", "interval.ms": "500", "match": "client_id=real-.*"},
}


def ask(address: str, name: str, version: int, client_id: str = "raw", **fields: object) -> Any:
    with wire.Connection(address, client_id) as connection:
        return connection.ask(name, version, **fields)


def subscribe_clients(address: str) -> None:
    for name, settings in SUBSCRIPTIONS.items():
        configs = [{"name": key, "value": value} for key, value in settings.items()]
        resource = {"resourceType": CLIENT_METRICS_RESOURCE, "resourceName": name, "configs": configs}
        answer = ask(address, "IncrementalAlterConfigs", 1, resources=[resource])
        expect(answer["responses"][0]["errorCode"], 0, f"the error of {name}")
    wait_for(
        "the last subscription",
        lambda: ask(address, "GetTelemetrySubscriptions", 0, "real-probe")["requestedMetrics"],
    )


@contextlib.contextmanager
def reporting_apache() -> Iterator[str]:
    server = servers.Server("apache", extra_properties=PROPERTIES + "metric.reporters=ReportingBroker\n")
    with contextlib.ExitStack() as stack:
        stack.push(server)
        server.format()
        with server.log_path.open("ab") as log:
            command = jvm.command(HERE / "ReportingBroker.java", server.properties, log_level="info")
            server.process = subprocess.Popen(command, stdout=log, stderr=log)
        wait_for("Apache Kafka to start", lambda: ask(server.bootstrap, "ApiVersions", 0))
        subscribe_clients(server.bootstrap)
        yield server.bootstrap


def offered(address: str) -> dict[str, list[Any]]:
    answer = ask(address, "ApiVersions", 4, clientSoftwareName="test", clientSoftwareVersion="1")
    lists = ("apiKeys", "supportedFeatures", "finalizedFeatures")
    return {name: sorted(tuple(entry.values()) for entry in answer[name]) for name in lists}


def subscriptions(address: str) -> Iterator[tuple[str, object]]:
    for number, (client_id, software) in enumerate(
        [("other", "x"), ("raw", "x"), ("raw-1", "x"), ("raw", "all")]
    ):
        with wire.Connection(address, client_id) as connection:
            connection.ask("ApiVersions", 4, clientSoftwareName=software, clientSoftwareVersion="1")
            instance = uuid.uuid5(uuid.NAMESPACE_OID, str(number))
            for attempt in ("first", "again"):
                answer = connection.ask("GetTelemetrySubscriptions", 0, clientInstanceId=instance)
                yield f"{client_id} of {software}, {attempt}", answer
    yield "is given an id", ask(address, "GetTelemetrySubscriptions", 0)["clientInstanceId"].int > 1


def pushes(address: str) -> Iterator[tuple[str, object]]:
    cases: dict[str, list[dict[str, object]]] = {
        "too early": [{}, {}],
        "terminating": [{}, {"terminating": True}, {"terminating": True}, {}, {}],
        "empty": [{"metrics": b""}],
        "zero id": [{"clientInstanceId": uuid.UUID(int=0)}],
        "reserved id": [{"clientInstanceId": uuid.UUID(int=1)}],
        "unknown instance": [{"clientInstanceId": uuid.UUID(int=77)}],
        "unknown subscription": [{"subscriptionId": 7}],
        "unknown codec": [{"compressionType": 5}],
        "negative codec": [{"compressionType": -1}],
        "gzip": [{"compressionType": GZIP, "metrics": gzip.compress(GAUGE)}],
        "no gzip": [{"compressionType": GZIP}],
        "too large": [{"metrics": GAUGE * BYTES_MAX}],
        "inflates too far": [{"compressionType": GZIP, "metrics": gzip.compress(GAUGE * BYTES_MAX)}],
        "cut off": [{"metrics": GAUGE[:-1]}],
    }
    for name, changes in cases.items():
        instance = {"clientInstanceId": uuid.uuid5(uuid.NAMESPACE_OID, name)}
        with wire.Connection(address) as connection:
            terms = connection.ask("GetTelemetrySubscriptions", 0, **instance)
            push = {**instance, "subscriptionId": terms["subscriptionId"], "metrics": GAUGE}
            yield name, [connection.ask("PushTelemetry", 0, **(push | change)) for change in changes]
            yield f"subscribing after {name}", connection.ask("GetTelemetrySubscriptions", 0, **instance)


def expect_same(kavka: dict[str, Any], apache: dict[str, Any]) -> None:
    different = [name for name in apache if kavka[name] != apache[name]]
    for name in different:
        print(f"{name}:\n  kavka  {kavka[name]}\n  Apache {apache[name]}")
    expect(different, [], "answers that differ")


def expect_same_pushes(kavka: str, apache: str) -> None:
    """kavka gives the answer that Apache Kafka has corrected since 4.4.0 (KAFKA-21076)."""
    wanted: dict[str, Any] = dict(pushes(apache))
    (inflated,) = wanted["inflates too far"]
    expect(inflated["errorCode"], INVALID_RECORD, "Apache Kafka's error for a push that inflates too far")
    inflated["errorCode"] = TELEMETRY_TOO_LARGE
    expect_same(dict(pushes(kavka)), wanted)


def appears_and_vanishes(command: Sequence[str], page_port: int, series: str) -> None:
    def page() -> str:
        with urllib.request.urlopen(f"http://127.0.0.1:{page_port}/metrics") as answer:
            return str(answer.read().decode())

    with subprocess.Popen(command, stdin=subprocess.PIPE) as client:
        try:
            wait_for(series, lambda: re.search(series, page(), re.MULTILINE))
            assert "kafka_server_client_metrics_plugin_error_count 0" in page()
            dropped = re.findall(r'droppedpoints_total{reason="(\w+)"} [1-9]', page())
            expect(dropped, [], "reasons for dropped points")
            client.communicate(timeout=60)
        finally:
            client.kill()
    wait_for("the series to vanish", lambda: "kafka_client_" not in page())


def test_kavka() -> None:
    (page_port,) = servers.free_ports(1)
    properties = f"{PROPERTIES}kavka.metrics.listener=127.0.0.1:{page_port}\n"
    with servers.Server("kavka", extra_properties=properties) as server:
        kavka = server.bootstrap
        subscribe_clients(kavka)
        java = jvm.command(HERE / "PushingProducer.java", kavka)
        sent = r'^kafka_client_producer_record_send_total{.*client_id="real-java".*} 10$'
        check("java 4.4", "client metrics", lambda: appears_and_vanishes(java, page_port, sent))
        python = [str(programs.python_with("librdkafka")), str(HERE / "pushing_producer.py"), kavka]
        connected = r'^kafka_client_producer_connection_creation_total{.*client_id="real-librdkafka".*} \d+$'
        check("librdkafka", "client metrics", lambda: appears_and_vanishes(python, page_port, connected))
        with reporting_apache() as apache:
            check("raw", "all requests and features", lambda: expect_same(offered(kavka), offered(apache)))
            check(
                "raw",
                "telemetry subscriptions",
                lambda: expect_same(dict(subscriptions(kavka)), dict(subscriptions(apache))),
            )
            check("raw", "telemetry pushes", lambda: expect_same_pushes(kavka, apache))


def without_kavka() -> None:
    raise Absent("Apache Kafka has no metrics page, and is what kavka is compared with")


if __name__ == "__main__":
    if os.environ.get("COMPAT_AGAINST", "kavka") == "kavka":
        test_kavka()
    else:
        check("raw", "client metrics", without_kavka)
    finish()
