"""Three nodes on which users log in, and only ACLs let them do anything."""

import json
import subprocess
import tempfile
import time
from collections.abc import Iterable

import servers
from cluster import TEST_PROPERTIES, Cluster, Node
from secured import AUTHORIZER, PLAIN_MODULE, jaas, password_of, plain
from web import serve_console

REGISTRY = "kavka.schema.registry.listener"


class Stage(Cluster):
    """Node 1 serves the console, and node 2 a read-only one. The nodes and the tests are super users."""

    def __init__(self, users: Iterable[str], more: Iterable[Node] = (), *, registry: bool = False) -> None:
        nodes = [Node(1), Node(2), Node(3), *more]
        properties = {
            **TEST_PROPERTIES,
            **AUTHORIZER,
            **{f"listener.name.users.{key}": value for key, value in plain("admin", *users).items()},
            "listener.name.users.sasl.enabled.mechanisms": "PLAIN",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
            "default.replication.factor": 3,
            "auto.create.topics.enable": False,
            "auto.leader.rebalance.enable": False,
        }
        for node in nodes:
            node.other_ports["USERS"] = servers.free_ports(1)[0]
        serve_console(nodes[0], broker_listener_name="USERS")
        serve_console(nodes[1], broker_listener_name="USERS", read_only=True)
        if registry:
            nodes[0].properties[REGISTRY] = f"127.0.0.1:{servers.free_ports(1)[0]}"
        super().__init__(nodes, properties=properties)

    def command(self, words: str | list[str], user: str | None = None) -> list[str]:
        """A tool's command line. The words of a text are parted by blanks."""
        command = [str(servers.kavka_binary()), *(words.split() if isinstance(words, str) else words)]
        if command[1] == "schemas":
            name = user or "admin"
            with tempfile.NamedTemporaryFile("w", dir=self.directory, delete=False) as file:
                file.write(f"basic.auth.user.info={name}:{password_of(name)}")
            return [*command, "--url", str(self[1].properties[REGISTRY]), "--command-config", file.name]
        if not user:
            return [*command, "--bootstrap-server", self[1].address]
        login = jaas(PLAIN_MODULE, username=user, password=password_of(user))
        properties = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", f"sasl.jaas.config={login}"]
        command += [f"--command-property={each}" for each in properties]
        return [*command, "--bootstrap-server", f"{self[1].host}:{self[1].other_ports['USERS']}"]

    def tool(self, words: str | list[str], user: str | None = None, given: str = "") -> str:
        """Returns the tool's stdout. Only a user's tool may fail."""
        command = self.command(words, user)
        done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=120, check=False)
        assert user or done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done.stdout

    def report_copies(self, mirror: str, backup: str, stopped_topic: str = "") -> None:
        """Writes the state that a mirror and a backup would have left."""
        now_ms = int(time.time() * 1000)
        report = {"at_ms": now_ms, "failures": {}}
        entries: dict[str, object] = {
            f"mirror/{mirror}": {"owner": 1, "source_cluster_id": "old-site", "is_reversed": False},
            f"report/{mirror}": report | {"lag": 1200, "checkpoint_ms": now_ms, "topics": {}, "left_out": {}},
            f"backup/{backup}": report
            | {
                "first_ms": now_ms,
                "complete_ms": now_ms,
                "checkpoint": 1,
                "topics": 3,
                "max_age_ms": 900_000,
            },
        }
        if stopped_topic:
            phase = {"stopped": {"reason": "The source has deleted it.", "is_source_gone": True}}
            entries[f"topic/{stopped_topic}"] = {
                "mirror": mirror,
                "max_message_bytes": "1",
                "reversals": 0,
                "phase": phase,
            }
        lines = [f"{key}\t{json.dumps({'version': 1, 'entry': it})}\n" for key, it in entries.items()]
        self.tool(
            "topics --create --topic _kavka_mirrors --replica-assignment 1 --config cleanup.policy=compact"
        )
        self.tool(
            "console-producer --topic _kavka_mirrors --reader-property parse.key=true", given="".join(lines)
        )
