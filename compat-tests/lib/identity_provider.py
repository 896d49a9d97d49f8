"""An OAuth identity provider on a free loopback port, with a JWKS and a token endpoint. openssl signs for it.

    with IdentityProvider() as provider:
        properties = provider.listener_properties("CLIENT")
        token = provider.token("writer")

The token endpoint takes any client id with `provider.client_secret`, and the id becomes the subject.
The ids `expired` and `foreign` get tokens that a node must refuse.
"""

import base64
import contextlib
import functools
import http.server
import json
import os
import shutil
import ssl
import subprocess
import tempfile
import threading
import time
import urllib.parse
from collections.abc import Mapping
from pathlib import Path
from typing import Any

AUDIENCE = "kafka"
ISSUER = "https://issuer.test"
PACKAGE = "org.apache.kafka.common.security.oauthbearer"
LOGIN_MODULE = f"{PACKAGE}.OAuthBearerLoginModule"
LOGIN_HANDLER = f"{PACKAGE}.OAuthBearerLoginCallbackHandler"
VALIDATOR_HANDLER = f"{PACKAGE}.OAuthBearerValidatorCallbackHandler"
CURVE_BYTES = {"P-256": 32, "P-384": 48}


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def signing_input(header: Mapping[str, object], claims: Mapping[str, object]) -> str:
    """The first two parts of a token. A value of None is left out."""
    parts = ({key: value for key, value in part.items() if value is not None} for part in (header, claims))
    return ".".join(encode(json.dumps(part).encode()) for part in parts)


def openssl(*arguments: object, data: bytes = b"") -> bytes:
    command = ["openssl", *map(str, arguments)]
    return subprocess.run(command, input=data, capture_output=True, check=True).stdout


class SigningKey:
    """A new private key in a PEM file. Its kind is RSA, P-256, P-384 or Ed25519."""

    def __init__(self, path: Path, kind: str = "RSA") -> None:
        self.path = path
        self.kind = kind
        algorithm = ["EC", "-pkeyopt", f"ec_paramgen_curve:{kind}"] if kind in CURVE_BYTES else [kind]
        openssl("genpkey", "-algorithm", *algorithm, "-out", path)

    def jwk(self) -> dict[str, object]:
        if self.kind == "RSA":
            modulus = openssl("rsa", "-in", self.path, "-noout", "-modulus").decode().partition("=")[2]
            return {"kty": "RSA", "n": encode(bytes.fromhex(modulus)), "e": "AQAB"}
        # The point is at the end of the encoding.
        public = openssl("pkey", "-in", self.path, "-pubout", "-outform", "DER")
        if size := CURVE_BYTES.get(self.kind):
            x, y = public[-2 * size : -size], public[-size:]
            return {"kty": "EC", "crv": self.kind, "x": encode(x), "y": encode(y)}
        return {"kty": "OKP", "crv": self.kind, "x": encode(public[-32:])}

    def sign(self, text: str, algorithm: str = "RS256") -> str:
        """Appends the signature to the first two parts of a token."""
        return f"{text}.{encode(self._signature(text.encode(), algorithm))}"

    def _signature(self, data: bytes, algorithm: str) -> bytes:
        if algorithm == "EdDSA":
            with tempfile.NamedTemporaryFile(buffering=0) as file:
                file.write(data)
                return openssl("pkeyutl", "-sign", "-rawin", "-inkey", self.path, "-in", file.name)
        pss = ["-sigopt", "rsa_padding_mode:pss", "-sigopt", "rsa_pss_saltlen:digest"]
        options = pss if algorithm.startswith("PS") else []
        signature = openssl("dgst", f"-sha{algorithm[2:]}", "-sign", self.path, *options, data=data)
        if size := CURVE_BYTES.get(self.kind):
            # openssl writes a DER sequence of two integers, and JWS wants them with a fixed width.
            end = 4 + signature[3]
            numbers = (signature[4:end], signature[end + 2 :])
            return b"".join(int.from_bytes(number).to_bytes(size) for number in numbers)
        return signature


