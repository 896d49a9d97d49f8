"""SASL logins, SCRAM users and delegation tokens on the raw wire, compared with Apache Kafka."""

import base64
import functools
import hashlib
import hmac
import struct
import time
from collections.abc import Callable, Iterator
from typing import Any

import results
import wire
from secured import AUTHORIZER, SecuredNode, plain, scram
from transcript import KIND, compare

CLOSED = "closed"
SECRET_KEY = "key-of-the-tokens"
SHORT_SESSION_MS = 1000
Ports = dict[str, int]
Answers = Iterator[tuple[str, Any]]


class Client:
    """A connection whose calls return CLOSED when the node closes it."""

    def __init__(self, port: int) -> None:
        self.connection = wire.Connection(f"127.0.0.1:{port}")

    def ask(self, name: str, version: int, /, **fields: Any) -> Any:
        try:
            return self.connection.ask(name, version, **fields)
        except ConnectionError:
            return CLOSED

    def raw(self, token: bytes) -> bytes | str:
        try:
            self.connection.socket.sendall(struct.pack(">i", len(token)) + token)
            with self.connection.socket.makefile("rb") as stream:
                size = stream.read(4)
                return bytes(stream.read(struct.unpack(">i", size)[0])) if size else CLOSED
        except ConnectionError:
            return CLOSED

    def versions(self, version: int = 3, software: str = "raw", **fields: Any) -> Any:
        answer = self.ask(
            "ApiVersions", version, clientSoftwareName=software, clientSoftwareVersion="1", **fields
        )
        return answer if answer == CLOSED else answer["errorCode"]

    def handshake(self, mechanism: str = "PLAIN", version: int = 1) -> Any:
        return self.ask("SaslHandshake", version, mechanism=mechanism)

    def token(self, text: str, version: int = 2) -> Any:
        return self.ask("SaslAuthenticate", version, authBytes=text.encode())

    def plain(self, name: str) -> list[Any]:
        return [self.handshake(), self.token(f"\0{name}\0{name}-secret")]

    def is_served(self) -> bool:
        return bool(self.ask("DescribeCluster", 0) != CLOSED)

    def scram(
        self,
        name: str,
        password: str,
        bits: int = 256,
        header: str = "n,,",
        extensions: str = "",
        nonce_prefix: str = "",
    ) -> Any:
        """Returns the last answer. Its token is replaced by whether the node's signature is right."""
        digest = f"sha{bits}"
        self.handshake(f"SCRAM-SHA-{bits}")
        first = f"n={name},r=nonce{extensions}"
        answer = self.token(header + first)
        if answer["errorCode"]:
            return {"at": "first message", **answer}
        challenge = answer["authBytes"].decode()
        nonce, salt, iterations = (part[2:] for part in challenge.split(","))
        salted = hashlib.pbkdf2_hmac(digest, password.encode(), base64.b64decode(salt), int(iterations))
        final = f"c=biws,r={nonce_prefix}{nonce}"
        signed = f"{first},{challenge},{final}".encode()
        key = hmac.digest(salted, b"Client Key", digest)
        signature = hmac.digest(hashlib.new(digest, key).digest(), signed, digest)
        proof = bytes(left ^ right for left, right in zip(key, signature, strict=True))
        answer = self.token(f"{final},p={base64.b64encode(proof).decode()}")
        expected = b"v=" + base64.b64encode(
            hmac.digest(hmac.digest(salted, b"Server Key", digest), signed, digest)
        )
        return {
            **answer,
            "authBytes": answer["authBytes"] == expected,
            "sessionLifetimeMs": answer["sessionLifetimeMs"] > 0,
        }


def logged_in(port: int, name: str) -> Client:
    client = Client(port)
    results.expect(client.plain(name)[1]["errorCode"], 0, f"the login of {name}")
    return client


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, f"gave up waiting until {what}"
        time.sleep(0.05)


def order_of_requests(ports: Ports) -> Answers:
    good = "\0admin\0admin-secret"
    cases: dict[str, Callable[[Client], Any]] = {
        "versions first": lambda c: [c.versions(), c.plain("admin"), c.versions()],
        "versions twice": lambda c: [c.versions(), c.versions()],
        "invalid versions, then valid": lambda c: [c.versions(software="-"), c.versions(), c.plain("admin")],
        "versions of another cluster": lambda c: [
            c.versions(5, clusterId="other", nodeId=7),
            c.plain("admin"),
        ],
        "no login": lambda c: [],
        "token without handshake": lambda c: c.token(good),
        "raw token without handshake": lambda c: c.raw(b"\x60" * 40),
        "unknown mechanism": lambda c: c.handshake("plain"),
        "handshake twice": lambda c: [c.handshake(), c.handshake()],
        "versions after handshake": lambda c: [c.handshake(), c.versions()],
        "request after handshake": lambda c: [c.handshake(), c.ask("DescribeCluster", 0)],
        "raw token": lambda c: [c.handshake(version=0), c.raw(good.encode())],
        "wrong raw token": lambda c: [c.handshake(version=0), c.raw(b"\0admin\0wrong")],
        "token version 0": lambda c: [c.handshake(), c.token(good, 0)],
        "token after login": lambda c: [c.plain("admin"), c.token(good)],
        "token too large": lambda c: [c.handshake(), c.token(good + "x" * 2000)],
        "same user again": lambda c: [c.plain("admin"), c.plain("admin")],
        "other user": lambda c: [c.plain("admin"), c.plain("writer")],
        "wrong password later": lambda c: [c.plain("admin"), c.handshake(), c.token("\0admin\0wrong")],
        "other mechanism": lambda c: [
            c.plain("admin"),
            c.handshake("SCRAM-SHA-256"),
            c.token("n,,n=admin,r=x"),
        ],
    }
    for listener in ("LONG", "ENDLESS"):
        for name, case in cases.items():
            client = Client(ports[listener])
            yield f"{listener}: {name}", [case(client), client.is_served()]


