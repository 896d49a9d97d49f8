"""Strimzi's OAuth classes: verdicts, requests for tokens, the expiry of keys, and a mixed cluster.

It runs with KAVKA_LONG=1. The unit tests of kavka-security read the same recorded answers.
"""

import contextlib
import fcntl
import functools
import http.server
import json
import os
import shutil
import subprocess
import threading
import time
import urllib.parse
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import jvm
import servers
import strimzi_cases as cases
import wire
from cluster import BROKER, KAVKA, Kind, Node, apache, wait_for
from identity_provider import ISSUER, LOGIN_MODULE, IdentityProvider, signing_input
from mechanism_checks import (
    SHOWS_PRINCIPALS,
    Login,
    cluster_that_logs_in,
    on_node_listeners,
    replicate_from_each_broker,
)
from oauth import WRITER, first_message, verdict
from results import check, expect
from secured import AUTHORIZER, Properties, SecuredNode, jaas
from strimzi_cases import Case, Options
from transcript import EXPECTED, KIND, RECORD

PACKAGE = "io.strimzi.kafka.oauth"
VALIDATOR = f"{PACKAGE}.server.JaasServerOauthValidatorCallbackHandler"
LOGIN_HANDLER = f"{PACKAGE}.client.JaasClientOauthLoginCallbackHandler"
BUILDER = {"principal.builder.class": f"{PACKAGE}.server.OAuthKafkaPrincipalBuilder"}
LIBRARY = "strimzi-oauth-0.18.1"
VERSION = f"{servers.APACHE_VERSION}-{LIBRARY}"
Record = dict[str, Any]


