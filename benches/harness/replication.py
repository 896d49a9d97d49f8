"""The bench of replication: three brokers under one controller, with Kafka's default timeouts."""

import os
from functools import partial

import wire
from cluster import BROKER, CONTROLLER, Cluster
from harness import warm_up
from harness.benches import GB, MB, Round, bench
from harness.clusters import SAMPLES, create_replicated, resident_mib, running_cluster, seconds_until
from harness.systems import Report, System, generator_command, run_generator

PARTITIONS = 6
# Apache Kafka holds this many requests a second on two cores without falling behind.
LATENCY_RATE = 500


@bench("replication", rounds=1, seconds=240, systems=("apache", "kavka"), starts=True)
def replication(round: Round, system: System) -> None:
    """Three replicas and acks=all: throughput, CPU, latency, memory, catching up and fail-over."""
    with running_cluster(system, [BROKER] * 3 + [CONTROLLER], {"min.insync.replicas": 2}) as cluster:
        throughput(round, cluster)
        latency(round, cluster)
        round.lower("resident memory of all brokers after the load", "MiB", resident_mib(cluster.brokers))
        for sample in range(SAMPLES):
            catch_up(round, cluster, f"catch-up-{sample}")
        fail_over(round, cluster)


def broker_pids(cluster: Cluster) -> list[int]:
    return [broker.pid for broker in cluster.brokers]


def load(round: Round, cluster: Cluster, command: str, topic: str, **options: object) -> Report:
    options |= {"address": cluster[1].address, "topic": topic, "partitions": PARTITIONS}
    return run_generator(
        generator_command([round.system.load_binary, command], options), broker_pids(cluster)
    )


def produce(round: Round, cluster: Cluster, topic: str, **options: object) -> Report:
    return load(round, cluster, "run", topic, find_leaders="true", acks=-1, producers=4, **options)


def throughput(round: Round, cluster: Cluster) -> None:
    create_replicated(round.system, cluster, "throughput", PARTITIONS)
    step = partial(produce, round, cluster, "throughput", bytes=round.bytes(300))
    warm_up.until_steady(round.system.kind, broker_pids(cluster), step, round.warm_up_scale)
    for _ in range(SAMPLES):
        done = step()
        size = done["produced_bytes"]
        round.higher("produce 1 KiB: throughput", "MB/s", size / MB / done["seconds"])
        round.lower("produce 1 KiB: CPU of all brokers", "s/GB", done["broker_cpu_seconds"] / (size / GB))
        round.lower("produce 1 KiB: p99 at full speed", "us", done["produce_us"]["p99"])
        os.sync()


def latency(round: Round, cluster: Cluster) -> None:
    create_replicated(round.system, cluster, "latency", PARTITIONS)
    step = partial(
        produce,
        round,
        cluster,
        "latency",
        consumers=1,
        batch_records=4,
        rate=LATENCY_RATE,
        seconds=round.seconds(3),
        skip_ms=500,
    )
    # The throughput has warmed most of this code up already.
    warm_up.until_steady(round.system.kind, broker_pids(cluster), step, round.warm_up_scale / 3)
    for _ in range(SAMPLES):
        round.latencies(f"{LATENCY_RATE} requests a second: ", step())


def catch_up(round: Round, cluster: Cluster, topic: str) -> None:
    """A reassignment adds the empty follower, so that no start of a JVM is measured."""
    replicas = [[1, 2], [2, 1]] * (PARTITIONS // 2)
    create_replicated(round.system, cluster, topic, PARTITIONS, replicas)
    size = produce(round, cluster, topic, bytes=round.bytes(600))["produced_bytes"]
    os.sync()
    moves = [{"partitionIndex": index, "replicas": [*old, 3]} for index, old in enumerate(replicas)]
    seconds = seconds_until(
        "the new follower to be in sync",
        lambda: cluster[1].ask(
            "AlterPartitionReassignments", 0, topics=[{"name": topic, "partitions": moves}]
        ),
        lambda: all(3 in partition["isrNodes"] for partition in cluster.partitions(topic)),
    )
    round.higher("an empty follower catches up", "MB/s", size / MB / seconds)


def fail_over(round: Round, cluster: Cluster) -> None:
    topic = "fail-over"
    cluster.create_topic(topic)
    records = [{"name": topic, "partitionData": [{"index": 0, "records": wire.batch(["record"])}]}]

    def is_acknowledged() -> bool:
        leader = cluster.leader(topic)
        if leader < 0:
            return False
        answer = cluster[leader].ask(
            "Produce", 9, transactionalId=None, acks=-1, timeoutMs=20_000, topicData=records
        )
        return bool(answer["responses"][0]["partitionResponses"][0]["errorCode"] == 0)

    seconds_until("the first record", lambda: None, is_acknowledged)
    seconds = seconds_until("a new leader", partial(cluster.kill, cluster.leader(topic)), is_acknowledged)
    round.lower("kill -9 of a leader to the next acknowledged record", "ms", seconds * 1000)
