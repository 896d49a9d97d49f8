"""A real Prometheus reads three nodes under a little load, and is asked all that deploy/monitoring asks."""

import contextlib
import json
import math
import re
import shutil
import subprocess
import tempfile
import threading
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from pages import agent_option, ask, produce_and_fetch

import servers
from cluster import KAVKA, Cluster, uniform_cluster, wait_for
from results import check, expect

DEPLOY = Path(servers.ROOT) / "deploy" / "monitoring"
RULES = Path(__file__).resolve().parent / "rules" / "old-spelling.yml"
PARTITIONS = 6
# What Grafana puts into the queries while the menus are at their defaults.
MENUS = {"job": "kavka", "node": ".*", "topic": ".*", "group": ".*", "request": "Produce", "quantile": "0.99"}
DATA_SECONDS = 20
FREE_SHARE = "kavka_log_disk_usablebytes / kavka_log_disk_totalbytes"


def is_free_share_of_disk(share: float) -> bool:
    """Other tests write to the same disk, so a node's last measurement is a little out of date."""
    usage = shutil.disk_usage(tempfile.gettempdir())
    return abs(usage.free - share * usage.total) < 2 * 2**30


class Prometheus:
    def __init__(self, port: int) -> None:
        self.port = port

    def api(self, path: str, **parameters: str) -> Any:
        answer = ask(self.port, f"/api/v1/{path}?{urllib.parse.urlencode(parameters)}")
        if answer.status == 503:
            raise ConnectionError("Prometheus is starting")
        assert answer.status == 200, (parameters, answer.body)
        return json.loads(answer.body)["data"]

    def values(self, query: str) -> list[float]:
        for name, value in (MENUS | {"__rate_interval": "10s"}).items():
            query = query.replace(f"${name}", value)
        return [float(series["value"][1]) for series in self.api("query", query=query)["result"]]

    def expect_data(self, query: str) -> None:
        wait_for(query, lambda: any(map(math.isfinite, self.values(query))), DATA_SECONDS)

    def expect_values(self, query: str, expected: list[float]) -> None:
        wait_for(f"{query} to be {expected}", lambda: self.values(query) == expected, DATA_SECONDS)

    def dashboard(self) -> None:
        dashboard = json.loads((DEPLOY / "dashboard.json").read_text())
        panels = [panel for panel in dashboard["panels"] if panel["type"] != "row"]
        assert panels and all(panel["targets"] for panel in panels)
        for target in (target for panel in panels for target in panel["targets"]):
            self.expect_data(target["expr"])
        menus = [menu for menu in dashboard["templating"]["list"] if menu["type"] == "query"]
        expect([menu["name"] for menu in menus], list(MENUS), "the menus")
        for menu in menus:
            series, label = menu["query"].removeprefix("label_values(").removesuffix(")").rsplit(", ", 1)
            assert self.api(f"label/{label}/values", **{"match[]": series.replace("$job", "kavka")}), menu

    def alerts(self) -> None:
        self.expect_values("kavka_mirror_topics_copying", [2])
        rules = [rule for group in self.api("rules")["groups"] for rule in group["rules"]]
        tested = set(re.findall(r"alertname: (\w+)", (DEPLOY / "alerts-test.yml").read_text()))
        expect({rule["name"] for rule in rules}, tested, "the alerts that have a test")
        for rule in rules:
            for name in re.findall(r"\b(?:kafka|kavka|process)_\w+", rule["query"]):
                job = name.split("_")[1] if name.startswith(("kavka_mirror_", "kavka_backup_")) else "kavka"
                self.expect_data(f'{name}{{job="{job}"}}')
            firing = self.values(rule["query"])
            if rule["name"] == "KavkaDiskNearlyFull":
                # The nodes use this machine's disk. If that is nearly full, the alert is right to fire.
                firing = [share for share in firing if share >= 0.15 or not is_free_share_of_disk(share)]
            expect(firing, [], f"{rule['name']} on a healthy cluster")

    def lag(self) -> None:
        """Each partition has 4 records, and the offsets are 0, 1, 2, 3, 4 and 5."""
        self.expect_values('kavka_group_lag_records{group="readers", topic="still"}', [4 + 3 + 2 + 1])
        self.expect_values('kavka_group_lag_largest{group="readers", topic="still"}', [4])
        self.expect_values("sum(kavka_group_lag_omittedoffsets)", [0])

    def true_values(self) -> None:
        self.expect_values('sum(kafka_log_log_logendoffset{topic="still"})', [3 * 4 * PARTITIONS])
        produces = 'sum(kafka_server_brokertopicmetrics_totalproducerequests_total{topic="still"})'
        self.expect_values(produces, [2 * PARTITIONS])
        errors = (
            'kafka_network_requestmetrics_errors_total{request="Metadata", error="INVALID_TOPIC_EXCEPTION"}'
        )
        self.expect_values(errors, [2])
        self.expect_data(FREE_SHARE)
        wait_for(FREE_SHARE, lambda: all(map(is_free_share_of_disk, self.values(FREE_SHARE))), DATA_SECONDS)
        for query in (
            'kafka_network_requestmetrics_remotetimems{request="Produce", quantile="0.50"}',
            'kafka_server_socket_server_metrics_connections{clientSoftwareName="kavka"}',
            "kafka_server_raft_channel_metrics_incoming_byte_total",
            "kafka_server_replicafetchermanager_minfetchrate",
            "kafka_server_fetchsessioncache_numincrementalfetchsessions",
        ):
            self.expect_data(f"{query} > 0")

    def agent(self) -> None:
        self.expect_values('sum(up{job="agent"})', [3])
        self.expect_values('sum(kafka_cluster_partition_value{name="ReplicasCount"})', [3 * PARTITIONS])


