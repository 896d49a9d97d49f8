"""Installs and builds client programs and released versions of kavka. The families share them."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from servers import CACHE, ROOT

COMPAT = ROOT / "compat-tests"
PYTHON_PACKAGES = {
    "librdkafka": ["confluent-kafka==2.16.2"],
    # aiokafka needs typing-extensions on Debian's Python 3.11, which borrows these packages for Kerberos.
    "aiokafka": ["aiokafka==0.15.0", "cramjam", "typing-extensions"],
    "ocsf": ["ocsf-json-schema==1.2.0", "jsonschema==4.26.0"],
    "playwright": ["playwright==1.66.1"],
    "pytest": ["pytest==9.2.0", "confluent-kafka==2.16.2"],
    "schema-registry": [
        "confluent-kafka[avro,json,protobuf]==2.16.2",
        *("fastavro==1.16.0", "grpcio-tools==1.86.1", "jsonschema==4.26.0", "protobuf==7.37.1"),
    ],
}


def python_with(client: str) -> Path:
    """The interpreter of the client's virtual environment."""
    command = [str(COMPAT / "lib" / "venv"), client, *PYTHON_PACKAGES[client]]
    return Path(
        subprocess.check_output(command, text=True, env=os.environ | {"COMPAT_CACHE": str(CACHE)}).strip()
    )


def build_go(module: Path, name: str) -> Path:
    program = CACHE / name
    environment = os.environ | {"GOFLAGS": "-mod=mod", "GOTOOLCHAIN": "local"}
    subprocess.run(["go", "build", "-o", program, "."], cwd=module, check=True, env=environment)
    return program


def kafkajs_command(script: Path) -> list[object]:
    return node_command(COMPAT / "clients" / "kafkajs", script)


def node_command(family: Path, script: Path) -> list[object]:
    """The command that runs a script with the packages of a family's package.json."""
    directory = CACHE / family.name
    directory.mkdir(exist_ok=True)
    # Another family may be installing into the same folder.
    install = 'cp "$0" . && npm install --silent --no-audit --no-fund --no-package-lock'
    command = ["flock", ".", "sh", "-c", install, str(family / "package.json")]
    subprocess.run(command, cwd=directory, check=True)
    return ["env", f"NODE_PATH={directory / 'node_modules'}", "node", script]


def released_binary(commit: str) -> Path:
    """The program that KAVKA_RELEASED_BIN_<commit> names, or else a build of the commit."""
    if given := os.environ.get(f"KAVKA_RELEASED_BIN_{commit}"):
        return Path(given).resolve(strict=True)
    binary = CACHE / f"kavka-{commit}"
    if not binary.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        # The cache may lie inside this workspace, where Cargo would not build another.
        with tempfile.TemporaryDirectory() as source:
            archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
            subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)
            build = "cargo build --release --locked --quiet --bin kavka --target-dir target"
            subprocess.run(build.split(), cwd=source, check=True)
            shutil.copy(f"{source}/target/release/kavka", binary.with_suffix(".partial"))
        binary.with_suffix(".partial").rename(binary)
    return binary