def plain_tokens(ports: Ports) -> Answers:
    for text in (
        "",
        "a\0b",
        "a\0b\0c\0d\0e\0f",
        "\0\0x",
        "\0admin\0",
        "\0nobody\0x",
        "\0admin\0admin-secre",
        "writer\0admin\0admin-secret",
        "admin\0admin\0admin-secret",
    ):
        client = Client(ports["LONG"])
        client.handshake()
        yield repr(text), [client.token(text), client.is_served()]


def expired_sessions(ports: Ports) -> Answers:
    silent, renewing = logged_in(ports["SHORT"], "admin"), logged_in(ports["SHORT"], "admin")
    time.sleep(SHORT_SESSION_MS / 1000 + 0.2)
    yield "request", silent.is_served()
    yield "login", renewing.plain("admin")


def credential(name: str, mechanism: int = 1, iterations: int = 4096) -> dict[str, Any]:
    salted = hashlib.pbkdf2_hmac("sha512" if mechanism == 2 else "sha256", b"secret", b"salt", iterations)
    return {
        "name": name,
        "mechanism": mechanism,
        "iterations": iterations,
        "salt": b"salt",
        "saltedPassword": salted,
    }


def scram_users(ports: Ports) -> Answers:
    port = ports["LONG"]
    admin, reader = logged_in(port, "admin"), logged_in(port, "reader")
    alter = functools.partial(admin.ask, "AlterUserScramCredentials", 0)
    yield (
        "create",
        alter(
            deletions=[
                {"name": "absent", "mechanism": 1},
                {"name": "", "mechanism": 1},
                {"name": "odd", "mechanism": 0},
            ],
            upsertions=[
                credential("writer"),
                credential("a=b,c", 2),
                credential("twice"),
                credential("twice", 2),
                credential("few", 1, 4095),
                credential("many", 1, 16385),
                credential("unknown", 3),
                credential("absent"),
                {**credential("empty"), "saltedPassword": b""},
            ],
        ),
    )
    wait_until("the user is known", lambda: Client(port).scram("writer", "secret")["errorCode"] == 0)
    for names in (None, [], ["writer", "nobody", "a=b,c", "a=b,c"]):
        users = None if names is None else [{"name": name} for name in names]
        yield f"describe {names}", admin.ask("DescribeUserScramCredentials", 0, users=users)
        # Apache Kafka never answers a forbidden request for all users that has a null list.
        yield f"forbidden describe {names}", reader.ask("DescribeUserScramCredentials", 0, users=users or [])
    forbidden = reader.ask("AlterUserScramCredentials", 0, upsertions=[credential(name) for name in "bab"])
    yield "forbidden alter", [(result["user"], result["errorCode"]) for result in forbidden["results"]]
    yield "login", Client(port).scram("writer", "secret")
    yield "escaped name", Client(port).scram("a=3Db=2Cc", "secret", 512)
    yield "bad escape", Client(port).scram("a=b=2Cc", "secret", 512)
    yield "wrong password", Client(port).scram("writer", "wrong")
    yield "wrong mechanism", Client(port).scram("writer", "secret", 512)
    yield "nonce of librdkafka before 2.6.1", Client(port).scram("writer", "secret", nonce_prefix="nonce")
    for header in ("y,,", "n,a=writer,", "n,a=admin,", "n,a=,", "n,,m=x,"):
        yield f"header {header}", Client(port).scram("writer", "secret", header=header)
    for extensions in (",other=1", ",tokenauth=false", ",tokenauth=true", ",1=1", ","):
        yield f"extensions {extensions}", Client(port).scram("writer", "secret", extensions=extensions)
    deletion = {"name": "writer", "mechanism": 1}
    yield "delete and create", alter(deletions=[deletion], upsertions=[credential("writer", 2)])
    yield "delete", alter(deletions=[deletion])
    wait_until("the user is gone", lambda: Client(port).scram("writer", "secret")["errorCode"] != 0)


def user(name: str, kind: str = "User") -> dict[str, str]:
    return {"principalType": kind, "principalName": name}