@functools.cache
def with_library() -> Kind:
    """Apache Kafka with those of the library's jars that it does not have itself."""
    library = servers.maven_libs(LIBRARY, "security/access-control/strimzi")
    folder = servers.CACHE / f"apache-{VERSION}"
    folder.mkdir(exist_ok=True)
    stock = jvm.libs()
    jars = [*Path(library).glob("*.jar"), *stock.glob("*.jar")]
    wanted = {jar.name.rpartition("-")[0]: jar for jar in jars}.values()
    with (servers.CACHE / "maven.lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for outdated in {jar.name for jar in folder.glob("*.jar")} - {jar.name for jar in wanted}:
            (folder / outdated).unlink()
        for jar in wanted:
            with contextlib.suppress(FileExistsError):
                os.link(jar, folder / jar.name)
        # With this stamp, the folder passes for one that Maven has filled.
        shutil.copy(stock / ".complete", folder)
    return apache(VERSION)


def line_of(options: Mapping[str, object]) -> str:
    present = {f"oauth.{name}": value for name, value in options.items() if value is not None}
    # Without a login handler, Apache Kafka wants a subject as soon as the module has any option.
    return jaas(LOGIN_MODULE, unsecuredLoginStringClaim_sub="unused", **present)


def validating(line: str) -> Properties:
    return {"oauthbearer.sasl.jaas.config": line, "oauthbearer.sasl.server.callback.handler.class": VALIDATOR}


def new_node() -> SecuredNode:
    kind = KAVKA if KIND == KAVKA else with_library()
    return SecuredNode(kind, {**SHOWS_PRINCIPALS, **BUILDER, "num.network.threads": 1})


class Judge(http.server.ThreadingHTTPServer):
    """Puts the cases to nodes, and is their provider. It gives the good token to anybody who asks."""

    def __init__(self, provider: IdentityProvider) -> None:
        super().__init__(("127.0.0.1", 0), JudgeHandler)
        self.tokens = cases.make_tokens(provider)
        self.jwks = {"keys": provider.jwks}
        self.broken_paths = {"/broken"}
        self.token_requests: list[Record] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def line(self, options: Options) -> str:
        return line_of(options).replace("<provider>", f"http://127.0.0.1:{self.server_port}")

    def listen(self, cluster: SecuredNode, name: str, options: Options) -> None:
        # Without an id, the library lets listeners share a validator although their prefixes differ.
        line = self.line({**cases.USUAL, "config.id": name, **options})
        cluster.listen(name, "SASL_PLAINTEXT", validating(line))

    def verdict(self, cluster: SecuredNode, listener: str, token: str = "good") -> str:
        told = verdict(cluster, listener, first_message(self.tokens[token]))
        return "refused" if told.startswith("error 58: ") else told.strip("'")

    def listeners(self, chosen: list[Case], **overrides: dict[str, str]) -> Iterator[Record]:
        cluster = new_node()
        cluster.node.system_properties |= overrides.get("properties", {})
        cluster.node.environment |= overrides.get("variables", {})
        for index, case in enumerate(chosen):
            self.listen(cluster, f"L{index}", case.options)
        with cluster:
            for index, case in enumerate(chosen):
                names = [name for name in self.tokens if name.split()[0] in ["good", *case.groups.split()]]
                verdicts = {name: self.verdict(cluster, f"L{index}", name) for name in names}
                yield {"options": {**cases.USUAL, **case.options}, **overrides, "verdicts": verdicts}

    def faults(self) -> Iterator[Record]:
        with contextlib.closing(new_node()) as cluster:
            cluster.format()
            for options in cases.FAULTS:
                self.listen(cluster, "FAULTY", options)
                cluster.node.log_path.unlink(missing_ok=True)
                blamed, starts = next(iter(options)), True
                try:
                    cluster.start()
                except RuntimeError:
                    starts = False
                    cause = f"option oauth.{blamed} " if KIND == KAVKA else f"at {VALIDATOR}.configure"
                    assert cause in cluster.node.log(), cluster.log_tail()
                cluster.kill()
                yield {"options": {**cases.USUAL, **options}, "blamed": blamed, "starts": starts}

    def logins(self) -> Iterator[Record]:
        """A tool lists the topics with each kind of credentials."""
        cluster = new_node()
        self.listen(cluster, "TOOLS", {})
        file = cluster.directory / "tool.properties"
        arguments = ["--bootstrap-server", cluster.address("TOOLS"), "--command-config", str(file), "--list"]
        with cluster, contextlib.ExitStack() as stack:
            tools = None if KIND == KAVKA else stack.enter_context(contextlib.closing(jvm.Tools(VERSION)))
            for options in ({**cases.CLIENT, **each} for each in cases.LOGINS):
                file.write_text(
                    "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n"
                    f"sasl.login.callback.handler.class={LOGIN_HANDLER}\nsasl.jaas.config={self.line(options)}\n"
                )
                self.token_requests.clear()
                if tools:
                    expect(tools.run("org.apache.kafka.tools.TopicCommand", *arguments)[0], 0)
                else:
                    subprocess.run([servers.kavka_binary(), "topics", *arguments], check=True)
                yield {"options": options, **self.token_requests[0]}

    def compare(self) -> None:
        overridden = self.listeners(
            [cases.OVERRIDDEN], properties=cases.PROPERTIES, variables=cases.VARIABLES
        )
        answers = {
            "listeners": [*self.listeners(cases.LISTENERS), *overridden],
            "faults": list(self.faults()),
            "logins": list(self.logins()),
        }
        path = EXPECTED / "strimzi-oauth.json"
        if RECORD:
            path.write_text(
                json.dumps({**answers, "jwks": self.jwks, "tokens": self.tokens}, indent=1) + "\n"
            )
        recorded = json.loads(path.read_text())
        for part, records in answers.items():
            expect([pair for pair in zip(recorded[part], records, strict=True) if pair[0] != pair[1]], [])

    def expire_keys(self) -> None:
        cluster = new_node()
        self.listen(cluster, "SHORT", {"jwks.refresh.seconds": "1", "jwks.expiry.seconds": "61"})
        with cluster:
            expect(self.verdict(cluster, "SHORT"), "User:writer")
            self.broken_paths.add("/jwks")
            broken = time.monotonic()
            wait_for("the keys to expire", lambda: self.verdict(cluster, "SHORT") == "refused", pause_max=2)
            assert time.monotonic() - broken > 55, "the keys have expired too early"
            self.broken_paths.remove("/jwks")
            wait_for("new keys", lambda: self.verdict(cluster, "SHORT") == "User:writer")


class JudgeHandler(http.server.BaseHTTPRequestHandler):
    server: Judge

    def do_GET(self) -> None:
        has_logged_in = self.headers["Authorization"] in ("Bearer pass", "Basic a2Fma2E6cGFzcw==")
        fails = self.path in self.server.broken_paths or (self.path == "/guarded" and not has_logged_in)
        self._respond(403 if fails else 200, self.server.jwks)

    def do_POST(self) -> None:
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        self.server.token_requests.append({"authorization": self.headers["Authorization"], "form": form})
        self._respond(200, {"access_token": self.server.tokens["good"], "expires_in": 3600})

    def log_message(self, format: str, *arguments: Any) -> None:
        """Keeps the requests out of the test's output."""

    def _respond(self, status: int, content: object) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(content).encode())


def trusting(provider: IdentityProvider) -> dict[str, object]:
    return {
        "jwks.endpoint.uri": provider.jwks_url,
        "valid.issuer.uri": ISSUER,
        "check.access.token.type": "false",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": provider.certificate,
    }


