"""Starts Kubernetes in the sandbox, runs scenarios on it, and prints the evidence if one fails.

A scenario yields the title of each step before it takes it.
"""

import sys
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import sandbox
from control_plane import ControlPlane
from name_server import NameServer
from tools import attempt

Scenario = Callable[[ControlPlane], Iterator[str]]


def _steps(directory: Path, scenarios: Sequence[Scenario], names: list[str]) -> Iterator[str]:
    by_name = {scenario.__name__: scenario for scenario in scenarios}
    chosen = [by_name[name] for name in names or by_name]
    yield "start Kubernetes"
    sandbox.furnish(directory)
    kubernetes = ControlPlane(directory)
    kubernetes.start()
    NameServer(kubernetes).start()
    for scenario in chosen:
        yield from (f"{scenario.__name__}: {title}" for title in scenario(kubernetes))


def print_evidence(directory: Path) -> None:
    for log in [*directory.glob("*.log"), *sorted(Path("/var/log/pods").glob("*/*/*.log"))]:
        lines = log.read_text(errors="replace").splitlines()[-5 if log.parent == directory else -30 :]
        print(f"\n{log}", *(line[:300] for line in lines), sep="\n")
    if (directory / "kubeconfig").exists():
        kubectl = ["kubectl", f"--kubeconfig={directory / 'kubeconfig'}", "get", "--all-namespaces"]
        events = attempt(*kubectl, "events", "--field-selector=type=Warning", "--sort-by=lastTimestamp")
        print(*events.stdout.splitlines()[-15:], attempt(*kubectl, "pods,pvc", "-o=wide").stdout, sep="\n")


def main(scenarios: Sequence[Scenario]) -> int:
    """The arguments of the process are its directory and the names of the chosen scenarios."""
    directory, began = Path(sys.argv[1]), time.monotonic()
    try:
        for title in _steps(directory, scenarios, sys.argv[2:]):
            print(f"{time.monotonic() - began:4.0f} s  {title}", flush=True)
    except Exception:
        print_evidence(directory)
        traceback.print_exc(file=sys.stdout)
        return 1
    print(f"{time.monotonic() - began:4.0f} s  All scenarios have passed.")
    return 0
