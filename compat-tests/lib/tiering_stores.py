"""Object stores for tests and benchmarks: SeaweedFS for S3, and emulators of Azure and of GCS.

    with S3() as store:
        node = Node(1, properties=store.properties, environment=store.environment)

Each is installed once into the cache, listens on loopback only, and has one bucket. The settings always
hold static credentials, because a node without them would ask the cloud's metadata service.
"""

import abc
import base64
import email.utils
import fcntl
import hashlib
import hmac
import http.client
import json
import os
import shutil
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Self
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

import servers
from certificates import STORE_PASSWORD, Identity
from cluster import wait_for

# Release 4.18 holds back every write after the first until it has run for 15 seconds.
SEAWEEDFS_VERSION = "4.09"
AZURITE_VERSION = "3.38.0"
FAKE_GCS_SERVER_VERSION = "1.56.1"
HOST = "127.0.0.1"
BUCKET = "tiered"
PREFIX = "cluster-a/"
# S3 and GCS take no smaller part.
PART_BYTES = 5 << 20


def _install(name: str, tool: str, arguments: Callable[[Path], Sequence[object]]) -> Path:
    """Returns the folder that `tool` has filled."""
    folder = servers.CACHE / name
    stamp = folder / ".complete"
    servers.CACHE.mkdir(parents=True, exist_ok=True)
    with (servers.CACHE / f"{name}.lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists():
            if not shutil.which(tool):
                raise FileNotFoundError(f"{tool} is missing, which installs {name}")
            shutil.rmtree(folder, ignore_errors=True)
            # Go has no argument for the folder of a program that it installs.
            environment = os.environ | {"GOBIN": str(folder), "CGO_ENABLED": "0"}
            command = [tool, *map(str, arguments(folder))]
            subprocess.run(command, env=environment, stdout=sys.stderr, check=True)
            stamp.touch()
    return folder


def _flags(options: Mapping[str, object]) -> list[str]:
    return [f"-{name}={value}" for name, value in options.items()]


def _plug_in(backend: str, keys: Mapping[str, object]) -> dict[str, object]:
    """The settings as they stand in the file of a broker that has Aiven's plug-in."""
    return {
        "remote.log.storage.system.enable": "true",
        "remote.log.storage.manager.class.name": "io.aiven.kafka.tieredstorage.RemoteStorageManager",
        "rsm.config.chunk.size": 4 << 20,
        "rsm.config.key.prefix": PREFIX,
        "rsm.config.storage.backend.class": f"io.aiven.kafka.tieredstorage.storage.{backend}",
        **{f"rsm.config.storage.{key}": value for key, value in keys.items()},
    }


def gcs_properties(endpoint: str) -> dict[str, object]:
    keys = {
        "gcs.bucket.name": BUCKET,
        "gcs.endpoint.url": endpoint,
        "gcs.credentials.json": json.dumps({"access_token": Gcs.secret}),
        "gcs.resumable.upload.chunk.size": PART_BYTES,
    }
    return _plug_in("gcs.GcsStorage", keys)


def self_signed(folder: Path, hosts: str) -> Identity:
    """The usual certificate of a private store, which says that it is an authority too."""
    identity = Identity(folder / "store.key", folder / "store.crt")
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", str(identity.key)]
    content = ["-subj", "/CN=store", "-addext", f"subjectAltName={hosts}", "-out", str(identity.certificate)]
    subprocess.run(["openssl", "req", "-x509", *key, *content], capture_output=True, check=True)
    return identity


def jvm_trusting(certificate: Path) -> str:
    """Writes a JKS file with this certificate, without Java, and returns the JVM's options that name it."""
    encoded, path = ssl.PEM_cert_to_DER_cert(certificate.read_text()), certificate.with_suffix(".jks")
    head = struct.pack(">III", 0xFEEDFEED, 2, 1)
    entry = struct.pack(">IH5sQH5sI", 2, 5, b"store", 0, 5, b"X.509", len(encoded)) + encoded
    digest = hashlib.sha1(STORE_PASSWORD.encode("utf-16-be") + b"Mighty Aphrodite" + head + entry).digest()
    path.write_bytes(head + entry + digest)
    return f"-Djavax.net.ssl.trustStore={path} -Djavax.net.ssl.trustStorePassword={STORE_PASSWORD}"


class Store(abc.ABC):
    """Entering the context installs and starts the server; leaving it kills it and deletes its files."""

    secret: str

    def __init__(self, directory: Path | None = None) -> None:
        """The server keeps its files in a new folder, which is under `directory` if that is given."""
        self.port: int = servers.free_ports(1)[0]
        self.endpoint = f"http://{HOST}:{self.port}"
        self.directory = Path(tempfile.mkdtemp(prefix="kavka-store-", dir=directory))
        self._processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        try:
            self._start_helpers()
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        while self._processes:
            self.stop()
        if not os.environ.get("KAVKA_COMPAT_KEEP"):
            shutil.rmtree(self.directory, ignore_errors=True)

    def start(self) -> None:
        """Starts the process that serves the endpoint, with the objects that it had before."""
        self._spawn(*self._command(), self._prepare)

    def stop(self) -> None:
        """Kills the process that was started last, which is the one that serves the endpoint."""
        process = self._processes.pop()
        process.kill()
        process.wait()

    @property
    @abc.abstractmethod
    def properties(self) -> dict[str, object]:
        """The settings with which a node tiers to this store, in the keys of Aiven's plug-in."""

    @property
    def environment(self) -> dict[str, str]:
        """The variables that the node needs besides."""
        return {"NO_PROXY": HOST}

    @abc.abstractmethod
    def objects(self) -> dict[str, int]:
        """The size of each object in the bucket, by its key."""

    @abc.abstractmethod
    def _command(self) -> tuple[Sequence[object], Mapping[str, str]]:
        """Installs the server, and returns its command and its variables."""

    @abc.abstractmethod
    def _prepare(self) -> None:
        """Makes the bucket if it is missing. It fails with an OSError while the server is not ready."""

    def _start_helpers(self) -> None:  # noqa: B027
        """Starts what the server needs besides."""

    def _spawn(
        self, command: Sequence[object], variables: Mapping[str, str], probe: Callable[[], None]
    ) -> None:
        """Starts a process, and waits until `probe` no longer fails with an OSError."""
        log_path = self.directory / "server.log"
        # The user's own credentials, proxies and files of settings must not reach the server.
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory), **variables}
        with log_path.open("ab") as log:
            process = subprocess.Popen(
                list(map(str, command)), cwd=self.directory, env=environment, stdout=log, stderr=log
            )
        self._processes.append(process)

        def is_ready() -> bool:
            if process.poll() is not None:
                raise RuntimeError(
                    f"{command[0]} has exited:\n{log_path.read_text(errors='replace')[-2000:]}"
                )
            probe()
            return True

        wait_for(f"{command[0]} to start", is_ready)

    def _send(self, method: str, target: str, headers: Mapping[str, str], body: bytes = b"") -> bytes:
        connection = http.client.HTTPConnection(HOST, self.port, timeout=30)
        try:
            connection.request(method, target, body or None, dict(headers))
            answer = connection.getresponse()
            content = answer.read()
        finally:
            connection.close()
        # A conflict says that the bucket is there already.
        if answer.status >= 300 and answer.status != http.client.CONFLICT:
            raise OSError(f"{method} {target}: {answer.status} {content[:300]!r}")
        return content


