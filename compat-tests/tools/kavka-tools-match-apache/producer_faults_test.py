"""Kills leaders and the transaction coordinator under load. Each record must be stored once, and in order.

    producer_faults_test.py [--on kavka|apache|VERSION]...

The console producer makes no transactions, so those come from producer-perf-test.
"""

import argparse
import contextlib
import functools
import subprocess
import threading
import time
from collections.abc import Iterator

from stored import committed

import asking
import cluster
import results
import servers
from cluster import Cluster, wait_for

PARTITIONS = 3
KEYS = 30
TRANSACTIONAL_ID = "faults"
TRANSACTIONAL_RECORDS = 4000
SESSION_MS = 500
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
PROPERTIES = {
    **cluster.TEST_PROPERTIES,
    "min.insync.replicas": 2,
    "broker.heartbeat.interval.ms": 500,
    "broker.session.timeout.ms": 3000,
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.sasl.plain.sasl.jaas.config": f'{PLAIN} user_alice="a";',
    "listener.name.sasl.plain.connections.max.reauth.ms": SESSION_MS,
}


@contextlib.contextmanager
def running(*words: str) -> Iterator[subprocess.Popen[bytes]]:
    """The tool must end with the exit code 0, which under this name means that no record has failed."""
    with subprocess.Popen([servers.kavka_binary(), *words], stdin=subprocess.PIPE) as process:
        try:
            yield process
            assert process.stdin
            process.stdin.close()
            results.expect(process.wait(cluster.PATIENCE_SECONDS), 0, f"the exit code of {words[0]}")
        finally:
            process.kill()


@contextlib.contextmanager
def lines_flowing(nodes: Cluster, topic: str, *flags: str) -> Iterator[None]:
    """Sends numbered lines while the block runs, and then checks what is stored."""
    nodes.create_topic(topic, PARTITIONS)
    stop, sent = threading.Event(), 0

    def feed(process: subprocess.Popen[bytes]) -> None:
        nonlocal sent
        assert process.stdin
        while not stop.wait(0.005):
            process.stdin.write(b"".join(b"%d\t%d\n" % (it % KEYS, it) for it in range(sent, sent + 50)))
            process.stdin.flush()
            sent += 50

    with running(
        "console-producer", "--topic", topic, "--reader-property", "parse.key=true", *flags
    ) as process:
        feeder = threading.Thread(target=feed, args=(process,))
        feeder.start()
        try:
            yield
        finally:
            stop.set()
            feeder.join()
    expect_each_once_and_in_order(nodes, topic, sent)


def expect_each_once_and_in_order(nodes: Cluster, topic: str, count: int) -> None:
    def read_all() -> list[list[int]] | None:
        partitions = [list(map(int, values)) for values in committed(nodes, topic).values()]
        return partitions if sum(map(len, partitions)) >= count else None

    partitions = wait_for(f"{count} records in {topic}", read_all)
    assert all(numbers == sorted(numbers) for numbers in partitions), "records are out of order"
    stored = sorted(number for numbers in partitions for number in numbers)
    assert stored == list(range(count)), f"{len(stored)} records, {len(set(stored))} distinct, of {count}"


def wait_for_progress(nodes: Cluster, topic: str) -> None:
    """Waits until more records of partition 0 are committed."""
    topics = [
        {"name": topic, "partitions": [{"partitionIndex": 0, "timestamp": -1, "currentLeaderEpoch": -1}]}
    ]

    def end() -> int:
        answer = asking.ask_any(nodes.live_brokers(), "ListOffsets", 7, replicaId=-1, topics=topics)
        return int(answer["topics"][0]["partitions"][0]["offset"])

    before = end()
    wait_for(f"more records in {topic}", lambda: end() > before)


def kill_for_a_while(nodes: Cluster, victim: int, topic: str) -> None:
    wait_for_progress(nodes, topic)
    nodes.kill(victim)
    wait_for_progress(nodes, topic)
    nodes.start(victim)
    nodes.wait_for_full_isr(topic)


def leaders_die(nodes: Cluster) -> None:
    flags = ["--bootstrap-server", nodes.bootstrap, "--message-send-max-retries", "1000"]
    # A cold Apache Kafka stores such batches slowly, and would need minutes for the default buffer.
    flags += ["--batch-size", "200", "--max-memory-bytes", "200000"]
    with lines_flowing(nodes, "lines", *flags):
        for _ in range(2):
            kill_for_a_while(nodes, nodes.leader("lines"), "lines")


def sessions_end(nodes: Cluster) -> None:
    flags = ["--bootstrap-server", ",".join(f"{it.host}:{it.other_ports['SASL']}" for it in nodes.brokers)]
    login = f'sasl.jaas.config={PLAIN} username="alice" password="a";'
    for setting in ("security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", login):
        flags += ["--command-property", setting]
    with lines_flowing(nodes, "sessions", *flags):
        time.sleep(3 * SESSION_MS / 1000)


def coordinator_dies(nodes: Cluster, transaction_version: int) -> None:
    if transaction_version == 1:
        downgrade = {"feature": "transaction.version", "maxVersionLevel": 1, "upgradeType": 2}
        asking.ask_any(nodes.brokers, "UpdateFeatures", 1, timeoutMs=30_000, featureUpdates=[downgrade])
        nodes.wait_for_metadata()
    topic = f"transactions-{transaction_version}"
    nodes.create_topic(topic, PARTITIONS)
    found = asking.ask_any(nodes.brokers, "FindCoordinator", 3, key=TRANSACTIONAL_ID, keyType=1)
    line = (
        f"producer-perf-test --bootstrap-server {nodes.bootstrap} --topic {topic} --payload-monotonic "
        f"--num-records {TRANSACTIONAL_RECORDS} --throughput 2000 --key-distribution range "
        f"--record-key-range {KEYS} --transactional-id {TRANSACTIONAL_ID} --transaction-duration-ms 20"
    )
    with running(*line.split()) as process:
        wait_for(f"records in {topic}", lambda: has_records(nodes, topic))
        assert process.poll() is None, "the load has ended before the fault"
        nodes.kill(found["nodeId"])
    nodes.start(found["nodeId"])
    for name in (topic, "__transaction_state"):
        nodes.wait_for_full_isr(name)
    expect_each_once_and_in_order(nodes, topic, TRANSACTIONAL_RECORDS)


def has_records(nodes: Cluster, topic: str) -> bool:
    return any(path.stat().st_size for path in nodes[1].data.glob(f"{topic}-*/*.log"))


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--on", action="append")
    for software in parser.parse_args().on or ["kavka"]:
        kind = cluster.KINDS.get(software) or cluster.apache(software)
        members = [cluster.Node(it, kind, other_ports={"SASL": servers.free_ports(1)[0]}) for it in (1, 2, 3)]
        with Cluster(members, properties=PROPERTIES) as nodes:
            check = functools.partial(results.check, f"kavka's producer on {kind}")
            check("SASL sessions end", functools.partial(sessions_end, nodes))
            check("leaders die", functools.partial(leaders_die, nodes))
            # Kafka 3.9 has no such feature yet, and speaks what became version 1.
            for version in [0] if software.startswith("3.") else [2, 1]:
                check(
                    f"the coordinator dies, transaction.version {version}",
                    functools.partial(coordinator_dies, nodes, version),
                )
    results.finish()


if __name__ == "__main__":
    main()