def comparable(answer: dict[str, Any]) -> dict[str, Any]:
    """Turns times into hours from now, and a token's id and HMAC into whether they fit each other."""
    answer = {
        key: f"in {round((value / 1000 - time.time()) / 3600)} h"
        if "Timestamp" in key and value > 0
        else value
        for key, value in answer.items()
    }
    if answer.get("tokenId"):
        fitting = hmac.digest(SECRET_KEY.encode(), answer["tokenId"].encode(), "sha512")
        answer.update(tokenId=len(answer["tokenId"]), hmac=answer["hmac"] == fitting)
    if "tokens" in answer:
        answer["tokens"] = sorted(map(comparable, answer["tokens"]), key=str)
    return answer


def delegation_tokens(ports: Ports) -> Answers:
    port, hour = ports["LONG"], 3_600_000
    admin, writer, reader = (logged_in(port, name) for name in ("admin", "writer", "reader"))
    for_reader = {"ownerPrincipalType": "User", "ownerPrincipalName": "reader"}
    yield "forbidden owner", writer.ask("CreateDelegationToken", 3, **for_reader)
    yield "group as renewer", writer.ask("CreateDelegationToken", 3, renewers=[user("all", "Group")])
    foreign = admin.ask("CreateDelegationToken", 3, **for_reader)
    token = writer.ask("CreateDelegationToken", 1, renewers=[user("reader")], maxLifetimeMs=10 * hour)
    yield "create", [comparable(foreign), comparable(token)]
    name, password, extension = token["tokenId"], base64.b64encode(token["hmac"]).decode(), ",tokenauth=true"
    wait_until(
        "the token is known",
        lambda: Client(port).scram(name, password, extensions=extension)["errorCode"] == 0,
    )
    holder = Client(port)
    yield "login", holder.scram(name, password, 512, extensions=extension)
    yield "login without tokenauth", Client(port).scram(name, password)
    yield "wrong HMAC", Client(port).scram(name, "wrong", extensions=extension)
    for owners in (None, [], [user("admin")], [user("nobody")]):
        yield f"describe {owners}", comparable(admin.ask("DescribeDelegationToken", 3, owners=owners))
    refused = {"holder": holder, "plaintext": Client(ports["PLAINTEXT"])}
    for who, client in refused.items():
        yield f"create by {who}", client.ask("CreateDelegationToken", 3)
    clients = {**refused, "admin": admin, "writer": writer, "reader": reader}
    for who, client in clients.items():
        yield f"describe by {who}", comparable(client.ask("DescribeDelegationToken", 2, owners=None))
    for who, client in clients.items():
        for which, code in (("own", token["hmac"]), ("foreign", foreign["hmac"]), ("unknown", b"x")):
            yield (
                f"change {which} token by {who}",
                [
                    comparable(client.ask("RenewDelegationToken", 2, hmac=code, renewPeriodMs=30 * hour)),
                    comparable(
                        client.ask("ExpireDelegationToken", 1, hmac=code, expiryTimePeriodMs=30 * hour)
                    ),
                ],
            )
    yield (
        "remove",
        comparable(writer.ask("ExpireDelegationToken", 2, hmac=token["hmac"], expiryTimePeriodMs=-1)),
    )
    wait_until(
        "the token is gone",
        lambda: Client(port).scram(name, password, extensions=extension)["errorCode"] != 0,
    )
    brief = writer.ask("CreateDelegationToken", 3, maxLifetimeMs=1)
    wait_until(
        "the token has expired",
        lambda: writer.ask("RenewDelegationToken", 2, hmac=brief["hmac"])["errorCode"] == 66,
    )
    yield (
        "expire an expired token",
        writer.ask("ExpireDelegationToken", 2, hmac=brief["hmac"], expiryTimePeriodMs=hour),
    )
    wait_until(
        "the broker knows the token",
        lambda: brief["tokenId"] in str(writer.ask("DescribeDelegationToken", 3, owners=None)),
    )
    late = Client(port)
    answer = late.scram(brief["tokenId"], base64.b64encode(brief["hmac"]).decode(), extensions=extension)
    yield "login with an expired token", [answer, late.is_served()]


def main() -> None:
    cluster = SecuredNode(
        KIND, {**AUTHORIZER, "delegation.token.secret.key": SECRET_KEY, "sasl.server.max.receive.size": 2000}
    )
    users = plain("admin", "writer", "reader")
    cluster.listen("ENDLESS", "SASL_PLAINTEXT", users)
    cluster.listen("LONG", "SASL_PLAINTEXT", scram(), users, {"plain.connections.max.reauth.ms": 3_600_000})
    cluster.listen("SHORT", "SASL_PLAINTEXT", users, {"connections.max.reauth.ms": SHORT_SESSION_MS})
    with cluster:
        ports = {**cluster.node.other_ports, "PLAINTEXT": cluster.node.port}
        for part in (order_of_requests, plain_tokens, expired_sessions, scram_users, delegation_tokens):
            name = "logins-" + part.__name__.replace("_", "-")
            compare(cluster, name, (f"{case}: {answer}" for case, answer in part(ports)))
