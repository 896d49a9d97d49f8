"""Fetches and runs the programs that the tests need."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from typing import NoReturn

from servers import CACHE, ROOT

CHART = ROOT / "deploy" / "helm" / "kavka"


def missing(what: str) -> NoReturn:
    print(f"This test needs {what}.", file=sys.stderr)
    sys.exit(77)


def fetch(name: str, *packages: str) -> None:
    """Puts the programs of these packages of conda-forge on the PATH."""
    prefix = CACHE / f"conda-{name}"
    stamp = prefix / ".packages"
    if not stamp.exists() or stamp.read_text() != " ".join(packages):
        if not shutil.which("micromamba"):
            missing(f"micromamba, to install {', '.join(packages)} from conda-forge")
        shutil.rmtree(prefix, ignore_errors=True)
        run("micromamba", "create", "-y", "-p", prefix, "--override-channels", "-c", "conda-forge", *packages)
        stamp.write_text(" ".join(packages))
    os.environ["PATH"] = f"{prefix / 'bin'}:{os.environ['PATH']}"


def fetch_kubernetes() -> None:
    fetch("kubernetes", "kubernetes-server=1.34.3", "kubernetes-client=1.34.3", "etcd=3.4.16")


def attempt(*command: object, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(list(map(str, command)), input=stdin, capture_output=True, text=True, check=False)


def run(*command: object, stdin: str = "") -> str:
    done = attempt(*command, stdin=stdin)
    if done.returncode != 0:
        raise AssertionError(f"{' '.join(map(str, command))} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def wait_until(what: str, condition: Callable[[], object], seconds: float = 180) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise AssertionError(f"Waited {seconds} s in vain until {what}.")
        time.sleep(0.5)
