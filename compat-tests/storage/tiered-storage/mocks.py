"""Mocks of a bucket, of a proxy, and of the services that give out credentials. Each notes its requests."""

import contextlib
import dataclasses
import email.utils
import json
import select
import socket
import ssl
import threading
import time
from collections.abc import Iterator, Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, unquote, urlsplit

import isolation
import tiering
from certificates import Identity
from cluster import Cluster
from real_stores import TOPIC, one_node, tier_small_segments
from tiering_stores import BUCKET, PREFIX

KEYS = {"AWS_ACCESS_KEY_ID": "of-variables", "AWS_SECRET_ACCESS_KEY": "the-secret"}
S3_URL = {"kavka.remote.storage.url": f"s3://{BUCKET}/{PREFIX}"}


@dataclasses.dataclass
class Request:
    method: str
    host: str
    path: str
    query: dict[str, list[str]]
    headers: dict[str, str]
    body: bytes


@dataclasses.dataclass
class Answer:
    status: int = 200
    body: bytes = b""
    headers: Mapping[str, str] = dataclasses.field(default_factory=dict)


def refusal(status: int, code: str) -> Answer:
    return Answer(status, f"<Error><Code>{code}</Code></Error>".encode())


class Handler(BaseHTTPRequestHandler):
    server: Mock
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_: object) -> None:
        pass

    def read_request(self) -> Request:
        url, headers = urlsplit(self.path), {name.lower(): text for name, text in self.headers.items()}
        body = self.rfile.read(int(headers.get("content-length", 0)))
        host, query = headers["host"].partition(":")[0], parse_qs(url.query, keep_blank_values=True)
        request = Request(self.command, host, unquote(url.path), query, headers, body)
        self.server.requests.append(request)
        return request

    def send(self, answer: Answer) -> None:
        self.send_response(answer.status)
        usual = {"ETag": '"1"', "Last-Modified": email.utils.formatdate(usegmt=True)}
        for name, text in {**usual, "Content-Length": str(len(answer.body)), **answer.headers}.items():
            self.send_header(name, text)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(answer.body)

    def serve(self) -> None:
        self.send(self.server.answer(self.read_request()))

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

    def do_CONNECT(self) -> None:
        target = self.server.tunnels.get(self.read_request().host)
        self.send(Answer(200 if target else 403))
        self.close_connection = True
        if target:
            with socket.create_connection(("127.0.0.1", target.server_port)) as onward:
                other = {self.connection: onward, onward: self.connection}
                while piece := (ready := select.select(list(other), [], [])[0][0]).recv(1 << 16):
                    other[ready].sendall(piece)


class Mock(ThreadingHTTPServer):
    """It serves until the process ends."""

    request_queue_size = 128

    def __init__(self, identity: Identity | None = None, address: tuple[str, int] = ("127.0.0.1", 0)) -> None:
        assert isolation.is_inside()
        super().__init__(address, Handler)
        self.requests: list[Request] = []
        self.tunnels: Mapping[str, Mock] = {}
        self.scheme = "https" if identity else "http"
        if identity:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(identity.certificate, identity.key)
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def url(self, host: str = "127.0.0.1") -> str:
        return f"{self.scheme}://{host}:{self.server_port}"

    def hosts(self) -> set[str]:
        return {request.host for request in list(self.requests)}

    def answer(self, request: Request) -> Answer:
        raise NotImplementedError

    def handle_error(self, *_: object) -> None:
        """Nodes are killed, and refuse certificates."""


class Proxy(Mock):
    """It leads to the mocks of these hosts, and refuses all others."""

    def __init__(self, targets: Mapping[str, Mock]) -> None:
        super().__init__()
        self.tunnels = targets

    def answer(self, request: Request) -> Answer:
        target = self.tunnels.get(request.host)
        if not target:
            return Answer(404)
        target.requests.append(request)
        return target.answer(request)


