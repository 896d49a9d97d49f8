"""kavka's own tools try each way to log in of the client matrix, and a wrong credential fails at once."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import servers
from client_cases import Case, MatrixNode
from secured import PLAIN_MODULE, SCRAM_MODULE, jaas

OAUTH = "org.apache.kafka.common.security.oauthbearer"
TOPIC = "matrix-tools"
# A tool that took a refusal for a passing failure would try for a minute.
SECONDS_MAX = 20
# The cases that must fail, with what their one line must say.
CAUSES = {
    "no client certificate": "TLS handshake failed",
    "expired client certificate": "TLS handshake failed",
    "foreign client certificate": "TLS handshake failed",
    "expired node certificate": "valid only from",
    "foreign node certificate": "not in the trust store",
    "wrong host name": "is not for the host",
    "PLAIN with a wrong password": "Invalid username or password",
    "SCRAM-SHA-256 with a wrong password": "invalid credentials",
    "SCRAM-SHA-512 with a wrong password": "invalid credentials",
    "revoked user": "invalid credentials",
    "mechanism that is not enabled": "offers only",
    "OAUTHBEARER with an expired token": "OAUTHBEARER login",
    "OAUTHBEARER with a foreign token": "OAUTHBEARER login",
    "expired delegation token": "invalid credentials",
}

Properties = dict[str, object]


def login_of(cluster: MatrixNode, case: Case) -> Properties:
    if case.mechanism == "GSSAPI":
        return {"sasl.jaas.config": cluster.kdc.jaas(case.user), "sasl.kerberos.service.name": "kafka"}
    if case.mechanism == "OAUTHBEARER":
        return {
            "sasl.jaas.config": jaas(f"{OAUTH}.OAuthBearerLoginModule"),
            "sasl.login.callback.handler.class": f"{OAUTH}.OAuthBearerLoginCallbackHandler",
            "sasl.oauthbearer.token.endpoint.url": cluster.provider.token_url,
            "sasl.oauthbearer.client.credentials.client.id": case.user,
            "sasl.oauthbearer.client.credentials.client.secret": case.password,
        }
    module = PLAIN_MODULE if case.mechanism == "PLAIN" else SCRAM_MODULE
    options = {"tokenauth": "true"} if case.is_delegated else {}
    return {"sasl.jaas.config": jaas(module, username=case.user, password=case.password, **options)}


def properties_of(cluster: MatrixNode, case: Case) -> Properties:
    properties = cluster.authority.trust_store() | {
        "bootstrap.servers": cluster.address(case.listener),
        "security.protocol": cluster.protocols[case.listener],
    }
    if case.key:
        properties |= {
            "ssl.keystore.type": "PEM",
            "ssl.keystore.key": Path(case.key).read_text().replace("\n", "\\n"),
            "ssl.keystore.certificate.chain": Path(case.certificate).read_text().replace("\n", "\\n"),
        }
    if case.mechanism:
        properties |= {"sasl.mechanism": case.mechanism, **login_of(cluster, case)}
    return properties


def attempts(cluster: MatrixNode, cases: list[Case]) -> Iterator[tuple[str, Properties, str]]:
    """Each has a name, the client's properties, and the cause of its failure if it must fail."""

    def of(listener: str, mechanism: str = "") -> Properties:
        return properties_of(cluster, Case("", listener, mechanism))

    for case in cases:
        yield case.name, properties_of(cluster, case), CAUSES.get(case.name, "")
    for kind in ("JKS", "PKCS12", "PEM"):
        stores = cluster.authority.issue("writer").key_store(kind) | cluster.authority.trust_store(kind)
        yield f"{kind} stores", of("MUTUAL") | stores, ""
        if kind != "PEM":
            yield f"{kind} locked", of("MUTUAL") | stores | {"ssl.keystore.password": "other"}, "password"
    yield "JAAS file", {key: value for key, value in of("SASL_SSL", "PLAIN").items() if "jaas" not in key}, ""
    secret: Properties = {"sasl.oauthbearer.client.credentials.client.secret": "not-the-secret"}
    yield "wrong client secret", of("SASL_SSL", "OAUTHBEARER") | secret, "OAUTHBEARER login"
    stranger: Properties = {"sasl.jaas.config": cluster.kdc.jaas("writer").replace('"writer@', '"other@')}
    yield "principal without a key", of("SASL_SSL", "GSSAPI") | stranger, "other@"
    yield "plaintext at a TLS port", of("MUTUAL") | {"security.protocol": "PLAINTEXT"}, "uses TLS"


def check_logins(cluster: MatrixNode, cases: list[Case]) -> None:
    cluster.create_topic(TOPIC)
    config, jaas_file = cluster.directory / "tool.properties", cluster.directory / "tool.jaas"
    jaas_file.write_text(f"KafkaClient {{ {login_of(cluster, Case('', '', 'PLAIN'))['sasl.jaas.config']} }};")
    link = cluster.directory / "kafka-topics.sh"
    link.symlink_to(Path(servers.kavka_binary()).resolve())
    options = [
        cluster.kdc.jvm_flag,
        cluster.provider.jvm_flag,
        f"-Djava.security.auth.login.config={jaas_file}",
    ]
    environment = os.environ | cluster.kdc.environment | {"KAFKA_OPTS": " ".join(options)}
    del environment["KRB5_CONFIG"]
    command = [str(link), "--list", "--topic", TOPIC, "--command-config", str(config)]
    faults = []
    for name, properties, cause in attempts(cluster, cases):
        config.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=SECONDS_MAX)
        lines = (done.stderr if cause else done.stdout + done.stderr).splitlines()
        print(f"{name}: {lines}")
        if cause:
            is_right = done.returncode == 1 and len(lines) == 1 and cause in lines[0]
        else:
            is_right = (done.returncode, lines) == (0, ["" if "without permissions" in name else TOPIC])
        if not is_right:
            faults.append(name)
    assert not faults, faults
