"""The agent's host, login and TLS are obeyed, or its port stays closed. One node stands in for all agents."""

import base64
import gzip
import hashlib
import json
import shutil
import socket
import ssl
import tempfile
from collections.abc import Callable
from pathlib import Path

from pages import agent_option, ask

import servers
from certificates import STORE_PASSWORD, Authority
from cluster import Cluster, Node
from results import check, expect

PASSWORD = "open:sesame"
# These files keep their ports closed, and the log has these words about them.
CLOSED = {
    "missing": "cannot be read",
    "broken": "not valid YAML",
    "repeated-guard": "httpServer or one of its keys is repeated",
    "plugin": "httpServer.authentication.plugin is not known",
    "wrong-alias": "no key with the alias",
    "no-trust-store": "httpServer.ssl.trustStore.filename and -Djavax.net.ssl.trustStore are missing",
}


def basic(user: str, password: str) -> dict[str, str]:
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


def expect_failure(what: str, attempt: Callable[[], object]) -> None:
    try:
        attempt()
    except OSError:
        return
    raise AssertionError(f"{what} got an answer")


class Agents:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.authority, self.stranger = Authority(directory / "ours"), Authority(directory / "theirs")
        self.key_store = self.authority.issue("node").key_store("PKCS12")["ssl.keystore.location"]
        self.renewed_store = shutil.copy(str(self.key_store), directory / "renewed.p12")
        sections = self.sections()
        texts = {
            "busy": "",
            "broken": "httpServer: [",
            "repeated-guard": f"httpServer: {json.dumps(sections['plain'])}\nhttpServer: {{}}",
            "repeated-name": "rules: [{pattern: BrokerState, name: first, name: last}]",
        }
        self.ports = {name: servers.free_ports(1)[0] for name in ["missing", *texts, *sections]}
        for name, server in sections.items():
            (directory / f"{name}.yml").write_text(f"\ufeffhttpServer: {json.dumps(server)}\r\n")
        for name, text in texts.items():
            (directory / f"{name}.yml").write_text(text)
        options = [
            agent_option(f"127.0.0.1:{port}", directory / f"{name}.yml") for name, port in self.ports.items()
        ]
        self.node = Node(
            1,
            environment={
                "EXTRA_ARGS": " ".join([*options, f"-javaagent:jolokia.jar=password={PASSWORD}"]),
                "JMX_PORT": "9999",
                "AGENT_PASSWORD": PASSWORD,
            },
            system_properties={
                "javax.net.ssl.keyStore": self.key_store,
                "javax.net.ssl.keyStorePassword": STORE_PASSWORD,
                "com.sun.management.jmxremote.port": 9999,
            },
        )

    def sections(self) -> dict[str, object]:
        """The section httpServer of each file."""

        def login(**settings: object) -> dict[str, object]:
            return {"authentication": {"basic": {"username": "me", **settings}}}

        digest = hashlib.sha512(f"salt:{PASSWORD}".encode()).hexdigest()
        derived = hashlib.pbkdf2_hmac("sha512", PASSWORD.encode(), b"salt", 1000, 128).hex()
        trust_store = self.authority.trust_store("JKS")["ssl.truststore.location"]
        trust = {"filename": str(trust_store), "type": "JKS", "password": STORE_PASSWORD}
        keys = {"filename": str(self.renewed_store), "password": STORE_PASSWORD}
        return {
            "open": {"metrics": {"path": "/elsewhere"}},
            "plain": login(password="${AGENT_PASSWORD}"),
            "digest": login(algorithm="SHA-512", salt="salt", passwordHash=digest),
            "pbkdf2": login(
                algorithm="PBKDF2WithHmacSHA512", salt="salt", iterations=1000, passwordHash=derived
            ),
            "tls": {"ssl": {"keyStore": keys}, **login(password=PASSWORD)},
            "mutual": {"ssl": {"mutualTLS": True, "trustStore": trust, "protocols": "TLSv1.3"}},
            "plugin": {"authentication": {"plugin": {"class": "a.B"}}},
            "wrong-alias": {"ssl": {"certificate": {"alias": "nobody"}}},
            "no-trust-store": {"ssl": {"mutualTLS": True}},
        }

    def host_path_and_gzip(self) -> None:
        answer = ask(self.ports["open"], "/elsewhere", {"Accept-Encoding": "gzip"})
        expect(answer.headers["Content-Encoding"], "gzip")
        assert b'kafka_server_KafkaServer_Value{name="BrokerState"} 3\n' in gzip.decompress(answer.body)
        expect_failure("another address", lambda: ask(self.ports["open"], host="127.0.0.2"))

    def logins(self) -> None:
        for name in ("plain", "digest", "pbkdf2"):
            port = self.ports[name]
            # The second round comes after a login has succeeded.
            for _ in range(2):
                for headers in ({}, basic("me", "wrong"), basic("you", PASSWORD)):
                    for path in ("/metrics", "/", "/-/healthy"):
                        answer = ask(port, path, headers)
                        expect((answer.status, answer.body), (401, b""), f"{name} with {headers}")
                assert b"BrokerState" in ask(port, headers=basic("me", PASSWORD)).body, name

    def tls_and_renewal(self) -> None:
        port, login, tls = self.ports["tls"], basic("me", PASSWORD), self.authority.client_context()
        expect(ask(port, headers=login, tls=tls).status, 200)
        expect(ask(port, tls=tls).status, 401)
        with socket.create_connection(("127.0.0.1", port)) as plain:
            plain.sendall(b"GET /metrics HTTP/1.1\r\n\r\n")
            assert not plain.recv(100).startswith(b"HTTP")
        Path(self.renewed_store).write_text("half a file")
        expect(ask(port, headers=login, tls=tls).status, 200)
        renewed = self.stranger.issue("node").key_store("PKCS12")["ssl.keystore.location"]
        shutil.copy(str(renewed), self.renewed_store)
        expect(ask(port, headers=login, tls=self.stranger.client_context()).status, 200)

    def client_certificates(self) -> None:
        port, context = self.ports["mutual"], self.authority.client_context
        trusted = context(self.authority.issue("prometheus"))
        expect(ask(port, tls=trusted).status, 200)
        expect_failure("no certificate", lambda: ask(port, tls=context()))
        expect_failure("a stranger", lambda: ask(port, tls=context(self.stranger.issue("prometheus"))))
        trusted.maximum_version = ssl.TLSVersion.TLSv1_2
        expect_failure("TLSv1.2", lambda: ask(port, tls=trusted))

    def last_of_a_repeated_key(self) -> None:
        assert b"\nlast 3\n" in ask(self.ports["repeated-name"]).body
        assert "rules.1.name is repeated, and the last one counts" in self.node.log()

    def closed_ports(self) -> None:
        warnings = [line for line in self.node.log().splitlines() if "stays closed" in line]
        for name, words in (CLOSED | {"busy": "cannot be bound"}).items():
            assert any(words in line and f"/{name}.yml" in line for line in warnings), (name, warnings)
        for name in CLOSED:
            with socket.socket() as probe:
                assert probe.connect_ex(("127.0.0.1", self.ports[name])) != 0, name

    def other_warnings(self) -> None:
        log = self.node.log()
        for words in ("JMX_PORT opens no port", "jmxremote.port in KAFKA_OPTS", "jolokia.jar in EXTRA_ARGS"):
            assert words in log, words
        assert PASSWORD not in log and STORE_PASSWORD not in log


def run() -> None:
    with tempfile.TemporaryDirectory() as directory:
        agents = Agents(Path(directory))
        with socket.create_server(("127.0.0.1", agents.ports["busy"])), Cluster([agents.node]):
            for test in (
                agents.host_path_and_gzip,
                agents.logins,
                agents.tls_and_renewal,
                agents.client_certificates,
                agents.last_of_a_repeated_key,
                agents.closed_ports,
                agents.other_warnings,
            ):
                check("agent", test.__name__.replace("_", " "), test)
