"""`kavka balance` and `kavka drain` on one cluster. Each test goes on from where the last one has left it.

BALANCE_APACHE=3.9.1 with `--against apache` chooses another release of Apache Kafka.
"""

import contextlib
import functools
import itertools
import json
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator

import jvm
import results
import servers
from cluster import BROKER, KINDS, TEST_PROPERTIES, Cluster, Node, Struct, apache, wait_for
from results import expect

KIND = KINDS[os.environ.get("COMPAT_AGAINST", "kavka")]
if KIND.apache_version:
    KIND = apache(os.environ.get("BALANCE_APACHE", KIND.apache_version))
HAS_CORDONS = (KIND.apache_version or "4.4") >= "4.3"
LISTS_FENCED_BROKERS = (KIND.apache_version or "4.4") >= "4.0"
TOPIC_RESOURCE, BROKER_RESOURCE = 2, 4
SLOW = ("--execute", "--throttle", "1KiB", "--moves-per-broker", "1")


def start(cluster: Cluster, *arguments: object) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [servers.kavka_binary(), *map(str, arguments), "--bootstrap-server", cluster[1].address],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=os.environ | {"XDG_STATE_HOME": str(cluster.directory / "state")},
    )


def finish(process: subprocess.Popen[str], code: int = 0) -> tuple[str, str]:
    try:
        out, errors = process.communicate(timeout=180)
    finally:
        process.kill()
    print("$", process.args, f"\n{out[:3000]}{errors}")
    expect(process.returncode, code, f"the exit code of {process.args!r}, which said {errors!r}")
    return out, errors


def kavka(cluster: Cluster, *arguments: object, code: int = 0) -> str:
    return "".join(finish(start(cluster, *arguments), code))


def document(cluster: Cluster, *arguments: object) -> Struct:
    return dict(json.loads(finish(start(cluster, *arguments, "--output", "json"))[0]))


def placement(cluster: Cluster) -> dict[tuple[str, int], list[int]]:
    cluster.wait_for_metadata()
    topics = cluster[1].ask("Metadata", 12, topics=None)["topics"]
    return {(t["name"], p["partitionIndex"]): p["replicaNodes"] for t in topics for p in t["partitions"]}


def reassignments(cluster: Cluster) -> list[Struct]:
    return list(cluster[1].ask("ListPartitionReassignments", 0, topics=None)["topics"])


def stored(node: Node) -> dict[str, int]:
    """How many replicas each log directory has."""
    described = node.ask("DescribeLogDirs", 4, topics=None)["results"]
    return {each["logDir"]: sum(len(topic["partitions"]) for topic in each["topics"]) for each in described}


def dynamic_configs(cluster: Cluster) -> set[tuple[str, str, str]]:
    asked = [(node, BROKER_RESOURCE, str(node.id)) for node in cluster.live_brokers()]
    asked += [(cluster[1], TOPIC_RESOURCE, topic) for topic in {name for name, _ in placement(cluster)}]
    found = set()
    for node, kind, name in asked:
        resource = {"resourceType": kind, "resourceName": name, "configurationKeys": None}
        configs = node.ask("DescribeConfigs", 4, resources=[resource])["results"][0]["configs"]
        found |= {(name, each["name"], each["value"]) for each in configs if each["configSource"] in (1, 2)}
    return found


def delete_topic(cluster: Cluster, name: str) -> None:
    answer = cluster[1].ask("DeleteTopics", 5, topicNames=[name], timeoutMs=30000)
    expect(answer["responses"][0]["errorCode"], 0, f"deleting {name}")


@contextlib.contextmanager
def repeating(step: Callable[[int], None], seconds: float) -> Iterator[None]:
    is_over = threading.Event()
    failures: list[Exception] = []

    def repeat() -> None:
        try:
            for number in itertools.count():
                step(number)
                if is_over.wait(seconds):
                    return
        except Exception as error:
            failures.append(error)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
    expect(failures, [], "failures in the background")


