"""What all tools share: the syntax, the client's settings, profiles, wrong ports, output and completion."""

import contextlib
import os
import re
import shlex
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import programs_of_tools
from comparison import Comparison
from programs_of_tools import CLASSES, TIMEOUT_SECONDS, Outcome

import servers
from cluster import Cluster, Node

TOPIC = "shell-topic"
LIST = f"topics --list --topic {TOPIC}"
LISTED = f"{TOPIC}\n"
ARGPARSE_TOOLS = ("cluster", "features", "metadata-quorum", "producer-perf-test", "storage", "transactions")
COMMIT = rb" \(Commit:\w+\)"
SHORT_WAIT = "--command-property default.api.timeout.ms=300"


def compare(it: Comparison) -> None:
    it.prepare(f"topics @B --create --topic {TOPIC}")
    for part in (profiles, settings, wrong_ports, late_node, lost_output, completion, syntax, all_flags):
        part(it)


def run(it: Comparison, line: str, *, as_link: bool = False, **variables: object) -> Outcome:
    words = it.words(line)
    command = programs_of_tools.link_command(words, it.directory) if as_link else [kavka(), *words]
    environment = os.environ | {name: str(value) for name, value in variables.items()}
    done = subprocess.run(command, env=environment, capture_output=True, timeout=TIMEOUT_SECONDS)
    return Outcome(done.returncode, done.stdout, done.stderr)


def kavka() -> str:
    return str(Path(servers.kavka_binary()).resolve())


def expect_cause(outcome: Outcome, cause: str) -> None:
    """The tool has failed, and one line on stderr says why. A second one may point to the help."""
    lines = [line for line in outcome.stderr.decode().splitlines() if "--help" not in line]
    assert outcome.code == 1 and len(lines) == 1 and cause in lines[0], (cause, outcome)


def needs_own_jvm(line: str) -> bool:
    """This tool's parser ends the JVM when it prints help or an error."""
    return line.split()[0] == "cluster"


