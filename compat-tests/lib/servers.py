"""Starts and stops the broker under test: kavka, or Apache Kafka from Maven.

Every server gets a directory and free ports of its own; every process is ended by its own handle.
"""
import fcntl
import functools
import os
import pathlib
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
CACHE = pathlib.Path(os.environ.get("KAVKA_COMPAT_CACHE", ROOT / "compat-tests" / ".cache"))
LOG4J_CONFIG = ROOT / "compat-tests/lib/apache-kafka/log4j2.xml"
# These suit a JVM that lives for seconds. Benchmarks must not use them.
QUICK_START = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xlog:disable")
QUICK_JAVAC = ("javac", *(f"-J{flag}" for flag in QUICK_START), "-proc:none")
QUICK_MAVEN = {"MAVEN_OPTS": " ".join([*QUICK_START, os.environ.get("MAVEN_OPTS", "")])}
# Without these, the JVM warns of Kafka's codecs and mapped files, amid the output that the tests compare.
NO_JVM_WARNINGS = ("--enable-native-access=ALL-UNNAMED", "--sun-misc-unsafe-memory-access=allow")
# Root needs no user namespace, and within one it could not enter the folders of other users.
UNSHARE = ("unshare",) if os.geteuid() == 0 else ("unshare", "--map-root-user")
APACHE_VERSION = "4.4.0"
CLUSTER_ID = "a2F2a2EtY29tcGF0LXRlc"

SERVER_PROPERTIES = """\
process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}
advertised.listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers=127.0.0.1:{controller_port}
log.dirs={directory}/data
offsets.topic.num.partitions=5
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=5
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.abort.timed.out.transaction.cleanup.interval.ms=1000
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
group.initial.rebalance.delay.ms=500
group.consumer.min.heartbeat.interval.ms=500
group.consumer.heartbeat.interval.ms=500
"""


# Ports are this process's until it ends.
_port_locks = []


def free_ports(count):
    """Ports that no other test gets (tests/it/support/ports.rs), and that the system gives to no client: a connection that is
    tried until a server listens may else connect to itself."""
    ports = []
    for port in random.sample(range(10_000, 32_768), 32_768 - 10_000):
        if len(ports) == count:
            break
        lock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            lock.bind(f"\0kavka-test-port-{port}")
            with socket.socket() as s:
                s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                s.bind(("127.0.0.1", port))
        except OSError:
            lock.close()
            continue
        _port_locks.append(lock)
        ports.append(port)
    if len(ports) < count:
        raise RuntimeError("no port is free")
    return ports


def maven_libs(name, folder, version=APACHE_VERSION):
    """The folder with the jars that a pom.xml under compat-tests names, brought from Maven once; None without Maven."""
    libs = CACHE / name
    stamp = libs / ".complete"
    pom = (ROOT / "compat-tests" / folder / "pom.xml").read_text()

    def is_current():
        return stamp.exists() and stamp.read_text() == pom

    if not is_current():
        if shutil.which("mvn") is None:
            return None
        CACHE.mkdir(parents=True, exist_ok=True)
        with open(CACHE / "maven.lock", "a") as lock:
            # Another family may be downloading the same jars.
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not is_current():
                # The jars of an earlier pom.xml would stay on the class path beside the new ones.
                shutil.rmtree(libs, ignore_errors=True)
                libs.mkdir()
                subprocess.run(
                    ["mvn", "-q", "-B", "-Dstyle.color=never", "dependency:copy-dependencies",
                     f"-DoutputDirectory={libs}", f"-Dkafka.version={version}"],
                    cwd=ROOT / "compat-tests" / folder, env=os.environ | QUICK_MAVEN, check=True, stdout=sys.stderr)
                stamp.write_text(pom)
    return libs


def apache_libs():
    """The folder with the jars of Apache Kafka."""
    return maven_libs(f"apache-{APACHE_VERSION}", "lib/apache-kafka")


def class_archive(libs):
    """Where the class-data sharing archive of a folder of jars is kept. It halves the processor time of a JVM's start."""
    return pathlib.Path(libs) / "classes.jsa"