@contextlib.contextmanager
def load(cluster: Cluster, topic: str) -> Iterator[None]:
    """Writes with kcat meanwhile. Afterwards each record must be acknowledged, and be there once."""
    kcat = ["kcat", "-b", cluster[1].address, "-t", topic]
    settings = ["-X", "acks=all", "-X", "enable.idempotence=true", "-X", "message.timeout.ms=120000"]
    sent: list[str] = []
    with subprocess.Popen([*kcat, "-P", "-K:", *settings], stdin=subprocess.PIPE, text=True) as producer:

        def send(number: int) -> None:
            records = [f"{number}-{index}:{'x' * 100}" for index in range(20)]
            print(*records, sep="\n", file=producer.stdin, flush=True)
            sent.extend(records)

        with repeating(send, 0.02):
            yield
    expect(producer.returncode, 0, "the exit code of kcat, which is 1 if a record was not acknowledged")
    read = subprocess.check_output([*kcat, "-C", "-e", "-q", "-K:"], text=True, timeout=120).split()
    expect((len(read), len(set(sent) - set(read))), (len(sent), 0), "the records read, and those lost")
    assert len(sent) > 1000


def add_broker(cluster: Cluster) -> None:
    cluster.add(Node(4, KIND, BROKER))
    cluster.format(4)
    cluster.start(4)
    cluster.wait_until_ready()
    before, configs = placement(cluster), dynamic_configs(cluster)
    assert "Add --execute" in kavka(cluster, "balance")
    plan = document(cluster, "balance")
    expect({move["to"]["broker"] for change in plan["changes"] for move in change["moves"]}, {4}, "receivers")
    expect(placement(cluster), before, "the placement after a plan")
    kavka(cluster, "balance", "--execute", "--throttle", "20MB/s")
    second = document(cluster, "balance")
    expect((second["changes"], second["elections"], second["moving"]), ([], 0, 0), "a second plan")
    after = placement(cluster).values()
    expect([sum(node in each for each in after) for node in cluster.nodes], [15] * 4, "replicas")
    leaders = [each["leaderId"] for topic in ("orders", "pairs") for each in cluster.partitions(topic)]
    expect([leaders.count(node) for node in cluster.nodes], [6] * 4, "leaders")
    expect(dynamic_configs(cluster), configs, "configs")


def drain_broker(cluster: Cluster) -> None:
    def churn(number: int) -> None:
        topic = {"name": f"new-{number}", "numPartitions": 2, "replicationFactor": 2}
        answer = cluster[1].ask("CreateTopics", 7, topics=[topic])
        expect(answer["topics"][0]["errorCode"], 0, "creating a topic")
        if number >= 2:
            delete_topic(cluster, f"new-{number - 2}")

    with repeating(churn, 0.3):
        said = kavka(cluster, "drain", "--broker", 3, "--execute")
    if not HAS_CORDONS:
        said = kavka(cluster, "drain", "--broker", 3, "--execute")
    assert f"`kavka retire --node 3 --execute --bootstrap-server {cluster[1].address}`" in said
    expect("`kavka drain --broker 3 --cancel` undoes" in said, HAS_CORDONS, "the cordon")
    expect([name for name, on in placement(cluster).items() if 3 in on], [], "partitions on broker 3")
    expect(document(cluster, "drain", "--broker", 3)["changes"], [], "a second plan")
    cluster.stop(3)
    said = kavka(cluster, "drain", "--broker", 3, "--cancel", code=int(HAS_CORDONS))
    expect("keeps its cordon" in said, HAS_CORDONS, "the cordon of a broker that is down")
    if LISTS_FENCED_BROKERS:
        said = kavka(cluster, "drain", "--broker", 3, "--execute")
        assert "cannot be cordoned" in said and "of the topics you may describe" in said
    else:
        assert "Check the id" in kavka(cluster, "drain", "--broker", 3, "--execute", code=1)
    kavka(cluster, "cluster", "unregister", "--id", 3)
    del cluster.nodes[3]
    configs = dynamic_configs(cluster)
    kavka(cluster, "balance", "--execute")
    expect(document(cluster, "balance")["changes"], [], "a second plan")
    expect(dynamic_configs(cluster), configs, "configs after the adaptive throttle")
    cluster.wait_for_full_isr("orders")