def syntax(it: Comparison) -> None:
    address = f"--bootstrap-server={it.cluster.bootstrap}"
    for line in (
        f"topics @B -describe -topic {TOPIC}",
        f"topics {address} --list --topic={TOPIC}",
        f"topics {address[1:]} -list -topic={TOPIC}",
        f"topics stray @B --list words --topic {TOPIC}",
        f"topics @B --list --list --topic {TOPIC}",
        f"get-offsets @B --topic {TOPIC} --time -1",
        f"cluster cluster-id --bootstrap-s {it.cluster.bootstrap}",
        f"cluster cluster-i {address}",
        f"cluster cluster-id --bootstrap-server 127.0.0.1:1 {address}",
        "storage version-m --rel=4.0",
        "storage version-mapping -r4.0",
        f"run-class {CLASSES['topics']} @B --list --topic {TOPIC}",
    ):
        it.same(line)
    for line in (
        "topics @B --lis",
        "topics @B --list --topic",
        "topics --zookeeper 127.0.0.1:1 --list",
        "topics --list",
        "features @B describe stray",
        "features --bootstrap 127.0.0.1:1 describe",
    ):
        it.same(line, code=1)
    expect_cause(it.link("topics --zookeeper 127.0.0.1:1 --list"), "--bootstrap-server")
    expect_cause(it.kavka("version"), "`kavka --version`")
    expect_cause(it.kavka("--profile dev topics --list"), "Flags follow the command")
    unknown = it.kavka("topics @B --list --topik orders").stderr
    assert b"--topik" in unknown and b"Warning" not in unknown, unknown
    failing = "topics @B --describe --topic shell-absent"
    merged = subprocess.run([kavka(), *it.words(failing)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    assert (merged.returncode, merged.stdout.count(b"does not exist")) == (1, 1), merged
    expect_cause(it.kavka(failing), "does not exist")
    assert b"'--list'" in it.kavka("topics --lits").stderr
    for tool in CLASSES:
        for flags in ("--version", "--help", ""):
            java, ours = it.java(f"{tool} {flags}", own_jvm=needs_own_jvm(tool)), it.link(f"{tool} {flags}")
            is_help = b"usage: " in java.stdout and b"Usage: " in ours.stdout
            if java.code != ours.code or (re.sub(COMMIT, b"", java.stdout) != ours.stdout and not is_help):
                it.mismatches.append(f"$ {tool} {flags}\n{str(java)[:300]}\n{str(ours)[:300]}")
        if not it.kavka(f"help {tool}").text.startswith(f"kavka {tool}"):
            it.mismatches.append(f"{tool} has no help")
    it.differs("features --help", "Help texts are kavka's own")
    it.differs("transactions --version", "without a commit id")
    bare = it.kavka("topics")
    assert bare.code == 1 and b"--describe" in bare.stderr, bare


def all_flags(it: Comparison) -> None:
    """No line here has an address, and each ends with --help, so none changes anything."""

    def help_of(line: str) -> str:
        printed = it.java(f"{line} --help", own_jvm=needs_own_jvm(line))
        return (printed.stdout + printed.stderr).decode()

    def is_refused(line: str) -> bool:
        return bool(re.search(b"unexpected argument|unrecognized subcommand", it.link(line).stderr))

    assert is_refused("topics --unknown=1 --help")
    for tool in CLASSES:
        helps = {tool: help_of(tool)}
        if tool in ARGPARSE_TOOLS and (found := re.search(r"(?m)^  \{(.*)\}", helps[tool])):
            helps |= {f"{tool} {name}": help_of(f"{tool} {name}") for name in found[1].split(",")}
        elif tool == "transactions":
            names = re.findall(r"(?m)^    ([a-z-]+)  ", helps[tool])
            assert names, helps[tool]
            helps |= {f"{tool} {name}": help_of(f"{tool} {name}") for name in names}
        for command, text in helps.items():
            usages = re.findall(r"(?m)^(?:  |\* )?(-\S+(?: \S+)*)", text)
            flags = {flag for usage in usages for flag in re.findall(r"(?:^|, )(--?[a-zA-Z][\w.-]*)", usage)}
            assert "--help" in flags or len(flags) > 2, (command, text)
            words = sorted(f"{flag}=1" if flag.startswith("--") else flag for flag in flags)
            if missing := [word for word in words if is_refused(f"{command} {word} --help")]:
                it.mismatches.append(f"{command} lacks {' '.join(missing)}")


def profiles(it: Comparison) -> None:
    home = it.directory / "home"
    folder = home / ".config" / "kavka"
    folder.mkdir(parents=True)
    _, address, _, login = it.words("@ADMIN")
    (folder / "admin.properties").write_text(f"bootstrap.servers={address}\n{Path(login).read_text()}")
    (folder / "default.properties").write_text(f"\ufeffbootstrap.servers={it.cluster.bootstrap}\r\n")
    # Any use of this one fails.
    (folder / "broken.properties").write_text("bootstrap.servers=127.0.0.1:1\nsecurity.protocol=BROKEN\n")
    plain = it.file("plain.properties", f"bootstrap.servers={it.cluster.bootstrap}\n")

    def listing(flags: str, profile: str = "", as_link: bool = False) -> Outcome:
        variables = {"HOME": home, "XDG_CONFIG_HOME": "", "KAVKA_PROFILE": profile}
        return run(it, f"{LIST} {flags}", as_link=as_link, **variables)

    for outcome in (
        listing(""),
        listing("--profile admin", "broken"),
        listing("", "admin", as_link=True),
        listing("@B", "broken"),
        listing(f"--command-config {plain}", "broken"),
        run(it, f"{LIST} --profile admin", XDG_CONFIG_HOME=folder.parent),
    ):
        assert outcome.text == LISTED, outcome
    expect_cause(listing("", "broken"), "BROKEN")
    expect_cause(listing("--profile admin --command-property security.protocol=OTHER"), "OTHER")
    for profile in ("", "admin"):
        expect_cause(listing(f"--command-config {login}", profile), "is set, but no address")
    assert listing("--command-property client.id=mine").text == LISTED
    expect_cause(listing("", as_link=True), "bootstrap-server")
    expect_cause(listing("--profile admin @B"), "--profile")
    (folder / "typo.properties").write_text(f"bootstrap.server={it.cluster.bootstrap}\n")
    # A link has no default address to fall back on.
    typo = listing("--profile typo", as_link=True)
    expect_cause(typo, f"{folder}/typo.properties has no address. Set bootstrap.servers")
    expect_cause(listing("--profile absent"), f"{folder}/absent.properties")


def settings(it: Comparison) -> None:
    def listing(text: str | bytes) -> Outcome:
        return it.kavka(f"{LIST} --command-config {it.file('client.properties', text)}")

    address = f"bootstrap.servers={it.cluster.bootstrap}\n"
    provided = (
        "config.providers=file\n"
        "config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n"
        f"bootstrap.servers=${{file:{it.file('address.properties', address)}:bootstrap.servers}}\n"
    )
    assert listing(provided).text == LISTED
    harmless = "metric.reporters=org.apache.kafka.common.metrics.JmxReporter\ninterceptor.classes=\n"
    assert listing(address + harmless).text == LISTED
    sasl = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism="
    for text, cause in (
        ("interceptor.classes=com.example.Tracer", "com.example.Tracer"),
        ("metric.reporters=org.apache.kafka.common.metrics.JmxReporter, com.example.R", "com.example.R"),
        (f"{sasl}PLAIN\nsasl.jaas.config=com.example.Module required;", "com.example.Module"),
        (f"{sasl}AWS_MSK_IAM\nsasl.client.callback.handler.class=software.amazon.Iam", "software.amazon.Iam"),
        (f"{sasl}PLAIN", "sasl.jaas.config is not set"),
        ("security.protocol=SSL\nssl.truststore.location=absent.jks", "absent.jks"),
        ("request.timeout.ms=soon", "request.timeout.ms"),
    ):
        expect_cause(listing(address + text), cause)
    assert listing(address.encode("utf-16")).text == LISTED
    expect_cause(it.kavka(f"{LIST} @B --command-config absent.properties"), "absent.properties")
    expect_cause(it.kavka(f"{LIST} --bootstrap-server localhost"), "HOST:PORT")
    for tool in (LIST, "status"):
        unquoted = it.kavka(f"{tool} @B --command-property a=b ssl.key.password=hunter2")
        assert unquoted.stderr and b"hunter2" not in unquoted.stderr, unquoted


@contextlib.contextmanager
def stranger(answer: bytes) -> Iterator[str]:
    """The address of a server that sends `answer` and keeps the connection open."""
    connections = []

    def serve() -> None:
        with contextlib.suppress(OSError):
            while True:
                connections.append(server.accept()[0])
                connections[-1].sendall(answer)

    with socket.create_server(("127.0.0.1", 0)) as server:
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield f"127.0.0.1:{server.getsockname()[1]}"
        finally:
            server.shutdown(socket.SHUT_RDWR)
            thread.join()
            for connection in connections:
                connection.close()


def wrong_ports(it: Comparison) -> None:
    def listing(address: str, flags: str = "") -> Outcome:
        return it.kavka(f"{LIST} --bootstrap-server {address} {flags}")

    with stranger(b"HTTP/1.1 400 Bad Request\r\n\r\n") as web, stranger(b"") as silent:
        began = time.monotonic()
        expect_cause(it.link(f"{LIST} --bootstrap-server {web}"), "HTTP server")
        assert listing(f"{silent},{web},127.0.0.1:1,{it.cluster.bootstrap}").text == LISTED
        expect_cause(it.link(f"{LIST} --bootstrap-server {it.cluster[1].controller_address}"), "controller")
        assert time.monotonic() - began < 10, "a tool has waited for a timeout"
        expect_cause(listing(silent, f"--command-property request.timeout.ms=100 {SHORT_WAIT}"), "no answer")
    expect_cause(listing("127.0.0.1:1", SHORT_WAIT), "cannot connect to 127.0.0.1:1")
    expect_cause(listing(it.words("@ADMIN")[1], SHORT_WAIT), "SASL")
    tls = f"--command-property security.protocol=SSL {SHORT_WAIT}"
    expect_cause(listing(it.cluster[1].address, tls), "does not use TLS")
    login = it.words("@ADMIN")[3]
    expect_cause(listing(it.cluster.bootstrap, f"--command-config {login}"), "does not use SASL")


def late_node(it: Comparison) -> None:
    port = servers.free_ports(1)[0]
    words = it.words(f"topics --bootstrap-server 127.0.0.1:{port} --create --topic early")
    command = programs_of_tools.link_command(words, it.directory)
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as tool:
        assert tool.stderr and tool.stderr.readline().startswith(b"Still trying: cannot connect")
        with Cluster([Node(1, port=port)]):
            assert tool.communicate(timeout=TIMEOUT_SECONDS)[0] == b"Created topic early.\n"


def lost_output(it: Comparison) -> None:
    segment = next((servers.ROOT / "tests/golden/single/data/batches-0").glob("*.log"))
    for line in (f"{LIST} @B", f"{LIST} @B --output json", "--help", f"dump-log {segment}"):
        command = [kavka(), *it.words(line)]
        reading, writing = os.pipe()
        os.close(reading)
        with open(writing, "wb") as closed, open("/dev/full", "wb") as full:
            quiet, loud = (
                subprocess.run(command, stdout=to, stderr=subprocess.PIPE) for to in (closed, full)
            )
        assert (quiet.returncode, quiet.stderr) == (0, b""), quiet
        expect_cause(Outcome(loud.returncode, b"", loud.stderr), "No space left")


def completion(it: Comparison) -> None:
    def in_bash(line: str) -> list[str]:
        words = ["kavka", *line.split(" ")]
        script = f"""source <({kavka()} completion bash)
            COMP_LINE=$1; shift; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1))
            _kavka_with_topics "$1" "${{@: -1}}" "${{@: -2:1}}"; printf '%s\\n' "${{COMPREPLY[@]}}" """
        command = ["bash", "-c", script, "bash", " ".join(words), kavka(), *words[1:]]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()

    connection = shlex.join(it.words("@ADMIN"))
    assert in_bash("topi") == ["topics"]
    assert in_bash("topics --exc") == ["--exclude-internal"]
    assert in_bash("storage format --stand") == in_bash("format --stand") == ["--standalone"]
    assert in_bash("dump-log --deep") == ["--deep-iteration"]
    assert in_bash("health --rea") == ["--ready"]
    assert in_bash(f"topics {connection} --describe --topic shell-t") == [TOPIC]
    login = connection.split(" ", 2)[2]
    expect_cause(
        it.kavka("completion --topics", f"kavka topics {login} --topic ".encode()), "bootstrap-server"
    )
    trace = it.directory / "evaluated"
    assert in_bash(f"topics --bootstrap-server 127.0.0.1:1 $(touch${{IFS}}{trace}) --topic s") == []
    assert not trace.exists()
    for shell in ("zsh", "fish"):
        script = it.kavka(f"completion {shell}")
        assert script.text.count("_kavka_topic_names") > 1 and "exclude-internal" in script.text, shell
        if shutil.which(shell):
            subprocess.run([shell, "-n", it.file(f"completion.{shell}", script.stdout)], check=True)