class S3(Store):
    """SeaweedFS. It checks the signature of each request unless `checks_signatures` is false.

    Its S3 gateway is a process of its own. `stop` kills only that, because it is back within a second.
    """

    key_id = "kavka-test-key"
    secret = "s3-secret/of+the-tests"
    region = "us-east-1"

    def __init__(
        self, directory: Path | None = None, *, checks_signatures: bool = True, has_tls: bool = False
    ) -> None:
        """With TLS, nodes get a second port, whose self-signed `certificate` they have to trust."""
        super().__init__(directory)
        self._tls_options: dict[str, object] = {}
        if has_tls:
            identity, port = self_signed(self.directory, f"IP:{HOST}"), servers.free_ports(1)[0]
            self.certificate, self.endpoint = identity.certificate, f"https://{HOST}:{port}"
            self._tls_options = {"port.https": port, "cert.file": self.certificate, "key.file": identity.key}
        self._checks_signatures = checks_signatures
        names = [f"{part}.port{kind}" for part in ("master", "volume", "filer") for kind in ("", ".grpc")]
        self._ports = dict(zip([*names, "s3.port.grpc"], servers.free_ports(len(names) + 1), strict=True))

    @property
    def properties(self) -> dict[str, object]:
        keys = {
            "s3.bucket.name": BUCKET,
            "s3.region": self.region,
            "s3.endpoint.url": self.endpoint,
            "s3.path.style.access.enabled": "true",
            "s3.multipart.upload.part.size": PART_BYTES,
            "aws.access.key.id": self.key_id,
            "aws.secret.access.key": self.secret,
        }
        return _plug_in("s3.S3Storage", keys)

    @property
    def url_properties(self) -> dict[str, object]:
        """The form in one line. It needs `url_environment`."""
        return {"kavka.remote.storage.url": f"s3://{BUCKET}/{PREFIX.rstrip('/')}"}

    @property
    def url_environment(self) -> dict[str, str]:
        # A variable that the node inherits must not lead it to the user's own store.
        inherited = {name: self.endpoint for name in os.environ if name.startswith("AWS_ENDPOINT")}
        own = {"AWS_ENDPOINT_URL": self.endpoint, "AWS_REGION": self.region, "AWS_SESSION_TOKEN": ""}
        return self.environment | inherited | own | self._credentials()

    def objects(self) -> dict[str, int]:
        return {key: int(entry.findtext("{*}Size", "")) for key, entry in self._entries().items()}

    def parts_of(self, key: str) -> int:
        """The tag of an object that came in parts ends with their number."""
        return int(self._entries()[key].findtext("{*}ETag", "").strip('"').partition("-")[2] or 1)

    def _entries(self) -> dict[str, ElementTree.Element]:
        entries: dict[str, ElementTree.Element] = {}
        query = {"list-type": "2"}
        while True:
            page = ElementTree.fromstring(self._ask("GET", f"/{BUCKET}", query))
            entries |= {entry.findtext("{*}Key", ""): entry for entry in page.iterfind("{*}Contents")}
            if page.findtext("{*}IsTruncated") != "true":
                return entries
            query["continuation-token"] = page.findtext("{*}NextContinuationToken", "")

    def _credentials(self) -> dict[str, str]:
        return {"AWS_ACCESS_KEY_ID": self.key_id, "AWS_SECRET_ACCESS_KEY": self.secret}

    def _weed(self, subcommand: str, options: Mapping[str, object]) -> Sequence[object]:
        package = ["--override-channels", "-c", "conda-forge", f"seaweedfs=={SEAWEEDFS_VERSION}"]
        folder = _install(
            f"seaweedfs-{SEAWEEDFS_VERSION}",
            "micromamba",
            lambda to: ["create", "-q", "-y", "-p", to, *package],
        )
        return [folder / "bin" / "weed", subcommand, *_flags({"ip.bind": HOST, **options})]

    def _start_helpers(self) -> None:
        options = {
            "dir": self.directory,
            "ip": HOST,
            "master.peers": "none",
            "master.telemetry": "false",
            "master.volumeSizeLimitMB": 1024,
            "volume.max": 1000,
            "volume.minFreeSpace": 0,
            "filer": "true",
            "filer.localSocket": "filer.socket",
            **{name: port for name, port in self._ports.items() if not name.startswith("s3.")},
        }
        filer = (HOST, self._ports["filer.port.grpc"])
        self._spawn(self._weed("server", options), {}, lambda: socket.create_connection(filer).close())

    def _command(self) -> tuple[Sequence[object], Mapping[str, str]]:
        options = {
            "filer": f"{HOST}:{self._ports['filer.port']}.{self._ports['filer.port.grpc']}",
            "localSocket": "s3.socket",
            "port": self.port,
            "port.grpc": self._ports["s3.port.grpc"],
            "port.iceberg": 0,
            **self._tls_options,
        }
        return self._weed("s3", options), self._credentials() if self._checks_signatures else {}

    def _prepare(self) -> None:
        self._ask("PUT", f"/{BUCKET}", {})
        # The port answers before the server has a volume to write to.
        self._ask("PUT", f"/{BUCKET}/ready", {}, b"ready")
        self._ask("DELETE", f"/{BUCKET}/ready", {})

    def _ask(self, method: str, path: str, query: Mapping[str, str], body: bytes = b"") -> bytes:
        """Sends a request with version 4 of Amazon's signature."""
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = {"host": f"{HOST}:{self.port}", "x-amz-content-sha256": digest, "x-amz-date": now}
        names, parameters = ";".join(headers), urlencode(sorted(query.items()), quote_via=quote)
        lines = [
            method,
            path,
            parameters,
            *(f"{name}:{it}" for name, it in headers.items()),
            "",
            names,
            digest,
        ]
        scope = f"{now[:8]}/{self.region}/s3/aws4_request"
        signed = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n" + hashlib.sha256("\n".join(lines).encode()).hexdigest()
        signature = f"AWS4{self.secret}".encode()
        for text in [*scope.split("/"), signed]:
            signature = hmac.digest(signature, text.encode(), "sha256")
        if self._checks_signatures:
            fields = f"Credential={self.key_id}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
            headers["authorization"] = f"AWS4-HMAC-SHA256 {fields}"
        return self._send(method, f"{path}?{parameters}", headers, body)