def quick_flags(libs):
    """The flags for a JVM whose class path begins with the jars of `libs`. It starts without an archive that is missing."""
    archive = class_archive(libs)
    return [*QUICK_START, *([f"-XX:SharedArchiveFile={archive}"] if archive.exists() else [])]


def java_command(main_class, *arguments, heap="512m", libs=None, log_level="error", jvm_flags=None):
    """The command that runs a class of Apache Kafka."""
    libs = libs or apache_libs()
    jvm_flags = quick_flags(libs) if jvm_flags is None else jvm_flags
    return ["java", f"-Xmx{heap}", "-Djava.awt.headless=true", *NO_JVM_WARNINGS,
            f"-Dlog4j2.configurationFile={LOG4J_CONFIG}",
            f"-Dcompat.log.level={log_level}", *jvm_flags,
            "-cp", f"{libs}/*", main_class, *map(str, arguments)]


@functools.cache
def kavka_binary(profile="release"):
    """The binary under test: $KAVKA_BIN, else a build of this tree."""
    if os.environ.get("KAVKA_BIN"):
        return pathlib.Path(os.environ["KAVKA_BIN"]).resolve()
    subprocess.run(["cargo", "build", "--profile", profile, "--quiet"], cwd=ROOT, check=True, stdout=sys.stderr)
    target = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
    return target / profile / "kavka"


class Server:
    """One node of `kind` ("kavka" or "apache") in a directory of its own."""

    def __init__(self, kind, directory=None, extra_properties="", quiet=True):
        self.kind = kind
        self.own_directory = directory is None
        self.directory = pathlib.Path(directory or tempfile.mkdtemp(prefix=f"kavka-compat-{kind}-"))
        self.port, self.controller_port = free_ports(2)
        self.bootstrap = f"127.0.0.1:{self.port}"
        self.properties = self.directory / "server.properties"
        self.log_path = self.directory / "server.log"
        self.process = None
        self.directory.mkdir(parents=True, exist_ok=True)
        self.properties.write_text(
            SERVER_PROPERTIES.format(port=self.port, controller_port=self.controller_port,
                                     directory=self.directory) + extra_properties)

    def format(self, *more):
        arguments = ["format", "-t", CLUSTER_ID, "-c", self.properties, "--standalone", "--ignore-formatted", *more]
        if self.kind == "apache":
            command = java_command("kafka.tools.StorageTool", *arguments)
        else:
            command = [kavka_binary(), *arguments]
        done = subprocess.run(command, capture_output=True, text=True)
        if done.returncode != 0:
            raise RuntimeError(f"format of {self.kind} failed:\n{done.stdout}{done.stderr}")

    def start(self, timeout=60):
        if self.kind == "apache":
            command = java_command("kafka.Kafka", self.properties, heap="1g", log_level="info")
        else:
            command = [kavka_binary(), self.properties]
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=subprocess.STDOUT)
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            if self.process.poll() is not None:
                raise RuntimeError(f"{self.kind} ended with {self.process.returncode}:\n{self.log_tail()}")
            try:
                socket.create_connection(("127.0.0.1", self.port), timeout=1).close()
                return self
            except OSError:
                time.sleep(0.05)
        raise RuntimeError(f"{self.kind} did not listen on {self.bootstrap} in {timeout} s:\n{self.log_tail()}")

    def log_tail(self, lines=15):
        text = self.log_path.read_text(errors="replace") if self.log_path.exists() else "(there is no log)"
        return "\n".join(line[:300] for line in text.splitlines()[-lines:])

    def stop(self, signal_number=signal.SIGTERM):
        if self.process is None:
            return
        self.process.send_signal(signal_number)
        try:
            self.process.wait(timeout=30)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        self.process = None

    def __enter__(self):
        try:
            self.format()
            return self.start()
        except BaseException:
            self.__exit__()
            raise

    def __exit__(self, *_):
        self.stop()
        if self.own_directory and not os.environ.get("KAVKA_COMPAT_KEEP"):
            shutil.rmtree(self.directory, ignore_errors=True)
