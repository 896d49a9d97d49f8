"""Clusters with TLS, with SCRAM and with both: who gets in, from inside and from outside."""

import base64
import contextlib
import http.client
import socket
import ssl
import struct
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from control_plane import ControlPlane
from name_server import OUTSIDE
from release import Release
from tools import attempt, run, wait_until

from certificates import Authority, Identity
from load import PARTITIONS, Ledger

PASSWORD = "a, b=[c] \"d\" 'e' \\n ${f:g} $(h) & é\n#i\n"
NODES = {"password": f"{PASSWORD} of the nodes"}
APP_ACLS = [["--allow-principal", "User:app", "--producer", "--consumer", "--topic=ledger", "--group=ledger"]]
SCRAM = {"enabled": True, "nodes": {"secretName": "nodes"}, "users": {"app": {"secretName": "app"}}}
APP_LOGIN = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "app", "sasl.password": PASSWORD}
# DescribeCluster 0, which brokers and controllers answer for every client that is in, if only with an error.
REQUEST = struct.pack(">ihhihb", 13, 60, 0, 1, -1, 0) + b"\0\0"


def _issue(release: Release, authority: Authority, secret: str, hosts: str) -> Identity:
    identity = authority.issue("kavka", hosts)
    # By default, cert-manager does not write its keys as PKCS#8.
    key = run("openssl", "pkey", "-traditional", "-in", identity.key)
    content = {"tls.crt": identity.certificate.read_text(), "ca.crt": authority.certificate.read_text()}
    release.put_secret(secret, content | {"tls.key": key})
    return identity


def _issue_inside(release: Release, authority: Authority) -> Identity:
    return _issue(release, authority, "tls", f"DNS:{release.bootstrap_host},DNS:*.{release.domain}")


def _is_answered(host: str, port: int, context: ssl.SSLContext | None) -> bool:
    with socket.create_connection((host, port), timeout=30) as plain:
        with contextlib.suppress(ssl.SSLError, ConnectionError):
            with context.wrap_socket(plain, server_hostname=host) if context else plain as connection:
                connection.sendall(REQUEST)
                return connection.recv(8)[4:] == struct.pack(">i", 1)
    return False


def _shows(host: str, port: int, identity: Identity) -> bool:
    shown = ssl.get_server_certificate((host, port))
    return shown.split() == identity.certificate.read_text().split()


def _as_user(release: Release, pod: str, settings: str, *arguments: str) -> str:
    """All that a tool prints with the pod's own profile and these lines after it."""
    script = 'cat /run/kavka/default.properties - >/tmp/user && kavka "$@" --command-config /tmp/user'
    command = ["kubectl", "-n", release.namespace, "exec", "-i", pod, "--", "bash", "-c", script, "-"]
    done = attempt(*command, *arguments, stdin=settings)
    return done.stdout + done.stderr


def _register(release: Release, authority: Authority, login: str, subject: str) -> int:
    """Returns the status with which the schema registry answers through the Service."""
    connection = http.client.HTTPSConnection(release.bootstrap_host, 8081, context=authority.client_context())
    with contextlib.closing(connection):
        headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
        connection.request("POST", f"/subjects/{subject}/versions", r'{"schema": "\"long\""}', headers)
        return connection.getresponse().status


def tls_and_scram(kubernetes: ControlPlane) -> Iterator[str]:
    yield "install with TLS, SCRAM, node ports and metrics"
    release = Release(kubernetes, "both")
    inside, public = (Authority(kubernetes.directory / name) for name in ("inside", "public"))
    _issue_inside(release, inside)
    _issue(release, public, "public", f"DNS:*.{OUTSIDE}")
    release.put_secret("nodes", NODES)
    release.put_secret("app", {"password": PASSWORD})
    external = {
        "enabled": True,
        "type": "NodePort",
        "host": f"kafka-{{id}}.{OUTSIDE}",
        "tlsSecretName": "public",
    }
    tls = {"enabled": True, "secretName": "tls"}
    release.values["schemaRegistry"] = {"enabled": True}
    release.deploy(tls=tls, scram=SCRAM, acls={"add": APP_ACLS}, external=external, metrics={"enabled": True})
    hosts = [f"{pod}.{release.domain}" for pod in release.pods()]
    outside = [(f"kafka-{node}.{OUTSIDE}", 30000 + node) for node in range(3)]
    with urllib.request.urlopen(f"http://{hosts[0]}:9404/metrics") as page:
        assert b"kafka_server_replicamanager_partitioncount" in page.read()

    yield "an outside client reaches every leader"
    release.kavka("topics", "--create", "--topic", "ledger", "--partitions", PARTITIONS)
    client = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(public.certificate)}
    ledger = Ledger("ledger", client | APP_LOGIN | {"bootstrap.servers": "{}:{}".format(*outside[0])})
    ledger.write()
    assert ledger.leaders() == {f"{host}:{port}" for host, port in outside}

    yield "the schema registry asks for a login, and obeys the ACLs"
    app = f"app:{PASSWORD}"
    wait_until("a schema is registered", lambda: _register(release, inside, app, "ledger-value") == 200)
    assert _register(release, inside, app, "other-value") == 403
    assert _register(release, inside, "app:guess", "ledger-value") == 401

    yield "strangers are refused, and no process shows a password"
    for host in hosts:
        for port in (9092, 9093):
            assert not _is_answered(host, port, None) and not _is_answered(
                host, port, inside.client_context()
            )
    assert not any(_is_answered(host, port, public.client_context()) for host, port in outside)
    login = "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required "
    guess = _as_user(release, "kavka-0", f'{login}username="app" password="guess";', "topics", "--list")
    assert "Authentication failed" in guess, guess
    quoted = PASSWORD.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n").replace("\\", "\\\\")
    own = f'{login}username="app" password="{quoted}";'
    denial = _as_user(release, "kavka-0", own, "topics", "--create", "--topic", "other")
    assert "Authorization failed" in denial, denial
    for arguments in Path("/proc").glob("*/cmdline"):
        with contextlib.suppress(OSError):
            assert b"password=" not in arguments.read_bytes()

    yield "renewed certificates are served without a restart"
    renewed, renewed_public = (
        _issue_inside(release, inside),
        _issue(release, public, "public", f"DNS:*.{OUTSIDE}"),
    )
    ports = [(host, port, renewed) for host in hosts for port in (9092, 9093)]
    ports += [(host, port, renewed_public) for host, port in outside]
    wait_until("all listeners show the new certificates", lambda: all(_shows(*each) for each in ports))
    ledger.write()

    yield "refuse a Secret that is missing"
    release.expect_refusal("external-tls is missing", external=external | {"tlsSecretName": "absent"})
    yield "upgrade under load from outside, and forbid a founding"
    with ledger.under_load():
        release.deploy(controllers={"mayFound": False})
    yield "wipe the volume of kavka-0"
    before = release.voters()
    release.wipe("kavka-0", ["kavka-0"])
    after = release.voters()
    assert after[0] != before[0] and after | {0: before[0]} == before, (before, after)
    ledger.verify()
    yield "remove the user and some ACLs from the values"
    release.kavka("acls", "--add", "--allow-principal=User:other", "--operation=Read", "--topic=ledger")
    kept = [["--allow-principal=User:app", "--producer", "--topic=ledger"]]
    release.deploy(scram=SCRAM | {"users": {}}, acls={"add": kept})
    acls = release.kavka("acls", "--list")
    assert acls.count("User:app") == 3 and "User:other" in acls, acls
    assert "SCRAM" not in release.kavka("configs", "--describe", "--user", "app")
    yield "uninstall"
    release.uninstall()


