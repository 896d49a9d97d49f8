"""Starts a Kubernetes of one node inside the sandbox, and talks to its API server."""

import json
import os
import secrets
import ssl
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

import images
from sandbox import CNI_PLUGINS, NODE_ADDRESS
from tools import attempt, run, wait_until

from certificates import Authority

SERVER = f"https://{NODE_ADDRESS}:6443"
POD_NETWORK = "10.201.0.0/16"
# Pods reach the API server at the first address of the Services' network.
SERVICE_NETWORK, SERVER_FOR_PODS = "10.202.0.0/24", "10.202.0.1"
RUNTIME = "/run/containerd/containerd.sock"
VOLUMES = 50
# Without CAP_SYS_RESOURCE, no process may lower its OOM score.
CONTAINERD = """\
version = 2
root = "{directory}/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "{plugins}"
conf_dir = "{directory}/cni"
"""


class ControlPlane:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.image, self._pause = images.names(directory)
        self._token = secrets.token_hex()
        self._authority = Authority(directory / "kubernetes-ca")
        self._context = ssl.create_default_context(cafile=self._authority.certificate)
        self._kubeconfig = self._write_kubeconfig()
        # The clients keep their caches below HOME.
        os.environ.update(KUBECONFIG=str(self._kubeconfig), HOME=str(directory), no_proxy="*", NO_PROXY="*")

    def start(self) -> None:
        self._start_api_server()
        self._start_runtime()
        wait_until(
            "the API server is ready", lambda: attempt("kubectl", "get", "--raw=/readyz").stdout == "ok"
        )
        flags = [f"--kubeconfig={self._kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        volume_plugins = f"--flex-volume-plugin-dir={self.directory}/plugins"
        root = f"--root-ca-file={self._authority.certificate}"
        self._spawn("kube-controller-manager", *flags, volume_plugins, root, "--pvclaimbinder-sync-period=2s")
        self._spawn("kube-scheduler", *flags)
        self._start_node()
        self._make_volumes()
        run("kubectl", "wait", "--for=create", "node/node", "--timeout=120s")
        run("kubectl", "wait", "--for=condition=Ready", "node/node", "--timeout=120s")

    def get(self, path: str) -> Any:
        request = urllib.request.Request(SERVER + path, headers={"Authorization": f"Bearer {self._token}"})
        with urllib.request.urlopen(request, context=self._context, timeout=60) as response:
            return json.load(response)

    def apply(self, *objects: dict[str, Any]) -> None:
        document = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        run("kubectl", "apply", "--server-side", "-f", "-", stdin=document)

    def _spawn(self, program: str, *arguments: object) -> None:
        with open(self.directory / f"{program}.log", "w") as log:
            subprocess.Popen([program, *map(str, arguments)], stdout=log, stderr=log)

    def _write(self, name: str, content: object) -> Path:
        path = self.directory / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(content if isinstance(content, str) else json.dumps(content))
        path.chmod(0o600)
        return path

    def _write_kubeconfig(self) -> Path:
        cluster = {"server": SERVER, "certificate-authority": str(self._authority.certificate)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        return self._write("kubeconfig", config)

    def _start_api_server(self) -> None:
        self._spawn("etcd", "--data-dir=/run/etcd")
        identity = self._authority.issue("kube-apiserver", f"IP:{NODE_ADDRESS},IP:{SERVER_FOR_PODS}")
        self._spawn(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={NODE_ADDRESS}",
            f"--tls-cert-file={identity.certificate}",
            f"--tls-private-key-file={identity.key}",
            f"--token-auth-file={self._write('tokens', f'{self._token},test,test,system:masters')}",
            f"--service-account-key-file={identity.certificate}",
            f"--service-account-signing-key-file={identity.key}",
            f"--service-account-issuer={SERVER}",
            "--authorization-mode=RBAC",
            f"--service-cluster-ip-range={SERVICE_NETWORK}",
            "--service-node-port-range=30000-32800",
            "--kubelet-preferred-address-types=InternalIP",
            "--enable-priority-and-fairness=false",
        )

    def _start_runtime(self) -> None:
        addresses = {"type": "host-local", "subnet": POD_NETWORK}
        bridge = {"type": "bridge", "isDefaultGateway": True, "hairpinMode": True, "ipam": addresses}
        self._write("cni/pods.conflist", {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]})
        config = CONTAINERD.format(directory=self.directory, pause=self._pause, plugins=CNI_PLUGINS)
        self._spawn("containerd", "--config", self._write("containerd.toml", config))
        wait_until("containerd listens", Path(RUNTIME).exists)
        run("ctr", "--namespace=k8s.io", "images", "import", self.directory / images.ARCHIVE)

    def _start_node(self) -> None:
        config = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "containerRuntimeEndpoint": f"unix://{RUNTIME}",
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
            "clusterDNS": [NODE_ADDRESS],
            "clusterDomain": "cluster.local",
            "cgroupsPerQOS": False,
            "enforceNodeAllocatable": [],
            "failSwapOn": False,
            "oomScoreAdj": 0,
            "evictionHard": {"memory.available": "1Mi"},
            "imageGCHighThresholdPercent": 100,
            "volumePluginDir": f"{self.directory}/plugins",
            # A changed Secret reaches a pod within this time.
            "syncFrequency": "5s",
        }
        node = [f"--kubeconfig={self._kubeconfig}", "--hostname-override=node"]
        paths = [f"--config={self._write('kubelet.json', config)}", f"--root-dir={self.directory}/kubelet"]
        self._spawn("kubelet", *node, *paths, f"--node-ip={NODE_ADDRESS}")
        # The zeros leave the machine's tracking of connections as it is.
        tracking = ["max-per-core", "tcp-timeout-established", "tcp-timeout-close-wait"]
        zeros = [f"--conntrack-{name}=0" for name in tracking]
        self._spawn("kube-proxy", *node, *zeros, "--oom-score-adj=0", f"--cluster-cidr={POD_NETWORK}")

    def _make_volumes(self) -> None:
        """Each is used once. They belong to root, so a pod can write only by its fsGroup."""
        on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["node"]}
        volumes = []
        for number in range(VOLUMES):
            path = self.directory / "volumes" / str(number)
            (path / "lost+found").mkdir(parents=True)
            spec = {
                "capacity": {"storage": "10Gi"},
                "accessModes": ["ReadWriteOnce"],
                "local": {"path": str(path)},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
            }
            metadata = {"name": f"volume-{number}"}
            volumes.append(
                {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}
            )
        self.apply(*volumes)
