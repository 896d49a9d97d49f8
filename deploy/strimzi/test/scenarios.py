"""scenarios.py DIRECTORY [NAME]...: the first process of the sandbox, which runs the scenarios."""

import contextlib
import http.client
import json
import os
import re
import ssl
import sys
import time
import urllib.request
from collections.abc import Iterator
from typing import Any

import images
import runner
import settings
import shapes
from control_plane import ControlPlane
from operated import Authorities, OperatedCluster
from shapes import AGENT, BROKERS, CONTROL, NODES, REPLICATION, SCRAM, TLS, VOTERS, Node
from tools import run, wait_until

import wire
from certificates import Identity
from load import Ledger

METADATA_LOG = "__cluster_metadata-0"
RECOVERY, RUNNING = 2, 3


def _apache(kubernetes: ControlPlane) -> str:
    return images.name(kubernetes.directory, "apache")


@contextlib.contextmanager
def _under_load(cluster: OperatedCluster, client: dict[str, Any]) -> Iterator[Ledger]:
    """One producer writes all the time. In the end each record must be there once, and the cluster goes."""
    cluster.create_topic("ledger")
    ledger = Ledger("ledger", client)
    with ledger.under_load():
        yield ledger
    ledger.verify()
    cluster.remove()


def from_apache(kubernetes: ControlPlane) -> Iterator[str]:
    yield "Apache Kafka formats the volumes, and describes its settings"
    cluster = OperatedCluster(kubernetes, "from-apache", _apache(kubernetes))
    of_apache = settings.survey(cluster)
    with _under_load(cluster, cluster.client(TLS)):
        yield "roll to kavka"
        cluster.roll(image=kubernetes.image)
        yield "compare the settings with the operator's file and with Apache Kafka's"
        settings.assert_alike(of_apache, settings.survey(cluster))
        yield "roll back"
        cluster.roll(image=_apache(kubernetes))


def _move_metadata(cluster: OperatedCluster, volume: int) -> None:
    """A lost quorum-state would be written anew. So each voter's file gets an epoch that no other knows."""
    before, epochs = cluster.resource.metadata_volume, [0]

    def raise_epoch(node: Node) -> None:
        path = cluster.log_dir(node, before) / METADATA_LOG / "quorum-state"
        state = json.loads(path.read_text())
        assert state["leaderEpoch"] >= epochs[-1], "The last voter has forgotten its epoch."
        if node in VOTERS:
            epochs.append(state["leaderEpoch"] + 1000)
            state.pop("kavkaChecksum0", None)
            path.write_text(json.dumps(state | {"leaderEpoch": epochs[-1], "leaderId": -1}))

    cluster.roll(raise_epoch, metadata_volume=volume)
    for node in NODES:
        folders = [cluster.log_dir(node, each) for each in range(cluster.resource.volumes)]
        copies = [path for folder in folders for path in folder.glob("*cluster_metadata*")]
        assert copies == [folders[volume] / METADATA_LOG], copies
        assert json.loads((copies[0] / "quorum-state").read_text())["leaderEpoch"] >= epochs[-1]


def from_kavka(kubernetes: ControlPlane) -> Iterator[str]:
    yield "kavka formats the volumes"
    cluster = OperatedCluster(kubernetes, "from-kavka", kubernetes.image)
    with _under_load(cluster, cluster.client(SCRAM)):
        yield "add a volume"
        cluster.roll(volumes=3)
        cluster.create_topic("later")
        later = Ledger("later", cluster.client(TLS))
        later.write()
        assert all(any(cluster.log_dir(node, 2).glob("later-*")) for node in BROKERS)
        yield "move the metadata to it"
        _move_metadata(cluster, 2)
        settings.assert_settled(cluster)
        yield "roll to Apache Kafka"
        cluster.roll(image=_apache(kubernetes))
        later.verify()
        yield "roll back"
        cluster.roll(image=kubernetes.image)


def _ask_agent(cluster: OperatedCluster, node: Node, context: ssl.SSLContext) -> tuple[int, bytes]:
    agent = http.client.HTTPSConnection(cluster.host(node), AGENT, timeout=10, context=context)
    with contextlib.closing(agent):
        agent.request("GET", "/v1/broker-state/")
        response = agent.getresponse()
        return response.status, response.read()


def _admits(cluster: OperatedCluster, node: Node, port: int, identity: Identity | None) -> bool:
    context = cluster.authorities.cluster.client_context(identity)
    try:
        if port == AGENT:
            _ask_agent(cluster, node, context)
        else:
            with wire.Connection(f"{cluster.host(node)}:{port}", tls=context) as connection:
                connection.ask("ApiVersions", 0)
    except ConnectionRefusedError, ssl.SSLCertVerificationError:
        raise
    except ssl.SSLError, ConnectionError:
        return False
    return True


def _assert_admitted(cluster: OperatedCluster, old: Authorities, is_old_trusted: bool) -> None:
    new = cluster.authorities
    for node in NODES:
        # This waits until the name leads to the new pod.
        cluster.ask(node, "ApiVersions", 0)
        for port in {AGENT, CONTROL, REPLICATION, TLS} & {AGENT, *node.ports}:
            pair = (old.user, new.user) if port == TLS else (old.operator, new.operator)
            admitted = [_admits(cluster, node, port, identity) for identity in pair]
            assert admitted == [is_old_trusted, True], (node.name, port, admitted)