def tls_alone(kubernetes: ControlPlane) -> Iterator[str]:
    yield "install dedicated controllers and a broker with TLS alone"
    release = Release(kubernetes, "tls")
    authority, foreign = (Authority(kubernetes.directory / name) for name in ("own", "foreign"))
    _issue_inside(release, authority)
    release.deploy(
        controllers={"dedicated": True},
        brokerSets={"a": {"firstId": 100, "replicas": 1}},
        tls={"enabled": True, "secretName": "tls", "nodeSubject": "CN=kavka"},
        acls={"add": [[flag.replace("User:", "User:CN=") for flag in APP_ACLS[0]]]},
    )
    release.kavka("topics", "--create", "--topic", "ledger", "--partitions", PARTITIONS)
    yield "only a certificate of the authority gets in"
    app = authority.issue("app")
    for pod, port in (("kavka-0", 9093), ("kavka-a-100", 9092)):
        host = f"{pod}.{release.domain}"
        assert _is_answered(host, port, authority.client_context(app))
        strangers = [None, authority.client_context(), authority.client_context(foreign.issue("kavka"))]
        assert not any(_is_answered(host, port, context) for context in strangers)
    files = {"ca": authority.certificate, "key": app.key, "certificate": app.certificate}
    client = {f"ssl.{name}.location": str(path) for name, path in files.items()}
    client |= {"security.protocol": "SSL", "bootstrap.servers": f"{release.bootstrap_host}:9092"}
    ledger = Ledger("ledger", client)
    ledger.write()
    ledger.verify()
    yield "refuse another subject for the nodes"
    release.expect_refusal(
        "Put both into acls.superUsers", tls=release.values["tls"] | {"nodeSubject": "CN=x"}
    )
    yield "the liveness probe notices a process that hangs"
    assert release.is_live("kavka-0") and release.is_live("kavka-a-100")
    assert release.zombies("kavka-0") == 0
    with release.frozen("kavka-a-100"):
        assert not release.is_live("kavka-a-100")
    yield "uninstall"
    release.uninstall()


def scram_alone(kubernetes: ControlPlane) -> Iterator[str]:
    yield "install one node with SCRAM alone"
    release = Release(kubernetes, "scram")
    release.put_secret("nodes", NODES)
    release.put_secret("app", {"password": PASSWORD})
    release.deploy(controllers={"replicas": 1}, scram=SCRAM, acls={"superUsers": ["User:app"]})
    assert not any(_is_answered(f"kavka-0.{release.domain}", port, None) for port in (9092, 9093))
    release.kavka("topics", "--create", "--topic", "ledger", "--partitions", PARTITIONS)
    client = {"security.protocol": "SASL_PLAINTEXT", "bootstrap.servers": f"{release.bootstrap_host}:9092"}
    ledger = Ledger("ledger", client | APP_LOGIN)
    ledger.write()
    yield "grow it to three controllers, once its stored min ISR is raised"
    release.expect_refusal("has stored min.insync.replicas=1", controllers={"replicas": 3})
    release.kavka("configs", "--alter", "--broker-defaults", "--add-config", "min.insync.replicas=2")
    ledger.write()
    release.deploy(controllers={"replicas": 3}, acls={"superUsers": ["User:app", "User:kavka-nodes"]})
    assert sorted(release.voters()) == [0, 1, 2]
    yield "switch the nodes to another user, and delete the first"
    release.deploy(scram={"enabled": True, "nodes": {"user": "app", "secretName": "app"}})
    release.kavka("configs", "--alter", "--user", "kavka-nodes", "--delete-config", "SCRAM-SHA-512")
    ledger.write()
    ledger.verify()
    yield "uninstall"
    release.uninstall()