class Azure(Store):
    """Azurite, Microsoft's emulator. It checks the signature of each request."""

    account = "kavkatests"
    secret = base64.b64encode(b"the key of the account of the tests").decode()

    @property
    def properties(self) -> dict[str, object]:
        keys = {
            "azure.container.name": BUCKET,
            "azure.account.name": self.account,
            "azure.account.key": self.secret,
            "azure.endpoint.url": f"{self.endpoint}/{self.account}",
            "azure.upload.block.size": PART_BYTES,
        }
        return _plug_in("azure.AzureBlobStorage", keys)

    def objects(self) -> dict[str, int]:
        sizes: dict[str, int] = {}
        query = {"restype": "container", "comp": "list"}
        while True:
            page = ElementTree.fromstring(self._ask("GET", BUCKET, query))
            for blob in page.iter("Blob"):
                sizes[blob.findtext("Name", "")] = int(blob.findtext("Properties/Content-Length", ""))
            if not (marker := page.findtext("NextMarker")):
                return sizes
            query["marker"] = marker

    def parts_of(self, key: str) -> int:
        blocks = ElementTree.fromstring(self._ask("GET", f"{BUCKET}/{key}", {"comp": "blocklist"}))
        return len(blocks.findall("CommittedBlocks/Block")) or 1

    def _command(self) -> tuple[Sequence[object], Mapping[str, str]]:
        flags = ["--silent", "--no-audit", "--no-fund", "--no-package-lock", "--ignore-scripts"]
        folder = _install(
            f"azurite-{AZURITE_VERSION}",
            "npm",
            lambda to: ["install", "--prefix", to, *flags, f"azurite@{AZURITE_VERSION}"],
        )
        program = folder / "node_modules" / ".bin" / "azurite-blob"
        command = [program, "--disableTelemetry", "--blobHost", HOST, "--blobPort", self.port]
        return command, {"AZURITE_ACCOUNTS": f"{self.account}:{self.secret}"}

    def _prepare(self) -> None:
        self._ask("PUT", BUCKET, {"restype": "container"})

    def _ask(self, method: str, resource: str, query: Mapping[str, str]) -> bytes:
        """Sends a request that is signed with the account's key."""
        path = f"/{self.account}/{resource}"
        headers = {"x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        # The empty lines stand for the standard headers, of which none is sent.
        lines = [
            method,
            *[""] * 11,
            *(f"{name}:{it}" for name, it in headers.items()),
            f"/{self.account}{path}",
        ]
        lines += (f"{name}:{it}" for name, it in sorted(query.items()))
        signature = hmac.digest(base64.b64decode(self.secret), "\n".join(lines).encode(), "sha256")
        headers["authorization"] = f"SharedKey {self.account}:{base64.b64encode(signature).decode()}"
        return self._send(method, f"{path}?{urlencode(query)}", headers)


class Gcs(Store):
    """fake-gcs-server, which checks no credentials.

    kavka can read from it and delete in it, but cannot write to it: it takes the XML API's PUT only with a
    signed URL, and has none of that API's uploads in parts. So `put` fills the bucket through the JSON API.
    """

    secret = "gcs-token-of-the-tests"

    @property
    def properties(self) -> dict[str, object]:
        return gcs_properties(self.endpoint)

    def objects(self) -> dict[str, int]:
        listing = json.loads(self._send("GET", f"/storage/v1/b/{BUCKET}/o", {}))
        return {item["name"]: int(item["size"]) for item in listing.get("items", [])}

    def put(self, key: str, content: bytes) -> None:
        query = urlencode({"uploadType": "media", "name": key})
        self._send("POST", f"/upload/storage/v1/b/{BUCKET}/o?{query}", {}, content)

    def _command(self) -> tuple[Sequence[object], Mapping[str, str]]:
        module = f"github.com/fsouza/fake-gcs-server@v{FAKE_GCS_SERVER_VERSION}"
        folder = _install(f"fake-gcs-server-{FAKE_GCS_SERVER_VERSION}", "go", lambda _: ["install", module])
        options = {
            "scheme": "http",
            "host": HOST,
            "port": self.port,
            "public-host": f"{HOST}:{self.port}",
            "filesystem-root": self.directory / "buckets",
        }
        return [folder / "fake-gcs-server", *_flags(options)], {}

    def _prepare(self) -> None:
        self._send("POST", "/storage/v1/b", {}, json.dumps({"name": BUCKET}).encode())
