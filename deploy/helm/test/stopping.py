"""Pods that are told to stop: when they wait, when they need not, and how an operator ends the wait."""

from collections.abc import Iterator
from typing import Any

from control_plane import ControlPlane
from name_server import OUTSIDE
from namespace import OPENSHIFT_IDS
from operating import install
from release import Release
from tools import wait_until

WAITING = "/run/kavka/waiting"
ADDRESSES = "/run/kavka/addresses"
# It is longer than any step may take, so a pod that stops has not merely waited it out.
SETTLE_SECONDS = 3600


class _Pod:
    """One pod, and not the next one with its name."""

    def __init__(self, release: Release, name: str) -> None:
        self.release, self.name = release, name
        self._uid = self._current()["metadata"]["uid"]

    def _current(self) -> Any:
        return self.release.pods().get(self.name)

    def succeeds(self, *command: object) -> bool:
        return self.release.attempt_in(self.name, *command).returncode == 0

    def delete(self) -> None:
        self.release.kubectl("delete", "pod", self.name, "--wait=false")

    def is_gone(self) -> bool:
        pod = self._current()
        return not pod or pod["metadata"]["uid"] != self._uid

    def wait_until_gone(self) -> None:
        wait_until(f"{self.name} is gone", self.is_gone, seconds=120)

    def expect_wait(self, reason: str) -> None:
        def has_told() -> bool:
            assert not self.is_gone(), f"{self.name} has not waited."
            return reason in self.release.kubectl("logs", self.name).partition("Waiting to stop.")[2]

        wait_until(f"{self.name} waits", has_told)

    def has_restarted(self) -> bool:
        status = self._current()["status"]["containerStatuses"][0]
        return bool(status["restartCount"] == 1 and status["ready"])

    def let_addresses_age(self) -> None:
        addresses = {pod["status"]["podIP"] for pod in self.release.pods().values()}
        wait_until(
            f"{self.name} has seen all addresses",
            lambda: set(self.release.attempt_in(self.name, "cat", ADDRESSES).stdout.split()) == addresses,
        )
        assert self.succeeds("touch", "-d", "2020-01-01 00:00", ADDRESSES)


def waiting_pods(kubernetes: ControlPlane) -> Iterator[str]:
    yield "install three nodes with OpenShift's ids, and node ports past the default range"
    external = {
        "enabled": True,
        "type": "NodePort",
        "host": f"kafka.{OUTSIDE}",
        "firstNodePort": 32767,
        "allowUnauthenticated": True,
    }
    release, ledger = install(
        kubernetes,
        "waiting",
        podSecurityContext=OPENSHIFT_IDS,
        restarts={"settleSeconds": SETTLE_SECONDS},
        external=external,
    )
    first, second, third = (_Pod(release, f"kavka-{node}") for node in range(3))

    yield "a pod stops at once if no other has restarted lately"
    for pod in (second, third):
        pod.let_addresses_age()
    third.delete()
    third.wait_until_gone()
    release.wait_until_ready()

    yield "the next one waits, until its file is removed"
    second.delete()
    second.expect_wait("restarted lately")
    assert second.succeeds("rm", WAITING)
    second.wait_until_gone()
    release.wait_until_ready()

    yield "a new container has no wait to end"
    second = _Pod(release, "kavka-1")
    assert second.succeeds("touch", WAITING)
    second.succeeds("kill", "-ABRT", 1)
    wait_until("the container has restarted", second.has_restarted)
    assert not second.succeeds("rm", WAITING)

    yield "a pod that the others need serves on, until its file is removed"
    release.kubectl("cordon", "node")
    release.kubectl("delete", "pod", "--now", "kavka-2")
    second.delete()
    second.expect_wait("Node 1 cannot stop now")
    ledger.write()
    assert second.succeeds("rm", WAITING)
    second.wait_until_gone()

    yield "kill a node that hangs while its pod waits"
    first.delete()
    wait_until("kavka-0 waits", lambda: first.succeeds("test", "-e", WAITING))
    release.signal_node("kavka-0", "STOP")
    first.succeeds("kill", "-ABRT", 1)
    first.wait_until_gone()

    yield "all records are there when the pods are back"
    release.kubectl("uncordon", "node")
    release.wait_until_ready()
    ledger.verify()
    yield "uninstall"
    release.uninstall()
