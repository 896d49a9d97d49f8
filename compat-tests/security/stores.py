"""The key stores that keytool and openssl write, and the client certificates that Java takes or refuses."""

import shlex
import ssl
import subprocess
from pathlib import Path

import servers
import wire
from cluster import APACHE
from secured import Properties, SecuredNode
from transcript import KIND, Lines, compare

PASSWORD = "store-secret"
KEY_PASSWORD = {"ssl.key.password": "key-secret"}
EC = "ec -pkeyopt ec_paramgen_curve:P-256"
AUTHORITY = "basicConstraints=critical,CA:TRUE"


class Files:
    """Makes NAME.key and NAME.crt. A certificate's file also holds its issuers."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        directory.mkdir()

    def run(self, command: str) -> None:
        done = subprocess.run(shlex.split(command), cwd=self.directory, capture_output=True, text=True)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"

    def keytool(self, arguments: str) -> None:
        self.run(f"keytool -J{' -J'.join(servers.QUICK_START)} {arguments} -noprompt -storepass {PASSWORD}")

    def join(self, target: str, *sources: str) -> None:
        (self.directory / target).write_text("".join((self.directory / each).read_text() for each in sources))

    def issue(
        self,
        name: str,
        issuer: str = "root",
        extension: str = "",
        key: str = EC,
        subject: str = "",
        sign: str = "",
    ) -> str:
        """Without an extension, openssl before 3.2 makes a certificate of version 1."""
        subject = shlex.quote(subject or f"/CN={name}")
        self.run(f"openssl req -utf8 -newkey {key} -nodes -subj {subject} -keyout {name}.key -out csr")
        (self.directory / "extensions").write_text(extension)
        sign += " -extfile extensions" if extension else ""
        sign += f" -signkey {name}.key" if issuer == name else f" -CA {issuer}.crt -CAkey {issuer}.key"
        self.run(f"openssl x509 -req -in csr {sign} -out {name}.crt")
        if issuer != name:
            self.join(f"{name}.crt", f"{name}.crt", f"{issuer}.crt")
        return name

    def store(self, kind: str, name: str, store_type: str, password: str | None = PASSWORD) -> Properties:
        settings = {f"ssl.{kind}.type": store_type, f"ssl.{kind}.location": self.directory / name}
        return settings | ({f"ssl.{kind}.password": password} if password else {})


def client_certificates(files: Files) -> list[str]:
    issue = files.issue
    issue("root", "root", AUTHORITY, key="rsa:2048")
    issue("middle", extension=f"{AUTHORITY},pathlen:0")
    issue("lower", "middle", AUTHORITY)
    issue("constrained", extension=f"{AUTHORITY}\nnameConstraints=critical,permitted;DNS:a.test")
    issue("expired-middle", extension=AUTHORITY, sign="-days -1")
    issue("no-signer", extension=f"{AUTHORITY}\nkeyUsage=digitalSignature")
    trusted = [
        issue("pinned-authority", "pinned-authority", AUTHORITY),
        issue("pinned-leaf", "pinned-leaf", "basicConstraints=CA:FALSE\nextendedKeyUsage=serverAuth"),
        issue("pinned-expired", "pinned-expired", AUTHORITY, sign="-days -1"),
    ]
    files.join("trusted.pem", "root.crt", *(f"{name}.crt" for name in trusted))
    return [
        *trusted,
        issue("reader"),
        issue("sha1", sign="-sha1"),
        issue("md5", sign="-md5"),
        issue("pss", sign="-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"),
        issue("ed25519", key="ed25519"),
        issue("expired", sign="-days -1"),
        issue("self-signed", "self-signed", subject="/CN=root"),
        issue("server-only", extension="extendedKeyUsage=serverAuth"),
        issue("any-usage", extension="extendedKeyUsage=anyExtendedKeyUsage"),
        issue("netscape-server", extension="nsCertType=server"),
        issue("unknown-critical", extension="1.2.3=critical,DER:0500"),
        issue("x.a.test", "constrained"),
        issue("x.b.test", "constrained"),
        issue(
            "full-name", subject="/DC=test/C=DE/ST=a/L=b/street=c/O=Ä, Inc./OU=x+UID=y/emailAddress=r@a.test"
        ),
        issue("odd-name", subject=r'/serialNumber=7/title=t/OU= a  b /CN=#a=b\+c;"<d>"\\'),
        *(
            issue(f"below-{issuer}", issuer)
            for issuer in ("middle", "lower", "reader", "expired-middle", "no-signer", *trusted)
        ),
    ]


def listeners(files: Files) -> dict[str, Properties]:
    files.issue("node", "middle", key="rsa:2048")
    export = f"openssl pkcs12 -export -inkey node.key -in node.crt -passout pass:{PASSWORD}"
    files.run(f"{export} -out openssl.p12")
    files.run(f"{export} -legacy -out legacy.p12")
    files.run("openssl pkcs8 -topk8 -in node.key -v1 PBE-SHA1-3DES -passout pass:key-secret -out 3des.key")
    files.run("openssl pkcs8 -topk8 -in node.key -v2 aes-256-cbc -passout pass:key-secret -out pbes2.key")
    files.join("pbes2.pem", "pbes2.key", "node.crt")
    files.join("3des.pem", "3des.key", "node.crt")
    files.keytool("-genkeypair -keyalg EC -dname CN=node -keystore keytool.p12")
    files.keytool(
        "-genkeypair -keyalg RSA -dname CN=node -keystore key.jks -storetype JKS -keypass key-secret"
    )
    files.keytool("-importcert -file root.crt -keystore trust.p12")
    files.keytool("-importcert -file root.crt -keystore trust.jks -storetype JKS")
    return {
        "PEM": {},
        "PEM_3DES": {**files.store("keystore", "3des.pem", "PEM", None), **KEY_PASSWORD},
        "OPENSSL_PKCS12": files.store("keystore", "openssl.p12", "PKCS12"),
        "LEGACY_PKCS12": files.store("keystore", "legacy.p12", "PKCS12"),
        "KEYTOOL_PKCS12_AS_JKS": files.store("keystore", "keytool.p12", "JKS"),
        "JKS_AS_PKCS12": {**files.store("keystore", "key.jks", "PKCS12"), **KEY_PASSWORD},
        "TRUST_PKCS12": files.store("truststore", "trust.p12", "PKCS12"),
        "TRUST_JKS": files.store("truststore", "trust.jks", "JKS"),
        "TRUST_JKS_NO_PASSWORD": files.store("truststore", "trust.jks", "JKS", None),
        "TRUST_KEY_STORE": files.store("truststore", "openssl.p12", "PKCS12"),
        "MAPPED": {"ssl.principal.mapping.rules": "RULE:^CN=r(.*)$/$1$2/U,RULE:.*/x/"},
        "REQUESTED": {"ssl.client.auth": "requested"},
    }


def principal(address: str, identity: Path, version: ssl.TLSVersion) -> str:
    """A new delegation token tells who the node takes the client for."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, version
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.load_cert_chain(f"{identity}.crt", f"{identity}.key")
    try:
        with wire.Connection(address, tls=context) as connection:
            answer = connection.ask("CreateDelegationToken", 2, renewers=[], maxLifetimeMs=-1)
    except (ssl.SSLError, ConnectionError, EOFError):
        return "refused"
    return str(answer["principalName"]).replace(" ", "_")


def main() -> None:
    cluster = SecuredNode(KIND, {"delegation.token.secret.key": "token-secret", "num.network.threads": 1})
    files = Files(cluster.directory / "stores")
    cases = [("PEM", client) for client in client_certificates(files)]
    for name, settings in listeners(files).items():
        trust_store = files.store("truststore", "trusted.pem", "PEM", None)
        cluster.listen(name, "SSL", {"ssl.client.auth": "required"}, trust_store, settings)
        cases.append((name, "reader"))
    cases += [("TRUST_KEY_STORE", "node"), ("MAPPED", "node"), ("REQUESTED", "self-signed")]

    def answers() -> Lines:
        for listener, client in cases:
            versions = (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)
            names = [
                principal(cluster.address(listener), files.directory / client, each) for each in versions
            ]
            yield f"{listener} {client}: {' | '.join(dict.fromkeys(names))}"

    # Whether Apache Kafka reads PBES2 depends on the version of Java, so only kavka is asked.
    if KIND != APACHE:
        cluster.listen("PBES2", "SSL", files.store("keystore", "pbes2.pem", "PEM", None), KEY_PASSWORD)
    with cluster:
        compare(cluster, "stores", answers())
