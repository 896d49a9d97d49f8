"""Namespaces whose network has only loopback, so that a node can reach nothing but the mocks of a test."""

import os
import re
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import servers

UNSHARE = [*servers.UNSHARE, "--net", "--mount"]
INSIDE = "TIERED_IS_ISOLATED"
# The clouds' well-known addresses. Within the namespace they are given to loopback, where mocks serve them.
INSTANCE_ADDRESS, CONTAINER_ADDRESS = "169.254.169.254", "169.254.170.2"
NAMES = "localhost store.test tiered.store.test storage tiered.storage"
HOSTS = f"127.0.0.1 {NAMES}\n{INSTANCE_ADDRESS} metadata.google.internal\n"


def is_possible() -> bool:
    probe = " ".join([*UNSHARE, "ip link set lo up"])
    return subprocess.run(probe, shell=True, capture_output=True, check=False).returncode == 0


def run(script: str, variables: dict[str, str]) -> int:
    """Runs a script in new namespaces, without the user's credentials, proxies and options."""
    foreign = re.compile(r"AWS_|AZUR|GOOGLE_|GCE_|IDENTITY_|SSL_|_?(JDK_)?JAVA_|.*_PROXY$", re.IGNORECASE)
    kept = {name: text for name, text in os.environ.items() if not foreign.match(name)}
    # A build needs the network.
    own = {INSIDE: "1", "KAVKA_BIN": str(servers.kavka_binary()), **variables}
    return subprocess.run([*UNSHARE, sys.executable, script], env=kept | own, check=False).returncode


def is_inside() -> bool:
    return INSIDE in os.environ


def prepare(home: Path) -> None:
    routes = subprocess.run(["ip", "route", "show", "table", "all"], capture_output=True, check=True).stdout
    assert not routes, "the tests must have a new network of their own"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for address in (INSTANCE_ADDRESS, CONTAINER_ADDRESS):
        subprocess.run(["ip", "address", "add", f"{address}/32", "dev", "lo"], check=True)
    (home / "hosts").write_text(f"{HOSTS}127.0.0.1 {socket.gethostname()}\n")
    subprocess.run(["mount", "--bind", home / "hosts", "/etc/hosts"], check=True)
    os.environ["HOME"] = str(home)


def folder() -> Path:
    """A new folder, which is deleted after the tests."""
    return Path(tempfile.mkdtemp(dir=Path.home()))
