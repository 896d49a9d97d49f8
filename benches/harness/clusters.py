"""What the benches of clusters share."""

import contextlib
import os
import time
from collections.abc import Callable, Iterator, Mapping

from cluster import KINDS, Cluster, Node
from harness.systems import KAFKA_JVM_FLAGS, System, generator_command, memory_bytes, run_generator

# A cluster of JVMs takes long to start and to warm up, so one round takes several samples.
SAMPLES = 3
POLL_SECONDS = 0.005
TIMEOUT_SECONDS = 120
# Apache Kafka ignores this setting.
DURABLE_ACKS = "kavka.durable.acks.enable"
BROKER_RESOURCE = 4


@contextlib.contextmanager
def running_cluster(
    system: System,
    roles: list[str],
    properties: Mapping[str, object],
    configure: Callable[[Cluster], None] | None = None,
) -> Iterator[Cluster]:
    """Runs a node for each item of `roles`. The node ids begin at 1. `configure` runs before the format."""
    flags = ["-Xmx1G", *KAFKA_JVM_FLAGS]
    nodes = [Node(index, KINDS[system.kind], role, jvm_flags=flags) for index, role in enumerate(roles, 1)]
    overrides = dict(line.split("=", 1) for line in system.properties)
    system.fresh()
    cluster = Cluster(nodes, properties={**properties, **overrides}, directory=system.directory)
    if configure:
        configure(cluster)
    with cluster:
        try:
            yield cluster
        except Exception as error:
            raise RuntimeError(f"{error}\n{cluster.log_tail()}") from error
        # In scripts/build-pgo, a node writes its counts when it ends, which a killed one cannot.
        if "LLVM_PROFILE_FILE" in os.environ:
            cluster.stop()


def switch_off_durable_acks(cluster: Cluster) -> None:
    change = {"name": DURABLE_ACKS, "value": "false"}
    resource = {"resourceType": BROKER_RESOURCE, "resourceName": "", "configs": [change]}
    (answer,) = cluster[1].ask("IncrementalAlterConfigs", 1, resources=[resource])["responses"]
    if answer["errorCode"]:
        raise RuntimeError(f"{DURABLE_ACKS} was refused: {answer}")
    cluster.wait_for_metadata()


def create_replicated(
    system: System,
    cluster: Cluster,
    topic: str,
    partitions: int,
    replicas: list[list[int]] | None = None,
    configs: Mapping[str, object] | None = None,
) -> None:
    cluster.create_topic(topic, partitions, replicas, configs)
    # For a topic that exists, this only waits until every leader serves its partitions.
    options = {"address": cluster[1].address, "topic": topic, "partitions": partitions}
    run_generator(generator_command([system.load_binary, "create"], options), [])


def seconds_until(what: str, action: Callable[[], object], is_done: Callable[[], bool]) -> float:
    """Measures from the beginning of `action`. A node that does not answer is asked again."""
    start = time.monotonic()
    action()
    while time.monotonic() - start < TIMEOUT_SECONDS:
        with contextlib.suppress(OSError):
            if is_done():
                return time.monotonic() - start
        time.sleep(POLL_SECONDS)
    raise RuntimeError(f"waited {TIMEOUT_SECONDS} s for {what}")


def resident_mib(nodes: list[Node]) -> float:
    return sum(memory_bytes(node.pid)[0] for node in nodes) / 2**20
