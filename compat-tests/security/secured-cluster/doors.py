"""Tries the ports of the test's own nodes, with and without each certificate and password."""

import http.client
import itertools
import json
import re
import ssl
from pathlib import Path

import certificates
import wire
from machines import Machines
from results import expect

EXTERNAL, CONTROLLER, INTERNAL, CONSOLE = 9092, 9093, 9094, 9280


def _context(key_store: Path | None = None) -> ssl.SSLContext:
    """It accepts any server, so each refusal is the node's."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if key_store:
        context.load_cert_chain(key_store)
    return context


def _gets_in(address: str, tls: ssl.SSLContext | None, login: tuple[str, str, str] | None) -> bool:
    try:
        with wire.Connection(address, tls=tls, login=login) as connection:
            # Even an answer that denies something counts.
            connection.ask("DescribeCluster", 0)
    except TimeoutError, ConnectionRefusedError:
        raise
    except OSError, EOFError:
        return False
    return True


def _console_shows_topics(host: str, user: str, password: str) -> bool:
    browser = http.client.HTTPSConnection(host, CONSOLE, context=_context())
    headers = {"Origin": f"https://{host}:{CONSOLE}", "Content-Type": "application/x-www-form-urlencoded"}
    browser.request("POST", "/login", f"user={user}&password={password}", headers)
    cookie = browser.getresponse().getheader("Set-Cookie", "").split(";")[0]
    browser.close()
    browser.request("GET", "/topics", headers={"Cookie": cookie})
    return b"orders" in browser.getresponse().read()


def open_ports(machines: Machines, n: int) -> set[int]:
    sockets = machines.type(f"{' '.join(machines.nodes[n].wrapper)} ss -Hltn")
    return {int(port) for port in re.findall(r":(\d+) ", sockets)}


def shows(machines: Machines, n: int, port: int, folder: Path) -> bool:
    """True if the port shows the certificate that the folder has for it."""
    with wire.Connection(f"host{n}:{port}", tls=_context(machines.folder(n) / "internal.pem")) as connection:
        shown = ssl.DER_cert_to_PEM_cert(connection.socket.getpeercert(binary_form=True))
    return shown in (folder / ("external.pem" if port in (EXTERNAL, CONSOLE) else "internal.pem")).read_text()


def check(machines: Machines, company: certificates.Authority, *nodes: int) -> None:
    roster = json.loads((machines.home / "prod/admin/cluster-1.json").read_text())
    admin, node = ("admin", roster["admin_password"]), ("kavka-node", roster["node_password"])
    users = [admin, node, ("admin", "wrong"), ("kavka-node", "wrong")]
    logins = [None, *((mechanism, *user) for mechanism in ("PLAIN", "SCRAM-SHA-512") for user in users)]
    machines.type(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj '/CN=kavka node 1' "
        "-addext basicConstraints=CA:FALSE -CA prod/admin/cluster-ca.crt -CAkey prod/admin/cluster-ca.key "
        "-keyout - > sibling.pem"
    )
    of_company = company.issue("kavka node 1", "DNS:host1").key_store()["ssl.keystore.location"]
    contexts = {
        "no TLS": None,
        "no certificate": _context(),
        "the company's": _context(Path(str(of_company))),
        "the cluster's authority": _context(machines.home / "sibling.pem"),
    }
    for n in nodes:
        ports = open_ports(machines, n)
        assert ports and ports <= {EXTERNAL, CONTROLLER, INTERNAL, CONSOLE}, ports
        for port, (kind, tls), login in itertools.product(ports - {CONSOLE}, contexts.items(), logins):
            if port == EXTERNAL:
                is_welcome = tls is not None and login == ("SCRAM-SHA-512", *admin)
            else:
                is_welcome = kind == "the cluster's authority" and login == ("PLAIN", *node)
            expect(_gets_in(f"host{n}:{port}", tls, login), is_welcome, f"host{n}:{port}, {kind}, {login}")
        for user in users if CONSOLE in ports else ():
            expect(_console_shows_topics(f"host{n}", *user), user == admin, f"console of host{n}, {user}")
