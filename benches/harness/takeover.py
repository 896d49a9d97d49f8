"""The bench of a takeover: one cluster carries the same load while its nodes become kavka."""

from collections.abc import Callable
from functools import partial

from cluster import COMBINED, KAVKA, Cluster, wait_for
from harness import warm_up
from harness.benches import Round, bench
from harness.clusters import SAMPLES, create_replicated, resident_mib, running_cluster
from harness.replication import LATENCY_RATE, PARTITIONS, broker_pids, load, produce
from harness.systems import Report, System

NODES = 3
TOPIC = "takeover"

# The samples by figure and unit.
Samples = dict[tuple[str, str], list[float]]


@bench("takeover", rounds=1, seconds=180, systems=("apache",), starts=True)
def takeover(round: Round, system: System) -> None:
    """CPU, memory and p99 of one load before a takeover (column Kafka) and after each node (column kavka)."""
    properties = {"min.insync.replicas": 2}
    with running_cluster(system, [COMBINED] * NODES, properties) as cluster:
        create_replicated(round.system, cluster, TOPIC, PARTITIONS)
        options = {"consumers": 1, "batch_records": 4, "rate": LATENCY_RATE, "skip_ms": 500}
        step = partial(produce, round, cluster, TOPIC, seconds=round.seconds(4), **options)
        warm_up.until_steady("apache", broker_pids(cluster), step, round.warm_up_scale)
        before = measure(cluster, step)
        for moved in range(1, NODES + 1):
            cluster.exchange(moved, KAVKA)
            restore_leaders(cluster)
            load(round, cluster, "create", TOPIC)
            # The changes of leaders make the remaining JVMs compile some code again.
            warm_up.until_steady(
                "apache" if moved < NODES else "kavka", broker_pids(cluster), step, round.warm_up_scale / 6
            )
            for (figure, unit), now in measure(cluster, step).items():
                name = f"{moved} of {NODES} nodes taken over: {figure}"
                for column, values in (("apache", before[figure, unit]), ("kavka", now)):
                    for value in values:
                        round.figures.add(round.bench_name, name, unit, "lower", column, value)


def restore_leaders(cluster: Cluster) -> None:
    def are_preferred() -> bool:
        cluster[1].ask("ElectLeaders", 2, topicPartitions=None)
        return all(each["leaderId"] == each["replicaNodes"][0] for each in cluster.partitions(TOPIC))

    cluster.wait_for_full_isr(TOPIC)
    wait_for("the preferred leaders", are_preferred)
    cluster.wait_for_metadata()


def measure(cluster: Cluster, step: Callable[[], Report]) -> Samples:
    runs = [step() for _ in range(SAMPLES)]
    return {
        ("CPU of all nodes", "cores"): [run["broker_cpu_seconds"] / run["seconds"] for run in runs],
        ("resident memory of all nodes", "MiB"): [resident_mib(cluster.brokers)],
        ("produce p99", "us"): [run["produce_us"]["p99"] for run in runs],
        ("end to end p99", "us"): [run["end_to_end_us"]["p99"] for run in runs],
    }
