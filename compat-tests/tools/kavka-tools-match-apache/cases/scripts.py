"""The links, and the scripts that need no cluster: storage, dump-log, run-class and those of a node."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import programs_of_tools
from comparison import Comparison

import servers

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qk"
RANDOM_ID = r"[\w-]{22}"


def compare(it: Comparison) -> None:
    for part in (storage, dump_log, run_class, links, start_and_stop):
        part(it)


def storage(it: Comparison) -> None:
    data = it.directory / "storage"
    config = it.file(
        "storage.properties",
        "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n"
        "listeners=PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:2\n"
        f"controller.quorum.bootstrap.servers=127.0.0.1:2\nlog.dirs={data}\n",
    )

    def wipe() -> None:
        shutil.rmtree(data, ignore_errors=True)

    def files() -> list[str]:
        return sorted(path.name for path in data.rglob("*"))

    formatting, info = f"storage format -t {CLUSTER_ID} -c {config}", f"storage info --config {config}"
    it.same(info, code=1, before=[wipe])
    it.same(info, code=1, before=[wipe, data.mkdir])
    it.same(formatting, code=1, before=[wipe])
    it.same(f"{formatting} -s -N", code=1)
    it.same(f"{formatting} -s -r 9.9", code=1)
    for flags in (
        "--no-initial-controllers",
        f"-I 1@127.0.0.1:2:{CLUSTER_ID[::-1][:-1]}A",
        "-s --release-version 4.0 --feature transaction.version=1 -f group.version=0",
        "--standalone",
    ):
        it.same(f"{formatting} {flags}", before=[wipe], then=files)
    it.same(info)
    described = it.json(info)
    assert (described["cluster_id"], described["node_id"], described["problems"]) == (CLUSTER_ID, 1, [])
    assert described["log_dirs"] == [str(data)] and described["directory_id"] in it.link(info).text
    assert it.kavka(f"{info} --override node.id=2 --output json").code == 1
    for line in ("version-mapping --release-version 3.9", "feature-dependencies --feature kraft.version=1"):
        assert it.json(f"storage {line}") == it.json(f"features @B {line}")
    it.same(f"{formatting} -s", code=1)
    it.same(f"{formatting} -s --ignore-formatted")
    it.same("storage random-uuid", mask=RANDOM_ID)
    for line in (
        "version-mapping",
        "version-mapping --release-version 3.9",
        "feature-dependencies -f eligible.leader.replicas.version=1 --feature kraft.version=1",
    ):
        it.same(f"storage {line}")
    for line in (
        "info",
        f"format -c {config}",
        "version-mapping -r 1",
        "feature-dependencies -f a=1",
        "other",
    ):
        it.same(f"storage {line}", code=1)


def dump_log(it: Comparison) -> None:
    # Kafka's tool opens indexes for writing.
    data = Path(shutil.copytree(servers.ROOT / "tests/golden/single/data", it.directory / "segments"))

    def files(folder: str, kind: str = "log") -> str:
        paths = sorted(data.glob(f"{folder}/*.{kind}"))
        assert paths, folder
        return ",".join(map(str, paths))

    api = "org.apache.kafka.tools.api"
    for flags in (
        f"--files {files('segments-0')}",
        f"-files={files('batches-0')} -deep-iteration stray",
        f"--files {files('plain-zstd-0')} --print-data-log --skip-record-metadata",
        f"--files {files('batches-0')} --max-bytes 500",
        f"--files {files('segments-0', 'index')} --verify-index-only",
        f"--files {files('segments-0', 'index')} --index-sanity-check --max-message-size 100000",
        f"--files {files('segments-0', 'timeindex')}",
        f"--files {files('__consumer_offsets-*')} --offsets-decoder",
        f"--files {files('__transaction_state-*')} --transaction-log-decoder",
        f"--files {files('__share_group_state-*')} --share-group-state-decoder",
        f"--files {files('__cluster_metadata-0')} --cluster-metadata-decoder",
        f"--files {files('batches-0')} --key-decoder-class --value-decoder-class {api}.StringDecoder",
        f"--files {files('__consumer_offsets-*')} --key-decoder-class {api}.LongDecoder "
        f"--value-decoder-class {api}.IntegerDecoder",
        f"--files {data}/meta.properties",
    ):
        it.same(f"dump-log {flags}")
    it.same(f"dump-log --files {data}/00000000000000000000.log", code=1)
    it.same(f"dump-log {files('batches-0')}", code=1)
    short = f"dump-log --files {files('__consumer_offsets-*')} --value-decoder-class {api}.LongDecoder"
    java, ours = it.differs(short, "too short for the number")
    assert (java.code, ours.code) == (1, 0) and "too short" in ours.text, ours
    refused = it.link(f"dump-log --files {files('batches-0')} --value-decoder-class com.example.Avro")
    assert refused.code == 1 and b"com.example.Avro" in refused.stderr, refused
    old = it.link(f"run-class kafka.tools.DumpLogSegments --files {files('batches-0')}")
    assert old.code == 0 and old == it.kavka(f"dump-log {files('batches-0')}"), old


def run_class(it: Comparison) -> None:
    it.same("run-class kafka.tools.StorageTool version-mapping")
    it.same("run-class kafka.Kafka --version")
    it.same("run-class kafka.Kafka --help", code=1)
    it.same("run-class com.example.Absent", code=1, in_stderr="com.example.Absent", own_jvm=True)
    named = it.link("run-class -name tool -loggc kafka.tools.StorageTool version-mapping")
    assert named == it.kavka("version-mapping"), named
    # This option makes the program execute itself again.
    options = {"KAFKA_OPTS": f"-Djava.security.krb5.conf={it.file('krb5.conf', '')}"}
    command = programs_of_tools.link_command(["dump-log", "--version"], it.directory)
    assert subprocess.check_output(command, env=os.environ | options) == b"4.4.0\n"


def links(it: Comparison) -> None:
    folder, binary = it.directory / "new" / "bin", Path(servers.kavka_binary()).resolve()
    assert it.kavka(f"links {folder}").code == 0
    scripts = [*programs_of_tools.CLASSES, "server-start", "server-stop", "run-class"]
    expected = {f"kafka-{name}{ending}" for name in scripts for ending in ("", ".sh")}
    own, outdated = folder / "kafka-storage.sh", folder / "kafka-storage"
    for path in (own, outdated):
        path.unlink()
    own.write_text("a script")
    outdated.symlink_to("removed/kavka")
    refused = it.kavka(f"links {folder}")
    assert refused.code == 1 and str(own).encode() in refused.stderr, refused
    assert own.read_text() == "a script" and not outdated.exists()
    assert it.kavka(f"links {folder} --force").code == 0
    outdated.unlink()
    outdated.symlink_to("removed/kavka")
    assert it.kavka(f"links {folder}").code == 0
    assert all(path.resolve() == binary for path in folder.iterdir())
    if differing := {path.name for path in folder.iterdir()} ^ expected:
        it.mismatches.append(f"these links are missing or unexpected: {sorted(differing)}")
    (folder / "kafka-jmx.sh").symlink_to(binary)
    unknown = programs_of_tools.run([folder / "kafka-jmx.sh", "absent.properties"], b"")
    assert unknown.code == 1 and b"no such script" in unknown.stderr, unknown


def start_and_stop(it: Comparison) -> None:
    """server-stop stops all nodes that it sees, so it gets processes of its own."""
    namespace = [*servers.UNSHARE, "--pid", "--fork", "--kill-child", "--mount-proc"]
    script = Path(__file__).parents[1] / "start_and_stop.py"
    binary = Path(servers.kavka_binary()).resolve()
    done = programs_of_tools.run([*namespace, sys.executable, script, binary, it.directory / "kafka"], b"")
    assert done.code == 0, done.stderr.decode()
