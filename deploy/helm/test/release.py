"""A release of the chart in a namespace of its own, and what an operator does with it."""

import contextlib
import json
import subprocess
from collections.abc import Iterator
from typing import Any

from control_plane import ControlPlane
from namespace import Namespace, is_pod_ready
from tools import CHART, attempt, run, wait_until


class Release(Namespace):
    def __init__(self, kubernetes: ControlPlane, namespace: str) -> None:
        super().__init__(kubernetes, namespace, "restricted")
        self.values: dict[str, Any] = {"image": kubernetes.image, "restarts": {"settleSeconds": 1}}
        self.bootstrap_host = f"kavka.{namespace}.svc.cluster.local"
        self.domain = f"kavka-nodes.{namespace}.svc.cluster.local"

    def kavka(self, *arguments: object, pod: str = "kavka-0") -> str:
        return self.kubectl("exec", pod, "--", "kavka", *arguments)

    def _helm(self, changes: dict[str, Any]) -> subprocess.CompletedProcess[str]:
        command = ["helm", "-n", self.namespace, "upgrade", "--install", "kavka", CHART, "-f", "-"]
        return attempt(*command, "--timeout=3m", stdin=json.dumps(self.values | changes))

    def deploy(self, **changes: Any) -> None:
        """Installs or upgrades the release, and waits until all pods are new and ready."""
        done = self._helm(changes)
        assert done.returncode == 0, done.stderr
        self.values |= changes
        self.wait_until_ready()

    def expect_refusal(self, reason: str, **changes: Any) -> None:
        before = self._generations()
        assert self._helm(changes).returncode != 0, f"The upgrade to {changes} was not refused."
        log = self.kubectl("logs", "job/kavka-check")
        assert reason in log, log
        assert self._generations() == before, "The refused upgrade has changed a StatefulSet."

    def uninstall(self) -> None:
        run("helm", "-n", self.namespace, "uninstall", "kavka")
        wait_until("the pods are gone", lambda: not self.pods(), seconds=90)

    def pods(self) -> dict[str, Any]:
        path = f"/api/v1/namespaces/{self.namespace}/pods?labelSelector=app.kubernetes.io/component=node"
        return {pod["metadata"]["name"]: pod for pod in self.kubernetes.get(path)["items"]}

    def _sets(self) -> Any:
        return self.kubernetes.get(f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets")["items"]

    def _generations(self) -> dict[str, int]:
        return {each["metadata"]["name"]: each["metadata"]["generation"] for each in self._sets()}

    def wait_until_ready(self) -> None:
        def is_ready() -> bool:
            sets, pods = self._sets(), self.pods().values()
            return (
                all(
                    each["status"].get("observedGeneration") == each["metadata"]["generation"]
                    for each in sets
                )
                and all(each["status"].get("updatedReplicas", 0) == each["spec"]["replicas"] for each in sets)
                and len(pods) == sum(each["spec"]["replicas"] for each in sets)
                and all(map(is_pod_ready, pods))
            )

        wait_until("all pods are ready", is_ready, seconds=300)
        for name, pod in self.pods().items():
            assert pod["status"]["containerStatuses"][0]["restartCount"] == 0, f"{name} has crashed."
        # Clients begin at the Service, whose name and rules follow a moment later.
        wait_until("the Service answers", lambda: attempt(*self._knock()).returncode == 0)

    def _knock(self) -> list[str]:
        return ["timeout", "2", "bash", "-c", f": </dev/tcp/{self.bootstrap_host}/9092"]

    def wipe(self, pod: str, killed: list[str]) -> None:
        """Takes the volume of `pod` away, and kills these pods at once."""
        claim = f"data-{pod}"
        volume = self.kubectl("get", "pvc", claim, "-o=jsonpath={.spec.volumeName}")
        self.kubectl("delete", "pvc", claim, "--wait=false")
        self.kubectl("delete", "pod", "--now", *killed)
        self.wait_until_ready()
        assert self.kubectl("get", "pvc", claim, "-o=jsonpath={.spec.volumeName}") != volume

    def is_live(self, pod: str) -> bool:
        probe = self.pods()[pod]["spec"]["containers"][0]["livenessProbe"]["exec"]["command"]
        in_pod = ["kubectl", "-n", self.namespace, "exec", pod, "--"]
        return attempt("timeout", 5, *in_pod, *probe).returncode == 0

    def zombies(self, pod: str) -> int:
        return self.kubectl("exec", pod, "--", "ps", "-o", "stat").count("Z")

    def signal_node(self, pod: str, signal: str) -> None:
        node = self.kubectl("exec", pod, "--", "pgrep", "--oldest", "--exact", "kavka").strip()
        self.kubectl("exec", pod, "--", "kill", f"-{signal}", node)

    @contextlib.contextmanager
    def frozen(self, pod: str) -> Iterator[None]:
        self.signal_node(pod, "STOP")
        yield
        self.signal_node(pod, "CONT")

    def voters(self, pod: str = "kavka-0") -> dict[int, str]:
        """The directory id of each voter, as this pod's own controller knows them."""
        address = f"{pod}.{self.domain}:9093"
        profile = "grep -v ^bootstrap /run/kavka/default.properties >/run/kavka/login.properties"
        flags = f"--bootstrap-controller {address} --command-config /run/kavka/login.properties"
        script = f"{profile} && kavka metadata-quorum {flags} describe --replication"
        rows = [line.split() for line in self.kubectl("exec", pod, "--", "bash", "-c", script).splitlines()]
        return {int(row[0]): row[1] for row in rows if row[-1] in ("Leader", "Follower")}
