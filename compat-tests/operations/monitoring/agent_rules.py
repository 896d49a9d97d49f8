"""Compares what the files in rules/ make of a node's metrics with the real agent's answers in expected/.

COMPAT_RECORD=1 with --against apache records those answers again.
"""

import functools
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from pages import agent_option, ask, produce_and_fetch

import jvm
import servers
from cluster import KAVKA, Cluster, Kind, Node, wait_for
from results import check, expect

HERE = Path(__file__).resolve().parent
VERSIONS = ("0.20.0", "1.0.1")
RULE_FILES = sorted((HERE / "rules").glob("*.yml"))


def jar(kind: Kind, version: str) -> Path:
    """kavka needs only the name."""
    path = Path(servers.CACHE) / f"jmx_prometheus_javaagent-{version}.jar"
    if kind != KAVKA and not path.exists():
        goal = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy"
        artifact = f"-Dartifact=io.prometheus.jmx:jmx_prometheus_javaagent:{version}"
        command = ["mvn", "-q", "-B", goal, artifact, f"-DoutputDirectory={path.parent}"]
        subprocess.run(command, check=True, stdout=sys.stderr)
    return path


def series_of(page: str, version: str) -> list[str]:
    """The names, labels and types. Only a name that begins with fixed_ has the same value in each run."""
    types = dict(re.findall(r"^# TYPE (\S+) (\S+)$", page, re.MULTILINE))
    found = []
    for name, labels, value in re.findall(r"^([^#{ \n]+)(?:\{(.*)\})? (\S+)$", page, re.MULTILINE):
        if not name.startswith(("jvm_", "jmx_", "process_")):
            pairs = ",".join(sorted(re.findall(r'\w+="(?:[^"\\]|\\.)*"', labels)))
            # An old agent gives a counter's type to another name than that of its samples.
            kind = "" if version.startswith("0.") else f" {types[name]}"
            found.append(
                f"{name}{{{pairs}}}{kind}" + (f" {float(value)}" if name.startswith("fixed_") else "")
            )
    return sorted(found)


def compare(kind: Kind, version: str, port: int, rules: Path, in_force: Path) -> None:
    """The agent notices that its file has changed."""
    changed = in_force.stat().st_mtime + 10
    shutil.copy(rules, in_force)
    os.utime(in_force, (changed, changed))
    found = series_of(ask(port).body.decode(), version)
    expected = HERE / "expected" / f"{rules.stem}-{version}.txt"
    if kind != KAVKA and os.environ.get("COMPAT_RECORD"):
        expected.write_text("".join(f"{line}\n" for line in found))
    wanted = expected.read_text().splitlines()
    expect(sorted(set(wanted) - set(found)), [], "the missing series")
    expect(found, wanted, "the series")


def paths(version: str, port: int) -> None:
    expect(b"process_open_fds" in ask(port, "/").body, version.startswith("0."), "whether / has the page")
    expect(ask(port, "/-/healthy").body.lower().strip(), b"exporter is healthy.")
    lines = ask(port, "/metrics?name[]=process_open_fds").body.decode().splitlines()
    expect([line.split()[0] for line in lines if not line.startswith("#")], ["process_open_fds"])


def run_version(kind: Kind, version: str, directory: Path) -> None:
    port, in_force = servers.free_ports(1)[0], directory / "rules.yml"
    in_force.write_text("rules: []\n")
    option = agent_option(f"127.0.0.1:{port}", in_force, jar(kind, version))
    node = Node(1, kind, environment={"EXTRA_ARGS": option})
    if kind != KAVKA:
        node.jvm_flags = [*jvm.quick_flags(), option]
    client = f"agent {version}" + ("" if kind == KAVKA else ", real")
    with Cluster([node]) as cluster:
        cluster.create_topic("orders", partitions=2)
        for partition in (0, 1):
            produce_and_fetch(node, "orders", partition)
        wait_for("the agent's port", lambda: ask(port).status == 200)
        for rules in RULE_FILES:
            check(client, rules.name, functools.partial(compare, kind, version, port, rules, in_force))
        check(client, "paths", lambda: paths(version, port))


def run(kind: Kind) -> None:
    for version in VERSIONS:
        with tempfile.TemporaryDirectory() as directory:
            run_version(kind, version, Path(directory))