@contextlib.contextmanager
def started(directory: Path, jobs: dict[str, list[int]]) -> Iterator[Prometheus]:
    config = {
        "global": {"scrape_interval": "1s"},
        "rule_files": [str(DEPLOY / "alerts.yml")],
        "scrape_configs": [
            {"job_name": job, "static_configs": [{"targets": [f"127.0.0.1:{port}" for port in ports]}]}
            for job, ports in jobs.items()
        ],
    }
    (directory / "prometheus.yml").write_text(json.dumps(config))
    port = servers.free_ports(1)[0]
    flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--log.level=warn"]
    process = subprocess.Popen(
        ["prometheus", *flags, f"--web.listen-address=127.0.0.1:{port}"], cwd=directory
    )
    try:
        yield Prometheus(port)
    finally:
        process.kill()
        process.wait()


@contextlib.contextmanager
def running(*arguments: str | Path) -> Iterator[None]:
    process = subprocess.Popen([servers.kavka_binary(), *arguments], stdout=subprocess.DEVNULL)
    try:
        yield
    finally:
        process.kill()
        process.wait()


@contextlib.contextmanager
def copied(source: Cluster, port: int, backup_port: int) -> Iterator[None]:
    with uniform_cluster(KAVKA, 1) as destination:
        file = destination.directory / "mirror.properties"
        file.write_text(
            f"source.bootstrap.servers={source.bootstrap}\n"
            f"destination.bootstrap.servers={destination.bootstrap}\n"
            f"metrics.listener=127.0.0.1:{port}\n"
        )
        # The backup is of the destination, because its report would add a partition to those of the source.
        flags = [f"--bootstrap-server={destination.bootstrap}", f"--metrics-listener=127.0.0.1:{backup_port}"]
        with running("mirror", "run", file), running("backup", "run", "--to", file.parent / "backup", *flags):
            yield


def prepare(cluster: Cluster) -> None:
    """The group's coordinator leads only a third of the partitions whose lag it reports."""
    for topic in ("orders", "still"):
        cluster.create_topic(topic, PARTITIONS)
    for partition in [*range(PARTITIONS)] * 2:
        produce_and_fetch(cluster[cluster.leader("still", partition)], "still", partition)
    offsets = [{"partitionIndex": index, "committedOffset": index} for index in range(PARTITIONS)]

    def commits() -> bool:
        found = cluster[1].ask("FindCoordinator", 3, key="readers")
        if found["errorCode"] != 0:
            return False
        topics = [{"name": "still", "partitions": offsets}]
        answer = cluster[found["nodeId"]].ask("OffsetCommit", 8, groupId="readers", topics=topics)
        return all(each["errorCode"] == 0 for each in answer["topics"][0]["partitions"])

    wait_for("the commit", commits)
    cluster.wait_for_full_isr("__consumer_offsets")
    cluster[1].ask("Metadata", 12, topics=[{"name": "no good"}, {"name": "nor this"}])


def keep_busy(cluster: Cluster, stop: threading.Event) -> None:
    while not stop.wait(0.2):
        for partition in range(3):
            produce_and_fetch(cluster[cluster.leader("orders", partition)], "orders", partition)


def promtool(*arguments: str) -> None:
    subprocess.run(["promtool", *arguments], cwd=DEPLOY, check=True)


def run() -> None:
    check("promtool", "check rules", lambda: promtool("check", "rules", "alerts.yml"))
    check("promtool", "test rules", lambda: promtool("test", "rules", "alerts-test.yml"))
    cluster, stop = uniform_cluster(KAVKA, 3), threading.Event()
    jobs = {"kavka": servers.free_ports(3), "agent": servers.free_ports(3)}
    # Only a broker with a store has the metrics of tiered storage, which an alert names.
    store = tempfile.TemporaryDirectory(prefix="kavka-store-")
    for node, own, agent in zip(cluster.brokers, *jobs.values(), strict=True):
        node.properties["kavka.remote.storage.url"] = store.name
        node.properties["kavka.metrics.listener"] = f"127.0.0.1:{own}"
        node.environment["EXTRA_ARGS"] = agent_option(f"127.0.0.1:{agent}", RULES)
    jobs |= {"mirror": servers.free_ports(1), "backup": servers.free_ports(1)}
    with store, cluster, started(cluster.directory, jobs) as prometheus, contextlib.ExitStack() as stack:
        prepare(cluster)
        stack.enter_context(copied(cluster, jobs["mirror"][0], jobs["backup"][0]))
        load = threading.Thread(target=keep_busy, args=(cluster, stop))
        load.start()
        for test in (
            prometheus.lag,
            prometheus.true_values,
            prometheus.dashboard,
            prometheus.alerts,
            prometheus.agent,
        ):
            check("prometheus", test.__name__.replace("_", " "), test)
        stop.set()
        load.join()
