"""An MIT Kerberos KDC on a free loopback port. It needs Debian's krb5-kdc, krb5-admin-server and krb5-user.

    with Kdc() as kdc:
        keytab = kdc.keytab("writer")
        subprocess.run(client, env=os.environ | kdc.environment)

Clients ask for a ticket for kafka/<the host that they connect to>, so nodes should advertise `localhost`.
"""

import os
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path

import servers
from cluster import wait_for

REALM = "KAVKA.TEST"
SERVICE_PRINCIPAL = "kafka/localhost"
LOGIN_MODULE = "com.sun.security.auth.module.Krb5LoginModule"

CLIENT_CONFIG = """\
[libdefaults]
  default_realm = {realm}
  dns_lookup_kdc = false
  dns_lookup_realm = false
  dns_uri_lookup = false
  dns_canonicalize_hostname = false
  qualify_shortname = ""
  rdns = false
  udp_preference_limit = 1

[realms]
  {realm} = {{
    kdc = 127.0.0.1:{port}
  }}

[domain_realm]
  localhost = {realm}
"""

KDC_CONFIG = """\
[realms]
  {realm} = {{
    kdc_listen = 127.0.0.1:{port}
    kdc_tcp_listen = 127.0.0.1:{port}
    database_name = {directory}/principals
    key_stash_file = {directory}/stash
    supported_enctypes = aes256-cts-hmac-sha1-96:normal aes128-cts-hmac-sha1-96:normal
    max_renewable_life = 7d
  }}

[logging]
  default = FILE:{directory}/kdc.log
"""


def _program(name: str) -> str:
    path = shutil.which(name) or shutil.which(name, path="/usr/sbin")
    if path is None:
        raise RuntimeError(f"{name} is missing: install krb5-kdc, krb5-admin-server and krb5-user")
    return path


class Kdc:
    """Entering the context starts the KDC; leaving it ends the KDC and deletes its files."""

    def __init__(self, realm: str = REALM) -> None:
        self.realm = realm
        self.directory = Path(tempfile.mkdtemp(prefix="kavka-kdc-"))
        self.port: int = servers.free_ports(1)[0]
        self.config_path = self.directory / "krb5.conf"
        # A JVM takes this flag, and so does kavka in KAFKA_OPTS.
        self.jvm_flag = f"-Djava.security.krb5.conf={self.config_path}"
        # These keep a program that uses MIT's library away from the files of the machine.
        self.environment = {
            "KRB5_CONFIG": str(self.config_path),
            "KRB5CCNAME": f"FILE:{self.directory}/tickets",
            "KRB5RCACHEDIR": str(self.directory),
        }
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Kdc:
        values = {"realm": self.realm, "port": self.port, "directory": self.directory}
        self.config_path.write_text(CLIENT_CONFIG.format(**values))
        (self.directory / "kdc.conf").write_text(KDC_CONFIG.format(**values))
        try:
            self._run("kdb5_util", "create", "-s", "-P", os.urandom(16).hex())
            self._process = subprocess.Popen(
                [_program("krb5kdc"), "-n"], env=self._own_environment(), stderr=subprocess.DEVNULL
            )
            wait_for("the KDC", lambda: socket.create_connection(("127.0.0.1", self.port))).close()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()
        if not os.environ.get("KAVKA_COMPAT_KEEP"):
            shutil.rmtree(self.directory, ignore_errors=True)

    def admin(self, *command: str) -> None:
        """Runs a command of kadmin, such as `delprinc writer`."""
        self._run("kadmin.local", "-p", "admin", *command)

    def keytab(self, name: str) -> Path:
        """The keytab of a principal, named without its realm. The first call creates the principal."""
        path = self.directory / f"{name.replace('/', '_')}.keytab"
        if not path.exists():
            self.admin("addprinc", "-randkey", name)
            self.admin("ktadd", "-k", str(path), name)
        return path

    def ticket_cache(self, name: str) -> Path:
        """Logs the principal in and returns a file for KRB5CCNAME."""
        keytab = self.keytab(name)
        path = keytab.with_suffix(".tickets")
        self._run("kinit", "-k", "-t", str(keytab), "-c", str(path), name)
        return path

    def jaas(self, name: str = SERVICE_PRINCIPAL) -> str:
        """A value for sasl.jaas.config, for a node or a Java client."""
        return (
            f'{LOGIN_MODULE} required useKeyTab=true storeKey=true keyTab="{self.keytab(name)}" '
            f'principal="{name}@{self.realm}";'
        )

    def log(self) -> str:
        return (self.directory / "kdc.log").read_text()

    def _own_environment(self) -> dict[str, str]:
        return {**os.environ, **self.environment, "KRB5_KDC_PROFILE": str(self.directory / "kdc.conf")}

    def _run(self, name: str, *arguments: str) -> None:
        command = [_program(name), *arguments]
        done = subprocess.run(command, env=self._own_environment(), capture_output=True, text=True)
        if done.returncode != 0:
            raise RuntimeError(f"{name} failed:\n{done.stdout}{done.stderr}")
