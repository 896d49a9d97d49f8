"""A namespace of the test's Kubernetes, with its pods and Secrets."""

import base64
import subprocess
from typing import Any

from control_plane import ControlPlane
from tools import attempt, run

# What OpenShift's restricted-v2 gives to a pod: a user that the image does not know, in group 0.
OPENSHIFT_IDS = {"runAsUser": 1000680000, "runAsGroup": 0, "fsGroup": 1000680000}


class Namespace:
    def __init__(self, kubernetes: ControlPlane, namespace: str, pod_security: str) -> None:
        self.kubernetes, self.namespace = kubernetes, namespace
        metadata = {"name": namespace, "labels": {"pod-security.kubernetes.io/enforce": pod_security}}
        kubernetes.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})

    def kubectl(self, *arguments: object) -> str:
        return run("kubectl", "-n", self.namespace, *arguments)

    def attempt_in(self, pod: str, *command: object) -> subprocess.CompletedProcess[str]:
        return attempt("kubectl", "-n", self.namespace, "exec", pod, "--", *command)

    def put_secret(self, name: str, content: dict[str, str]) -> None:
        data = {key: base64.b64encode(text.encode()).decode() for key, text in content.items()}
        metadata = {"name": name, "namespace": self.namespace}
        self.kubernetes.apply({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data})


def is_pod_ready(pod: Any) -> bool:
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", [])}
    return "deletionTimestamp" not in pod["metadata"] and conditions.get("Ready") == "True"
