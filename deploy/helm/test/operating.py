"""The life of a cluster without security: upgrades, lost volumes, a reinstall, and more and fewer brokers."""

from collections.abc import Iterator

from control_plane import ControlPlane
from release import Release
from tools import attempt, wait_until

from load import PARTITIONS, Ledger

CONTROLLERS = ["kavka-0", "kavka-1", "kavka-2"]


def install(kubernetes: ControlPlane, namespace: str, **values: object) -> tuple[Release, Ledger]:
    release = Release(kubernetes, namespace)
    release.deploy(**values)
    release.kavka("topics", "--create", "--topic", "ledger", "--partitions", PARTITIONS)
    ledger = Ledger("ledger", {"bootstrap.servers": f"{release.bootstrap_host}:9092"})
    ledger.write()
    return release, ledger


def _wait_for_healing(release: Release, mode: str) -> None:
    describe = ("configs", "--describe", "--broker-defaults")
    wait_until(f"self-healing is {mode}", lambda: f" kavka.self.healing={mode} " in release.kavka(*describe))


def _uids(release: Release) -> set[str]:
    return {pod["metadata"]["uid"] for pod in release.pods().values()}


def _roll(release: Release, ledger: Ledger) -> None:
    before = _uids(release)
    with ledger.under_load():
        release.deploy(config={"log.retention.bytes": 10_000_000_000})
    assert not before & _uids(release)
    assert "log.retention.bytes=10000000000" in release.kavka("configs", "--describe", "--all", "--broker", 0)
    ledger.verify()


def _wipe(release: Release, ledger: Ledger, node: int, killed: list[str]) -> None:
    before = release.voters()
    release.wipe(CONTROLLERS[node], killed)
    after = release.voters()
    assert all(release.voters(pod) == after for pod in CONTROLLERS[1:]), "There is more than one quorum."
    assert after[node] != before[node] and after | {node: before[node]} == before, (before, after)
    ledger.write()
    ledger.verify()


def three_nodes(kubernetes: ControlPlane) -> Iterator[str]:
    yield "install three nodes"
    release, ledger = install(kubernetes, "three")
    assert sorted(release.voters()) == [0, 1, 2]
    _wait_for_healing(release, "on")
    yield "upgrade under load"
    _roll(release, ledger)
    for node, pod in enumerate(CONTROLLERS):
        yield f"wipe the volume of {pod}"
        _wipe(release, ledger, node, [pod])
    for node, pod in enumerate(CONTROLLERS):
        yield f"wipe the volume of {pod} while all pods restart"
        _wipe(release, ledger, node, CONTROLLERS)
    yield "reinstall on the old volumes"
    voters = release.voters()
    release.uninstall()
    release.deploy()
    assert release.voters() == voters
    ledger.verify()
    yield "refuse to remove voters, a bad setting, and another domain"
    release.expect_refusal("no node would start", config={"num.partitions": "many"})
    release.expect_refusal("no node would start", config={"kavka.protected.topic": "orders"})
    release.expect_refusal("cannot be asked", clusterDomain="other.test")
    release.expect_refusal("controller 2 would be removed, but is a voter", controllers={"replicas": 1})
    yield "uninstall"
    release.uninstall()


def broker_sets(kubernetes: ControlPlane) -> Iterator[str]:
    yield "install three nodes and a broker set"
    sets = {"a": {"firstId": 100, "replicas": 1, "rack": "a"}}
    release, ledger = install(kubernetes, "sets", brokerSets=sets)
    yield "switch self-healing off and add a set, without a restart, and balance"
    before = _uids(release)
    release.deploy(selfHealing="off")
    _wait_for_healing(release, "off")
    release.deploy(brokerSets=sets | {"b": {"firstId": 200, "replicas": 1, "rack": "b"}})
    assert before < _uids(release)
    release.kavka("balance", "--execute")
    yield "upgrade three StatefulSets at once under load"
    _roll(release, ledger)
    yield "refuse to remove a broker with replicas, also by a new name"
    renamed = {"c": sets["a"]}
    release.expect_refusal("kavka drain --broker 200", brokerSets=renamed)
    assert "kavka drain --broker 100" in release.kubectl("logs", "job/kavka-check")
    yield "drain it, and remove it"
    release.kavka("drain", "--broker", 200, "--execute")
    release.deploy(brokerSets=sets)
    release.kavka("cluster", "unregister", "--id", 200)
    ledger.verify()
    yield "refuse an upgrade and an eviction while a broker is down"
    release.kubectl("cordon", "node")
    release.kubectl("delete", "pod", "kavka-a-100")
    eviction = '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "kavka-0"}}'
    path = f"/api/v1/namespaces/{release.namespace}/pods/kavka-0/eviction"
    assert (
        "disruption budget" in attempt("kubectl", "create", "--raw", path, "-f", "-", stdin=eviction).stderr
    )
    release.kubectl("uncordon", "node")
    release.kubectl("scale", "statefulset/kavka-a", "--replicas=0")
    release.expect_refusal("could not restart now", upgradeCheck={"waitSeconds": 0})
    yield "uninstall"
    release.uninstall()
