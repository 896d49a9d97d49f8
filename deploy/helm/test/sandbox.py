"""Keeps a Kubernetes apart from the machine, in namespaces and control groups that end with the test.

`run` is the outer half, and `furnish` the inner one. When the first process of a PID namespace ends, the
kernel ends all others, and with them go the mounts, the links and the rules of the firewall.
"""

import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import tools

NODE_ADDRESS = "10.200.0.1"
CNI_PLUGINS = Path("/usr/lib/cni")
CGROUPS = Path("/sys/fs/cgroup")
# A kubelet sets these, and no namespace covers them.
MACHINE_SETTINGS = (
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
)


def require_support() -> None:
    for program in ("docker", "containerd", "ctr", "runc", "iptables", "ip", "unshare", "openssl"):
        if not shutil.which(program):
            tools.missing(program)
    if not (CNI_PLUGINS / "bridge").exists():
        tools.missing(f"containernetworking-plugins in {CNI_PLUGINS}")
    if os.geteuid() != 0:
        tools.missing("root")
    if "memory" not in _own_cgroups():
        tools.missing("cgroup v1")


def _own_cgroups() -> dict[str, str]:
    """The path of this process in each hierarchy of cgroup v1, by the hierarchy's controllers."""
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {controllers: path for _, controllers, path in lines if controllers}


def _mount_point(controllers: str) -> Path:
    return CGROUPS / controllers.removeprefix("name=")


def run(command: Sequence[object]) -> int:
    """The new control groups lie below those of this process, so its limits hold for the pods too."""
    parents = [_mount_point(controllers) / path[1:] for controllers, path in _own_cgroups().items()]
    groups = [parent / f"kavka-helm-{os.getpid()}" for parent in parents]

    def enter_groups() -> None:
        for group in groups:
            (group / "cgroup.procs").write_text("0")

    try:
        for group in groups:
            group.mkdir()
            for name in ("cpuset.cpus", "cpuset.mems"):
                if (group / name).exists():
                    (group / name).write_text((group.parent / name).read_text())
        namespaces = ["--net", "--mount", "--uts", "--ipc", "--cgroup", "--pid", "--mount-proc"]
        unshare = ["unshare", *namespaces, "--kill-child", *map(str, command)]
        return subprocess.run(unshare, preexec_fn=enter_groups, check=False).returncode
    finally:
        tools.wait_until("the control groups are gone", lambda: all([_remove(group) for group in groups]))


def _remove(group: Path) -> bool:
    try:
        for path, _, _ in os.walk(group, topdown=False):
            os.rmdir(path)
    except OSError:
        return False
    return True


def furnish(directory: Path) -> None:
    if os.getpid() != 1:
        raise SystemExit("This would change the machine. Start it with `run --long`.")
    # The kubelet and containerd have fixed paths below these.
    for path in ("/run", "/var/lib", "/var/log", CGROUPS):
        tools.run("mount", "-t", "tmpfs", "tmpfs", path)
    for controllers in _own_cgroups():
        _mount_point(controllers).mkdir()
        options = f"none,{controllers}" if controllers.startswith("name=") else controllers
        tools.run("mount", "-t", "cgroup", "-o", options, "cgroup", _mount_point(controllers))
    for setting in MACHINE_SETTINGS:
        path = Path("/proc/sys") / setting
        if path.exists():
            _cover(path, path.read_text(), directory)
    # Strimzi's nodes advertise their names without the cluster's domain.
    _cover(Path("/etc/resolv.conf"), f"nameserver {NODE_ADDRESS}\nsearch cluster.local\n", directory)
    tools.run("mount", "--make-rshared", "/")
    tools.run("ip", "link", "set", "lo", "up")
    tools.run("ip", "link", "add", "node", "type", "bridge")
    tools.run("ip", "address", "add", f"{NODE_ADDRESS}/24", "dev", "node")
    tools.run("ip", "link", "set", "node", "up")
    # Packets for a Service need a route before the firewall redirects them.
    tools.run("ip", "route", "add", "default", "dev", "node")


def _cover(path: Path, text: str, directory: Path) -> None:
    copy = directory / path.name
    copy.write_text(text)
    if not path.exists():
        path.resolve().parent.mkdir(parents=True, exist_ok=True)
        path.resolve().touch()
    tools.run("mount", "--bind", copy, path)