def drain_disk(cluster: Cluster) -> None:
    disk = str(cluster[2].directory / "second")
    before, counts, configs = placement(cluster), stored(cluster[2]), dynamic_configs(cluster)
    assert counts[disk] > 0
    said = kavka(cluster, "drain", "--broker", 2, "--log-dir", f"{disk}/", "--execute", "--throttle", "20MB")
    assert f"{disk} of broker 2 is empty" in said
    expect(stored(cluster[2]), {disk: 0, str(cluster[2].data): sum(counts.values())}, "replicas")
    expect(placement(cluster), before, "the placement")
    cordons = {("2", "cordoned.log.dirs", disk)} if HAS_CORDONS else set()
    expect(dynamic_configs(cluster), configs | cordons, "configs")
    kavka(cluster, "drain", "--broker", 2, "--log-dir", disk, "--cancel")
    expect(dynamic_configs(cluster), configs, "configs")
    if HAS_CORDONS:
        kavka(cluster, "configs", "--broker", 2, "--alter", "--add-config", f"cordoned.log.dirs={disk}")
        assert "stays" in kavka(cluster, "drain", "--broker", 2, "--cancel")
        expect(dynamic_configs(cluster), configs | cordons, "configs with the cordon of another")
        kavka(cluster, "configs", "--broker", 2, "--alter", "--delete-config", "cordoned.log.dirs")


def under_load(cluster: Cluster) -> None:
    cluster.create_topic("orders", 12)
    cluster.create_topic("pairs", replicas=[[1 + index % 3, 1 + (index + 1) % 3] for index in range(12)])
    with load(cluster, "orders"):
        for test in (add_broker, drain_broker, drain_disk):
            check(cluster, test)


def refusals(cluster: Cluster) -> None:
    configs = dynamic_configs(cluster)
    assert "only 2 brokers would remain" in kavka(cluster, "drain", "--broker", 4, "--execute", code=1)
    assert "and has no replica" in kavka(cluster, "drain", "--broker", 9, "--execute", code=1)
    assert "no log directory /none" in kavka(cluster, "drain", "--broker", 2, "--log-dir", "/none", code=1)
    assert "but not 'fast'" in kavka(cluster, "balance", "--throttle", "fast", code=1)
    expect(dynamic_configs(cluster), configs, "configs")


@contextlib.contextmanager
def slow_run(cluster: Cluster) -> Iterator[subprocess.Popen[str]]:
    """A balance that has started a move of `heavy`, and will not finish it for hours."""
    process = start(cluster, "balance", *SLOW)
    try:
        wait_for("a move", lambda: any(topic["name"] == "heavy" for topic in reassignments(cluster)))
        yield process
    finally:
        process.kill()
        process.wait()


def interrupt_and_cancel(cluster: Cluster) -> None:
    others = {"follower.replication.throttled.replicas": "0:1"}
    cluster.create_topic("heavy", replicas=[[1]] * 3, configs={**others, "min.insync.replicas": 1})
    for partition in range(3):
        kcat = ["kcat", "-P", "-b", cluster[1].address, "-t", "heavy", "-p", str(partition)]
        subprocess.run(kcat, input=(b"x" * 9999 + b"\n") * 800, check=True)
    rate = "leader.replication.throttled.rate=900000000"
    kavka(cluster, "configs", "--broker", 1, "--alter", "--add-config", rate)
    configs = dynamic_configs(cluster)
    with slow_run(cluster) as process:
        assert "Another kavka balance" in kavka(cluster, "balance", "--cancel", code=1)
        process.send_signal(signal.SIGINT)
        assert process.stderr and any("No more moves start" in line for line in process.stderr)
        process.send_signal(signal.SIGINT)
        assert "Interrupted" in finish(process, 1)[1]
    expect(dynamic_configs(cluster), configs, "configs")
    wait_for("the move to end without its throttle", lambda: not reassignments(cluster))
    before = placement(cluster)
    with slow_run(cluster):
        pass
    assert document(cluster, "balance", "--cancel")["result"]["reverted"] >= 1
    expect((reassignments(cluster), dynamic_configs(cluster)), ([], configs), "moves and configs")
    for index in range(3):
        expect(placement(cluster)["heavy", index], before["heavy", index], "replicas")


