"""The stores that keytool and openssl write, the certificates that Java takes or refuses, and its guards."""

import shlex
import ssl
import subprocess
from pathlib import Path

import servers
import wire
from cluster import APACHE, wait_for
from results import check
from secured import Properties, SecuredNode
from transcript import KIND, Lines, compare

PASSWORD = "store-secret"
KEY_PASSWORD = {"ssl.key.password": "key-secret"}
EC = "ec -pkeyopt ec_paramgen_curve:P-256"
P521 = "ec -pkeyopt ec_paramgen_curve:P-521"
PSS_KEY = "rsa-pss -pkeyopt rsa_keygen_bits:2048"
PSS = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen"
AUTHORITY = "basicConstraints=critical,CA:TRUE"
VERSIONS = (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)
FORBIDDEN = """
jdk.certpath.disabledAlgorithms=MD2, MD5, SHA1 usage TLSClient, SHA256 jdkCA & usage TLSServer, EdDSA
jdk.tls.disabledAlgorithms=TLSv1.2, EC keySize > 384, include jdk.disabled.namedCurves
jdk.disabled.namedCurves=secp384r1
"""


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
    issue("p384-middle", extension=AUTHORITY, key="ec -pkeyopt ec_paramgen_curve:P-384")
    issue("p521-middle", extension=AUTHORITY, key=P521)
    issue("pss-middle", extension=AUTHORITY, key=PSS_KEY)
    issue("short-middle", extension=AUTHORITY, key="rsa:2047")
    issue("teams", extension=f"{AUTHORITY}\nnameConstraints=excluded;dirName:team\n[team]\nO=Team")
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
        issue("pss", sign=f"{PSS}:digest"),
        issue("pss-long-salt", sign=f"{PSS}:max"),
        issue("p521", key=P521),
        issue("ecdsa-sha512", "middle", sign="-sha512"),
        issue("rsa-2047", key="rsa:2047"),
        issue("rsa-2047-sha384", "short-middle", sign="-sha384"),
        issue("rsa-2047-long-salt", "short-middle", sign=f"{PSS}:max"),
        issue("ed25519", key="ed25519"),
        issue("expired", sign="-days -1"),
        issue("self-signed", "self-signed", subject="/CN=root"),
        issue("server-only", extension="extendedKeyUsage=serverAuth"),
        issue("any-usage", extension="extendedKeyUsage=anyExtendedKeyUsage"),
        issue("netscape-server", extension="nsCertType=server"),
        issue("unknown-critical", extension="1.2.3=critical,DER:0500"),
        issue("x.a.test", "constrained"),
        issue("x.b.test", "constrained"),
        issue("no_host", "constrained"),
        issue("other-team", "teams", subject="/O=Teams/CN=other-team"),
        issue("excluded-team", "teams", subject="/O=team /CN=excluded-team"),
        *(issue(f"below-{kind}", f"{kind}-middle") for kind in ("p384", "p521", "pss", "short")),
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
    (files.directory / "line-end.p12").write_bytes((files.directory / "openssl.p12").read_bytes() + b"\n")
    files.run("openssl x509 -in root.crt -addtrust clientAuth -out trusted-label.pem")
    lines = (files.directory / "pinned-authority.crt").read_text().splitlines(keepends=True)
    (files.directory / "comment").write_text("".join(f"# {line}" for line in lines))
    files.join("commented.pem", "comment", "root.crt")
    files.issue("odd-rsa", key="rsa:2560 -pkeyopt rsa_keygen_pubexp:3")
    files.join("odd-rsa.pem", "odd-rsa.key", "odd-rsa.crt")
    files.keytool("-genkeypair -keyalg EC -groupname secp521r1 -dname CN=node -keystore p521.p12")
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
        "LINE_END": files.store("keystore", "line-end.p12", "PKCS12"),
        "P521": files.store("keystore", "p521.p12", "PKCS12"),
        "ODD_RSA": files.store("keystore", "odd-rsa.pem", "PEM", None),
        "TRUSTED_LABEL": files.store("truststore", "trusted-label.pem", "PEM", None),
        "COMMENTED": files.store("truststore", "commented.pem", "PEM", None),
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
    except ssl.SSLError, ConnectionError, EOFError:
        return "refused"
    return str(answer["principalName"]).replace(" ", "_")


def answers(cluster: SecuredNode, files: Files, cases: list[tuple[str, str]]) -> Lines:
    for listener, client in cases:
        names = [principal(cluster.address(listener), files.directory / client, each) for each in VERSIONS]
        yield f"{listener} {client}: {' | '.join(dict.fromkeys(names))}"


def new_node() -> SecuredNode:
    return SecuredNode(KIND, {"delegation.token.secret.key": "token-secret", "num.network.threads": 1})


def compare_guards(files: Files) -> None:
    cluster = new_node()
    (files.directory / "java.security").write_text(FORBIDDEN)
    cluster.node.system_properties |= {
        "java.security.properties": str(files.directory / "java.security"),
        "jdk.tls.maxCertificateChainLength": "3",
    }
    trust_store = files.store("truststore", "trusted.pem", "PEM", None)
    cluster.listen("GUARDED", "SSL", {"ssl.client.auth": "required"}, trust_store)
    files.join("reader-padded.crt", "reader.crt", "root.crt", "root.crt")
    files.join("reader-padded.key", "reader.key")
    clients = ("reader", "pss", "sha1", "ed25519", "p521", "below-p384", "below-middle", "reader-padded")
    with cluster:
        compare(cluster, "guards", answers(cluster, files, [("GUARDED", client) for client in clients]))


def no_key_is_silently_anonymous(cluster: SecuredNode, files: Files) -> None:
    cases = [("REQUESTED", files.issue("small", key="rsa:1024")), ("REQUESTED", "pss-key"), ("PSS", "reader")]
    seen = [line.split(": ")[1] for line in answers(cluster, files, cases)]
    assert seen == ["refused", "ANONYMOUS | CN=pss-key", "refused | CN=reader"], seen
    lines = ('"CN=small" has a key that kavka cannot verify', "cannot ask for a key", "only with TLSv1.3")
    wait_for("the log says why", lambda: all(line in cluster.node.log() for line in lines))


def main() -> None:
    cluster = new_node()
    files = Files(cluster.directory / "stores")
    cases = [("PEM", client) for client in client_certificates(files)]
    for name, settings in listeners(files).items():
        trust_store = files.store("truststore", "trusted.pem", "PEM", None)
        cluster.listen(name, "SSL", {"ssl.client.auth": "required"}, trust_store, settings)
        cases.append((name, "reader"))
    cases += [("TRUST_KEY_STORE", "node"), ("MAPPED", "node"), ("REQUESTED", "self-signed")]
    cases += [("REQUESTED", "p521"), ("COMMENTED", "below-pinned-authority")]

    # Whether Apache Kafka reads PBES2 depends on the version of Java, so only kavka is asked.
    if KIND != APACHE:
        cluster.listen("PBES2", "SSL", files.store("keystore", "pbes2.pem", "PEM", None), KEY_PASSWORD)
        files.join("pss-key.pem", f"{files.issue('pss-key', key=PSS_KEY)}.key", "pss-key.crt")
        key_store = files.store("keystore", "pss-key.pem", "PEM", None)
        cluster.listen("PSS", "SSL", {"ssl.client.auth": "required"}, trust_store, key_store)
    with cluster:
        compare(cluster, "stores", answers(cluster, files, cases))
        if KIND != APACHE:
            check("security", "keys that kavka lacks", lambda: no_key_is_silently_anonymous(cluster, files))
        compare_guards(files)