class Bucket(Mock):
    """The requests of S3, which serve for the uploads and reads of GCS and Azure too."""

    def __init__(self, identity: Identity | None = None) -> None:
        super().__init__(identity)
        # The key of an object begins with its bucket.
        self.objects: dict[str, bytes] = {}
        self.uploads: dict[str, dict[int, bytes]] = {}
        self.path_style_refusal: Answer | None = None
        self.host_style_refusal: Answer | None = None
        self.ignores_host = False

    def logins(self) -> set[str]:
        return {request.headers.get("authorization", "") for request in list(self.requests)}

    def answer(self, request: Request) -> Answer:
        if "=revoked/" in request.headers.get("authorization", ""):
            return refusal(403, "InvalidAccessKeyId")
        has_host_style = request.host.startswith(f"{BUCKET}.")
        if refused := self.host_style_refusal if has_host_style else self.path_style_refusal:
            return refused
        name = BUCKET + request.path if has_host_style and not self.ignores_host else request.path[1:]
        if "uploads" in request.query or "uploadId" in request.query:
            return self.answer_upload(name, request)
        if request.method == "PUT":
            self.objects[name] = request.body
            return Answer()
        if request.method == "DELETE":
            self.objects.pop(name, None)
            return Answer(204)
        if (content := self.objects.get(name)) is None:
            return refusal(404, "NoSuchKey")
        if "range" not in request.headers:
            return Answer(200, content)
        first, last = map(int, request.headers["range"].removeprefix("bytes=").split("-"))
        return Answer(
            206, content[first : last + 1], {"Content-Range": f"bytes {first}-{last}/{len(content)}"}
        )

    def answer_upload(self, name: str, request: Request) -> Answer:
        def result(step: str, more: str) -> Answer:
            tag, (bucket, _, key) = f"{step}MultipartUploadResult", name.partition("/")
            return Answer(200, f"<{tag}><Bucket>{bucket}</Bucket><Key>{key}</Key>{more}</{tag}>".encode())

        if "uploads" in request.query:
            self.uploads[name] = {}
            return result("Initiate", "<UploadId>1</UploadId>")
        if name not in self.uploads:
            return refusal(404, "NoSuchUpload")
        if request.method == "PUT":
            self.uploads[name][int(request.query["partNumber"][0])] = request.body
            return Answer()
        parts = self.uploads.pop(name)
        if request.method == "DELETE":
            return Answer(204)
        self.objects[name] = b"".join(parts[number] for number in sorted(parts))
        return result("Complete", '<ETag>"1-2"</ETag>')


class Issuer(Mock):
    """It gives out credentials with its `name`, as each of the three clouds does."""

    def __init__(self, name: str, identity: Identity | None = None, address: str | None = None) -> None:
        super().__init__(identity, (address, 80) if address else ("127.0.0.1", 0))
        self.name = name

    def answer(self, request: Request) -> Answer:
        keys = {"AccessKeyId": self.name, "SecretAccessKey": "s", "Expiration": "2100-01-01T00:00:00Z"}
        if request.path.endswith(("/api/token", "/security-credentials/")):
            return Answer(200, b"word")
        if "WebIdentityToken" in request.query:
            text = "".join(f"<{tag}>{value}</{tag}>" for tag, value in (keys | {"SessionToken": "t"}).items())
            for tag in (
                "Credentials",
                "AssumeRoleWithWebIdentityResult",
                "AssumeRoleWithWebIdentityResponse",
            ):
                text = f"<{tag}>{text}</{tag}>"
            return Answer(200, text.encode())
        token = {"access_token": self.name, "expires_in": 3600, "expires_on": str(int(time.time()) + 3600)}
        return Answer(200, json.dumps({**keys, "Token": "t", **token}).encode())


def at(endpoint: str) -> dict[str, str]:
    """The variables of S3 for this endpoint, without credentials."""
    return {"AWS_ENDPOINT_URL": endpoint, "AWS_REGION": "eu-west-1"}


@contextlib.contextmanager
def tiered_node(
    variables: Mapping[str, str], properties: Mapping[str, object] = S3_URL, jvm: str = ""
) -> Iterator[Cluster]:
    """A node that has copied 50 records, and has read them back from the store."""
    with one_node(properties, {**variables, "JAVA_TOOL_OPTIONS": jvm}) as cluster:
        tier_small_segments(cluster)
        tiering.check_all_records(cluster, TOPIC, range(50))
        yield cluster


def log_after_tiering(
    variables: Mapping[str, str], properties: Mapping[str, object] = S3_URL, jvm: str = ""
) -> str:
    with tiered_node(variables, properties, jvm) as cluster:
        return cluster[1].log()