def trust_provider(provider: IdentityProvider) -> None:
    store = provider.directory / "trust.p12"
    keytool = ["keytool", "-importcert", "-noprompt", "-storepass", "phrase", "-keystore", str(store)]
    subprocess.run([*keytool, "-file", provider.certificate], check=True, capture_output=True)
    other_host = {"jwks.endpoint.uri": provider.jwks_url.replace("127.0.0.1", "localhost")}
    inline = provider.certificate.read_text().replace("\n", r"\\n")
    listeners: dict[str, Properties] = {
        "PEM": {"ssl.truststore.password": "unused"},
        "INLINE": {"ssl.truststore.certificates": inline, "ssl.truststore.location": "unused"},
        "STORE": {
            "ssl.truststore.type": None,
            "ssl.truststore.location": store,
            "ssl.truststore.password": "phrase",
        },
        "ANYHOST": {**other_host, "ssl.endpoint.identification.algorithm": ""},
        "OTHERHOST": other_host,
        "UNTRUSTED": {"ssl.truststore.location": None, "ssl.endpoint.identification.algorithm": ""},
    }
    cluster = new_node()
    for name, options in listeners.items():
        line = line_of({**trusting(provider), "config.id": name, "fail.fast": "false", **options})
        cluster.listen(name, "SASL_PLAINTEXT", validating(line))
    with cluster:
        message = first_message(provider.token("writer"))
        expect(
            [name for name in listeners if verdict(cluster, name, message) != WRITER],
            ["OTHERHOST", "UNTRUSTED"],
        )


def keep_out_other_validators() -> None:
    """With the builder, Apache Kafka lets nobody in whom another validator has judged. kavka says why."""
    cluster = new_node()
    cluster.listen("OPEN", "SASL_PLAINTEXT", {"oauthbearer.sasl.jaas.config": jaas(LOGIN_MODULE)})
    try:
        with cluster:
            told = verdict(cluster, "OPEN", first_message(signing_input({"alg": "none"}, cases.CLAIMS) + "."))
            expect(told, "closed")
    except RuntimeError as error:
        assert KIND == KAVKA and "principal.builder.class" in str(error), error


def forward(provider: IdentityProvider, controller: Kind, broker: Kind) -> None:
    """The nodes log in to each other. The controller judges a forwarded request by the user's own ACLs."""
    login = {
        "token.endpoint.uri": provider.token_url,
        "client.id": "node",
        "client.secret": provider.client_secret,
    }
    settings = {
        "sasl.jaas.config": line_of(
            {**trusting(provider), **login, "username.claim": "sub", "username.prefix": "id-"}
        ),
        "sasl.server.callback.handler.class": VALIDATOR,
        "sasl.login.callback.handler.class": LOGIN_HANDLER,
    }
    properties = {**AUTHORIZER, **BUILDER, **on_node_listeners("OAUTHBEARER", settings)}
    properties["super.users"] = "User:ANONYMOUS;User:id-node"
    nodes = [Node(1, controller), Node(2, broker, BROKER)]
    ours = nodes[0 if controller == KAVKA else 1]
    ours.environment["KAVKA_LOG"] = "debug,kafka.request.logger=debug"
    cluster = cluster_that_logs_in("OAUTHBEARER", nodes, properties)
    trail = ours.properties["kavka.audit.file"] = cluster.directory / "audit.jsonl"
    with cluster:
        replicate_from_each_broker(cluster, "orders")
        # This allows all operations on the topic ann-a.
        acl = {"resourceType": 2, "resourceName": "ann-a", "resourcePatternType": 3, "operation": 2}
        acl |= {"principal": "User:id-ann", "host": "*", "permissionType": 3}
        expect(nodes[1].ask("CreateAcls", 3, creations=[acl])["results"][0]["errorCode"], 0)
        with wire.Connection(f"{nodes[1].host}:{nodes[1].other_ports['INTERNAL']}") as connection:
            Login(connection, "OAUTHBEARER").send(first_message(provider.token("ann")).encode())
            topics = [
                {"name": name, "numPartitions": 1, "replicationFactor": 1} for name in ("ann-a", "bob-a")
            ]
            create = functools.partial(connection.ask, "CreateTopics", 7, timeoutMs=30_000)
            wait_for(
                "the ACL", lambda: create(topics=topics[:1], validateOnly=True)["topics"][0]["errorCode"] == 0
            )
            answer = create(topics=topics)
        expect({topic["name"]: topic["errorCode"] for topic in answer["topics"]}, {"ann-a": 0, "bob-a": 29})
        wait_for(
            "the user in the trail",
            lambda: any("ann-a" in line and "id-ann" in line for line in trail.read_text().splitlines()),
        )
        wait_for("the request in the log", lambda: '"principal":"User:id-ann"' in ours.log())
        # Every token here begins with eyJhbGci.
        written = ours.log() + trail.read_text()
        expect([text for text in (provider.client_secret, "eyJhbGci") if text in written], [], "logged")


def main() -> None:
    if not os.environ.get("KAVKA_LONG"):
        return
    with IdentityProvider(https=True) as provider, Judge(provider) as judge:
        tests: dict[str, Callable[[], None]] = {
            "verdicts and logins": judge.compare,
            "trust in the provider": lambda: trust_provider(provider),
            "the builder with another validator": keep_out_other_validators,
            "keys expire": judge.expire_keys,
        }
        if KIND == KAVKA:
            tests["Apache Kafka forwards to kavka"] = lambda: forward(provider, KAVKA, with_library())
            tests["kavka forwards to Apache Kafka"] = lambda: forward(provider, with_library(), KAVKA)
        for name, test in tests.items():
            check("security", f"Strimzi's OAuth: {name}", test)
        judge.shutdown()