def new_authorities(kubernetes: ControlPlane) -> Iterator[str]:
    yield "start kavka"
    cluster = OperatedCluster(kubernetes, "authorities", kubernetes.image)
    old, new = cluster.authorities, Authorities(kubernetes.directory / "new-authorities")
    cluster.trust(new, old)
    with _under_load(cluster, cluster.client(SCRAM)):
        yield "trust the new CAs too"
        cluster.roll()
        yield "show certificates of the new CA"
        cluster.certify(new)
        cluster.roll()
        _assert_admitted(cluster, old, is_old_trusted=True)
        yield "drop the old CAs"
        cluster.trust(new)
        cluster.roll()
        _assert_admitted(cluster, old, is_old_trusted=False)


def _states_after_kill(cluster: OperatedCluster, node: Node) -> list[Any]:
    """All answers of the next container's agent, until its broker runs."""
    container = cluster.container(node)["containerID"].removeprefix("containerd://")
    context, deadline = cluster.operator_context(), time.monotonic() + 180
    run("ctr", "--namespace=k8s.io", "tasks", "kill", "--signal=SIGKILL", container)
    states: list[Any] = []
    while not states or states[-1]["brokerState"] != RUNNING:
        assert time.monotonic() < deadline, states[-1:]
        with contextlib.suppress(OSError):
            status, body = _ask_agent(cluster, node, context)
            assert status == 200, (status, body)
            states.append(json.loads(body))
        time.sleep(0.01)
    return states


def killed_pod(kubernetes: ControlPlane) -> Iterator[str]:
    yield "start kavka, and ask the agents"
    cluster, victim = OperatedCluster(kubernetes, "killed", kubernetes.image), BROKERS[0]
    with _under_load(cluster, cluster.client(TLS)):
        for node in NODES:
            status, body = _ask_agent(cluster, node, cluster.operator_context())
            assert json.loads(body) == {"brokerState": RUNNING} if node in BROKERS else status == 404
            assert not _admits(cluster, node, AGENT, None)
            assert not _admits(cluster, node, AGENT, cluster.authorities.user)
        yield "write a large log"
        cluster.create_topic("large", (victim,))
        large = Ledger("large", cluster.client(TLS), record_bytes=500_000)
        for _ in range(20):
            large.write(20)
        yield "kill its pod, and watch the recovery"
        states = _states_after_kill(cluster, victim)
        numbers = [state["brokerState"] for state in states]
        assert numbers == sorted(numbers) and RECOVERY in numbers, numbers
        remaining = [state["recoveryState"] for state in states if state["brokerState"] == RECOVERY]
        for count in ("remainingLogsToRecover", "remainingSegmentsToRecover"):
            assert max(each[count] for each in remaining) > 0, remaining
        cluster.wait_until_ready(victim, restarts=1)
        cluster.wait_until_spare(BROKERS[1])
        large.verify()


def _metric(cluster: OperatedCluster, node: Node, name: str) -> float:
    with urllib.request.urlopen(f"http://{cluster.host(node)}:{shapes.EXPORTER}/metrics") as page:
        (value,) = re.findall(rf"^{name} (\S+)$", page.read().decode(), re.MULTILINE)
    return float(value)


def mounted_files(kubernetes: ControlPlane) -> Iterator[str]:
    yield "start kavka, and read the metrics by the operator's rules"
    cluster, node = OperatedCluster(kubernetes, "files", kubernetes.image), BROKERS[-1]
    with _under_load(cluster, cluster.client(TLS)):
        assert sum(_metric(cluster, each, "by_rule_activecontrollercount") for each in VOTERS) == 1
        wait_until("partitions are counted", lambda: _metric(cluster, node, "by_rule_partitioncount") >= 6)
        yield "change a log level without a restart"
        (log,) = cluster.log_files(node)
        assert "DEBUG" not in log.read_text()
        cluster.change(authorizer_level="DEBUG")
        wait_until("allowed operations are logged", lambda: re.search("DEBUG.*CN=app", log.read_text()))
        cluster.wait_until_ready(node)
        cluster.change(authorizer_level="INFO")
        yield "start a pod whose Secret is missing"
        cluster.stop(node)
        cluster.kubectl("delete", "secret", shapes.TRUST_BUNDLE)
        cluster.start(node)
        wait_until("the container ends", lambda: cluster.container(node).get("lastState"))
        assert cluster.container(node)["lastState"]["terminated"]["exitCode"] != 0
        text = cluster.log_files(node)[0].read_text()
        assert sum(shapes.TRUST_BUNDLE in line for line in text.splitlines()) == 1, text
        cluster.assert_no_secret_in(text)
        cluster.kubectl("delete", "pod", node.name, "--now")
        cluster.trust(cluster.authorities)
        cluster.start(node)
        cluster.wait_until_ready(node)


if __name__ == "__main__":
    # librdkafka spins while it waits for a handshake, and would starve the node that it waits for.
    os.nice(10)
    sys.exit(runner.main([from_apache, from_kavka, new_authorities, killed_pod, mounted_files]))
