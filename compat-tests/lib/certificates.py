"""Makes keys, certificates and key stores while a test runs, with the tools that operators use."""

import dataclasses
import ssl
import subprocess
from pathlib import Path

import servers

STORE_PASSWORD = "store-secret"
# `kavka status` reports a certificate that ends within 30 days.
_VALIDITY = ["-days", "365"]
_NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
_AUTHORITY_CONFIG = """\
[ca]
default_ca = test
[test]
database = index
new_certs_dir = .
rand_serial = yes
default_md = sha256
unique_subject = no
copy_extensions = copy
policy = any
[any]
organizationName = optional
commonName = supplied
"""


def _run(directory: Path, *command: object) -> None:
    done = subprocess.run(list(map(str, command)), cwd=directory, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"{command} failed:\n{done.stdout}{done.stderr}")


def _keytool(directory: Path, *arguments: object) -> None:
    _run(directory, "keytool", *(f"-J{flag}" for flag in servers.QUICK_START), *arguments, "-noprompt")


@dataclasses.dataclass(frozen=True)
class Identity:
    """A key and its certificate, each in a PEM file."""

    key: Path
    certificate: Path

    def key_store(self, store_type: str = "PEM") -> dict[str, object]:
        """Writes a key store and returns the properties that name it."""
        path = self.key.with_suffix(f".{store_type.lower()}")
        properties: dict[str, object] = {"ssl.keystore.type": store_type, "ssl.keystore.location": path}
        if store_type == "PEM":
            path.write_text(self.key.read_text() + self.certificate.read_text())
            return properties
        pkcs12 = path.with_suffix(".pkcs12")
        files = ["-inkey", self.key, "-in", self.certificate, "-out", pkcs12]
        _run(path.parent, "openssl", "pkcs12", "-export", *files, "-passout", f"pass:{STORE_PASSWORD}")
        if store_type == "JKS":
            source = ["-srckeystore", pkcs12, "-srcstorepass", STORE_PASSWORD]
            target = ["-destkeystore", path, "-deststorepass", STORE_PASSWORD, "-deststoretype", "JKS"]
            _keytool(path.parent, "-importkeystore", *source, *target)
        return properties | {"ssl.keystore.password": STORE_PASSWORD}


class Authority:
    """A certificate authority, which is named after the directory that holds its files."""

    def __init__(self, directory: Path, only_below: str | None = None) -> None:
        self._directory = directory
        self.certificate = directory / "ca.crt"
        directory.mkdir(parents=True)
        (directory / "ca.cnf").write_text(_AUTHORITY_CONFIG)
        (directory / "index").touch()
        content = ["-subj", f"/CN={directory.name}", "-addext", "keyUsage=critical,keyCertSign", *_VALIDITY]
        if only_below:
            content += ["-addext", f"nameConstraints=critical,permitted;DNS:{only_below}"]
        _run(directory, "openssl", "req", "-x509", *_NEW_KEY, *content, "-keyout", "ca.key", "-out", "ca.crt")

    def issue(self, name: str, hosts: str = "DNS:localhost,IP:127.0.0.1", expired: bool = False) -> Identity:
        """A new key with a certificate for the subject CN=<name>."""
        stem = f"{name}-{len(list(self._directory.glob('*.key')))}"
        identity = Identity(self._directory / f"{stem}.key", self._directory / f"{stem}.crt")
        content = ["-subj", f"/CN={name}", "-addext", f"subjectAltName={hosts}"]
        _run(self._directory, "openssl", "req", *_NEW_KEY, *content, "-keyout", identity.key, "-out", "csr")
        dates = [
            "-startdate",
            "200101000000Z",
            *(["-enddate", "200102000000Z"] if expired else _VALIDITY),
        ]
        signer = ["-config", "ca.cnf", "-cert", "ca.crt", "-keyfile", "ca.key", "-batch", "-notext"]
        _run(self._directory, "openssl", "ca", *signer, *dates, "-in", "csr", "-out", identity.certificate)
        return identity

    def trust_store(self, store_type: str = "PEM") -> dict[str, object]:
        """Writes a trust store and returns the properties that name it."""
        if store_type == "PEM":
            return {"ssl.truststore.type": "PEM", "ssl.truststore.location": self.certificate}
        path = self.certificate.with_suffix(f".{store_type.lower()}")
        if not path.exists():
            target = ["-keystore", path, "-storepass", STORE_PASSWORD, "-storetype", store_type]
            _keytool(self._directory, "-importcert", "-file", self.certificate, *target)
        return {
            "ssl.truststore.type": store_type,
            "ssl.truststore.location": path,
            "ssl.truststore.password": STORE_PASSWORD,
        }

    def client_context(self, identity: Identity | None = None) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.certificate)
        if identity:
            context.load_cert_chain(identity.certificate, identity.key)
        return context