class IdentityProvider:
    """With `https`, it serves the self-signed PEM file `certificate`."""

    def __init__(self, https: bool = False) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="kavka-identity-"))
        self.certificate = self.directory / "certificate.pem"
        self.client_secret = os.urandom(12).hex()
        self.lifetime_seconds = 3600
        self.keys: dict[str, SigningKey] = {}
        self.jwks: list[dict[str, object]] = []
        # The subjects of the tokens that the endpoint has handed out.
        self.granted: list[str] = []
        self.add_key("rsa")
        self._server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(_Handler, self))
        if https:
            self._serve_https()
        address = f"{'https' if https else 'http'}://127.0.0.1:{self._server.server_port}"
        self.jwks_url = f"{address}/jwks"
        self.token_url = f"{address}/token"
        # Apache Kafka's nodes and clients open only the addresses that this flag lists.
        self.jvm_flag = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={self.jwks_url},{self.token_url}"

    def __enter__(self) -> IdentityProvider:
        threading.Thread(target=self._server.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()
        shutil.rmtree(self.directory, ignore_errors=True)

    def listener_properties(self, listener: str) -> dict[str, object]:
        """The properties with which a listener checks tokens. It must also enable OAUTHBEARER."""
        prefix = f"listener.name.{listener.lower()}.oauthbearer.sasl"
        return {
            f"{prefix}.jaas.config": f"{LOGIN_MODULE} required;",
            f"{prefix}.server.callback.handler.class": VALIDATOR_HANDLER,
            f"{prefix}.oauthbearer.jwks.endpoint.url": self.jwks_url,
            f"{prefix}.oauthbearer.expected.audience": AUDIENCE,
            f"{prefix}.oauthbearer.expected.issuer": ISSUER,
        }

    def add_key(self, key_id: str, kind: str = "RSA") -> None:
        self.keys[key_id] = SigningKey(self.directory / f"{key_id}.pem", kind)
        self.jwks.append({"kid": key_id, "use": "sig", **self.keys[key_id].jwk()})

    @functools.cached_property
    def client_key(self) -> SigningKey:
        """A key that is not in the JWKS. The token endpoint takes the assertions that it signs."""
        return SigningKey(self.directory / "client.pem")

    def claims(self, subject: str) -> dict[str, object]:
        now = int(time.time())
        expiry = now + self.lifetime_seconds
        return {"sub": subject, "iss": ISSUER, "aud": AUDIENCE, "scope": "kafka", "iat": now, "exp": expiry}

    def token(
        self,
        subject: str,
        claims: Mapping[str, object] | None = None,
        *,
        key_id: str = "rsa",
        algorithm: str = "RS256",
        header: Mapping[str, object] | None = None,
    ) -> str:
        """A good token, unless `claims` or `header` change it. None removes an entry."""
        text = signing_input(
            {"alg": algorithm, "kid": key_id, **(header or {})}, {**self.claims(subject), **(claims or {})}
        )
        return self.keys[key_id].sign(text, algorithm)

    def expired_token(self, subject: str) -> str:
        now = int(time.time())
        return self.token(subject, {"iat": now - 7200, "exp": now - 3600})

    def foreign_token(self, subject: str) -> str:
        """A token that names a key of the JWKS and is signed by another."""
        return self.client_key.sign(signing_input({"alg": "RS256", "kid": "rsa"}, self.claims(subject)))

    def grant(self, authorization: str, form: Mapping[str, str]) -> str | None:
        """The token for a request to the token endpoint, or None if the request is refused."""
        is_client_grant = form.get("grant_type") == "client_credentials"
        if assertion := form.get("client_assertion" if is_client_grant else "assertion"):
            text = assertion.rpartition(".")[0]
            # An RS256 signature depends only on the key and the text.
            is_valid = self.client_key.sign(text) == assertion
            subject = json.loads(base64.urlsafe_b64decode(text.split(".")[1] + "=="))["sub"]
        else:
            subject, _, secret = base64.b64decode(authorization.partition(" ")[2]).decode().partition(":")
            is_valid = is_client_grant and secret == self.client_secret
        if not is_valid:
            return None
        self.granted.append(subject)
        refusable = {"expired": self.expired_token, "foreign": self.foreign_token}
        return refusable[subject](subject) if subject in refusable else self.token(subject)

    def _serve_https(self) -> None:
        key = SigningKey(self.directory / "https.pem", "P-256").path
        names = ["-subj", "/CN=issuer", "-addext", "subjectAltName=IP:127.0.0.1"]
        openssl("req", "-x509", "-key", key, *names, "-out", self.certificate)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate, key)
        # A handshake during the accept would let one silent client stop the server.
        self._server.socket = context.wrap_socket(
            self._server.socket, server_side=True, do_handshake_on_connect=False
        )


class _Handler(http.server.BaseHTTPRequestHandler):
    def __init__(self, provider: IdentityProvider, *arguments: Any) -> None:
        self._provider = provider
        super().__init__(*arguments)

    def handle(self) -> None:
        # A node that distrusts the certificate breaks the handshake off.
        with contextlib.suppress(OSError):
            super().handle()

    def do_GET(self) -> None:
        self._respond(200, {"keys": self._provider.jwks})

    def do_POST(self) -> None:
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        if token := self._provider.grant(self.headers.get("Authorization", ""), form):
            lifetime = self._provider.lifetime_seconds
            self._respond(200, {"access_token": token, "token_type": "Bearer", "expires_in": lifetime})
        else:
            self._respond(401, {"error": "invalid_client"})

    def log_message(self, format: str, *arguments: Any) -> None:
        """Keeps the requests out of the test's output."""

    def _respond(self, status: int, content: object) -> None:
        body = json.dumps(content).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
