"""One broker of an Apache Kafka before 3.0, with its ZooKeeper. A second listener demands SCRAM."""

import contextlib
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

import servers
import wire
from cluster import TEST_PROPERTIES, wait_for
from mirror_tool import background

SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule required"


class OldKafka:
    def __init__(self, version: str, directory: Path) -> None:
        libs = servers.maven_libs(f"old-kafka-{version}", "operations/mirror/old-kafka", version)
        self._java = ["java", "-Xmx512m", *servers.QUICK_START, "-cp", f"{libs}/*"]
        self.bootstrap, self.scram_bootstrap, self._zookeeper = (
            f"127.0.0.1:{port}" for port in servers.free_ports(3)
        )
        self._directory, self.data = directory, directory / "data"
        self.data.mkdir(parents=True)

    def _start(
        self, main: str, name: str, config: dict[str, object]
    ) -> contextlib.AbstractContextManager[object]:
        file = self._directory / f"{name}.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in config.items()))
        return background([*self._java, main, file], file.with_suffix(".log"))

    @contextlib.contextmanager
    def running(self, settings: Mapping[str, object] | None = None) -> Iterator[None]:
        host, port = self._zookeeper.split(":")
        zookeeper = {
            "dataDir": self._directory / "zookeeper",
            "clientPortAddress": host,
            "clientPort": port,
            "admin.enableServer": "false",
        }
        broker = {
            **TEST_PROPERTIES,
            "broker.id": 1,
            "zookeeper.connect": self._zookeeper,
            "zookeeper.session.timeout.ms": 60_000,
            "listeners": f"PLAINTEXT://{self.bootstrap},SASL_PLAINTEXT://{self.scram_bootstrap}",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config": f"{SCRAM_MODULE};",
            "log.dirs": self.data,
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            **(settings or {}),
        }
        with (
            self._start("org.apache.zookeeper.server.ZooKeeperServerMain", "zookeeper", zookeeper),
            self._start("kafka.Kafka", "broker", broker),
        ):
            wait_for("the old broker to start", self._is_ready)
            yield

    def _is_ready(self) -> bool:
        with wire.Connection(self.bootstrap) as broker:
            return bool(broker.ask("Metadata", 4, topics=[])["controllerId"] == 1)

    def add_user(self, name: str, password: str) -> dict[str, str]:
        """Returns the settings with which a mirror logs in."""
        tool = [*self._java, "kafka.admin.ConfigCommand", "--zookeeper", self._zookeeper, "--alter"]
        user = ["--entity-type", "users", "--entity-name", name]
        secret = ["--add-config", f"SCRAM-SHA-512=[password={password}]"]
        subprocess.run([*tool, *user, *secret], check=True, capture_output=True)
        log = self._directory / "broker.log"
        wait_for("the broker to learn of the user", lambda: f"quota for user {name}" in log.read_text())
        return {
            "source.security.protocol": "SASL_PLAINTEXT",
            "source.sasl.mechanism": "SCRAM-SHA-512",
            "source.sasl.jaas.config": f'{SCRAM_MODULE} username="{name}" password="{password}";',
        }
