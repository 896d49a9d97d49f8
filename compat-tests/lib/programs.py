"""Installs and builds client programs. The families share these installations."""

import os
import subprocess
from pathlib import Path

from servers import CACHE, ROOT

COMPAT = ROOT / "compat-tests"
PYTHON_PACKAGES = {
    "librdkafka": ["confluent-kafka==2.16.1"],
    "aiokafka": ["aiokafka==0.14.0", "cramjam"],
    "ocsf": ["ocsf-json-schema==1.2.0", "jsonschema==4.26.0"],
    "playwright": ["playwright==1.66.1"],
    "schema-registry": [
        "confluent-kafka[avro,json,protobuf]==2.16.1",
        *("fastavro==1.14.0", "grpcio-tools==1.86.1", "jsonschema==4.26.0", "protobuf==7.37.1"),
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
    return node_command("kafkajs", script)


def node_command(family: str, script: Path) -> list[object]:
    """The command that runs a script with the packages of a family's package.json."""
    directory = CACHE / family
    directory.mkdir(exist_ok=True)
    # Another family may be installing into the same folder.
    install = 'cp "$0" . && npm install --silent --no-audit --no-fund --no-package-lock'
    command = ["flock", ".", "sh", "-c", install, str(COMPAT / family / "package.json")]
    subprocess.run(command, cwd=directory, check=True)
    return ["env", f"NODE_PATH={directory / 'node_modules'}", "node", script]