def kill_and_resume(cluster: Cluster) -> None:
    configs = dynamic_configs(cluster)
    with slow_run(cluster):
        pass
    assert ("1", "leader.replication.throttled.rate", "1024") in dynamic_configs(cluster)
    assert "Another run has set throttles" in kavka(cluster, "balance")
    assert document(cluster, "balance", "--execute", "--throttle", "1GB")["result"]["awaited"] >= 1
    expect(dynamic_configs(cluster), configs, "configs")
    expect(sorted(each["replicaNodes"] for each in cluster.partitions("heavy")), [[1], [2], [4]], "replicas")
    states = [json.loads(path.read_text()) for path in (cluster.directory / "state" / "kavka").glob("*.json")]
    left = [(it["throttles"], it["started"], [each["broker"] for each in it["cordons"]]) for it in states]
    expect(left, [([], [], [3])] if HAS_CORDONS else [], "the state, with the cordon of the drained broker")


def plan_file_for_java(cluster: Cluster) -> None:
    cluster.create_topic("lopsided", replicas=[[1]] * 6)
    path = cluster.directory / "plan.json"
    kavka(cluster, "balance", "--plan-file", path)
    entries = json.loads(path.read_text())["partitions"]
    assert any(each["log_dirs"] != ["any"] * len(each["replicas"]) for each in entries)
    tool = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
    flags = ["--bootstrap-server", cluster[1].address, "--reassignment-json-file", path, "--execute"]
    subprocess.run(jvm.command(tool, *flags), check=True, timeout=120)
    wait_for("the moves to end", lambda: not reassignments(cluster))
    after = placement(cluster)
    for each in entries:
        expect(after[each["topic"], each["partition"]], each["replicas"], "replicas")
    expect(document(cluster, "balance")["changes"], [], "a second plan")


def dead_broker(cluster: Cluster) -> None:
    delete_topic(cluster, "orders")
    cluster.stop(4)
    sole = [name for name, on in placement(cluster).items() if on == [4]]
    said = kavka(cluster, "drain", "--broker", 4, "--execute", code=1)
    assert sole and all(f"{topic}-{index} has its only replica on broker 4" in said for topic, index in sole)
    expect({name for name, on in placement(cluster).items() if 4 in on}, set(sole), "what is left")


def retire_dead_broker(cluster: Cluster) -> None:
    assert "--accept-loss" in kavka(cluster, "retire", "--node", 4, "--execute", code=1)
    assert document(cluster, "retire", "--node", 4, "--execute", "--accept-loss")["is_retired"]
    expect([name for name, on in placement(cluster).items() if 4 in on], [], "partitions on broker 4")
    cluster.wait_for_full_isr("heavy")
    assert "has no node 44" in kavka(cluster, "retire", "--node", 44, "--execute", code=1)


def check(cluster: Cluster, test: Callable[[Cluster], None]) -> None:
    began = time.monotonic()
    results.check("balance", test.__name__.replace("_", " "), functools.partial(test, cluster))
    print(f"{test.__name__} took {time.monotonic() - began:.1f} s")


def main() -> None:
    properties = {**TEST_PROPERTIES, "broker.heartbeat.interval.ms": 500, "replica.fetch.backoff.ms": 100}
    # A throttle lets one response pass in each window, whatever its rate.
    properties |= {"replica.fetch.max.bytes": 100_000, "min.insync.replicas": 2}
    cluster = Cluster([Node(1, KIND), Node(2, KIND, BROKER), Node(3, KIND, BROKER)], properties=properties)
    cluster[2].properties["log.dirs"] = f"{cluster[2].data},{cluster[2].directory / 'second'}"
    with cluster:
        for test in (
            under_load,
            refusals,
            interrupt_and_cancel,
            kill_and_resume,
            plan_file_for_java,
            dead_broker,
            retire_dead_broker,
        ):
            check(cluster, test)
    results.finish()


if __name__ == "__main__":
    main()
