"""The last leader of a partition returns with a new disk, and a broker of the other kind has the last copy.

Apache Kafka's own controller elects the empty broker here, so these scenarios need a controller of kavka.
"""

import contextlib
import shutil
from collections.abc import Iterator, Mapping

import wire
from cluster import APACHE, BROKER, CONTROLLER, KAVKA, Cluster, Node, wait_for
from network import Network

KAVKA_ID, APACHE_ID, CONTROLLER_ID = 1, 2, 10


@contextlib.contextmanager
def two_brokers(properties: Mapping[str, object], has_elr: bool) -> Iterator[Cluster]:
    nodes = [
        Node(KAVKA_ID, KAVKA, BROKER),
        Node(APACHE_ID, APACHE, BROKER),
        Node(CONTROLLER_ID, KAVKA, CONTROLLER),
    ]
    features = ["--feature", f"eligible.leader.replicas.version={int(has_elr)}"]
    with (
        contextlib.closing(Network(nodes)),
        Cluster(
            nodes, properties={**properties, "min.insync.replicas": 1}, format_arguments=features
        ) as cluster,
    ):
        try:
            yield cluster
        except Exception:
            print(cluster.log_tail())
            raise


def write(cluster: Cluster, topic: str, value: str) -> None:
    data = [{"name": topic, "partitionData": [{"index": 0, "records": wire.batch([value])}]}]

    def is_acknowledged() -> bool:
        leader = cluster[cluster.leader(topic)]
        answer = leader.ask("Produce", 9, transactionalId=None, acks=-1, timeoutMs=60_000, topicData=data)
        return bool(answer["responses"][0]["partitionResponses"][0]["errorCode"] == 0)

    cluster.wait_for_full_isr(topic)
    wait_for(f"{value} to be acknowledged", is_acknowledged)


def expect_values(cluster: Cluster, topic: str, expected: list[str]) -> None:
    write(cluster, topic, "last")
    with cluster[cluster.leader(topic)].connect() as connection:
        values = wire.committed_values(connection, topic)
    assert values == [*expected, "last"], values


def lose_disk_last(cluster: Cluster, topic: str, whole: int, emptied: int) -> None:
    """Kills both brokers, and starts only the one that has led last, on a new disk."""
    cluster.kill(whole)
    cluster.wait_for_partitions(topic, "to have one replica", lambda each: each["isrNodes"] == [emptied])
    cluster.kill(emptied)
    shutil.rmtree(cluster[emptied].data)
    cluster.format(emptied)
    cluster.start(emptied)
    assert cluster.leader(topic) == -1


def survives_on_either_kind(properties: Mapping[str, object]) -> None:
    with two_brokers(properties, has_elr=True) as cluster:
        # Apache Kafka's log gets two epochs, which kavka has to ask for.
        cluster.create_topic("on-apache", replicas=[[KAVKA_ID, APACHE_ID]])
        write(cluster, "on-apache", "first")
        cluster.stop(KAVKA_ID)
        cluster.start(KAVKA_ID)
        write(cluster, "on-apache", "second")
        lose_disk_last(cluster, "on-apache", APACHE_ID, KAVKA_ID)
        cluster.start(APACHE_ID)
        expect_values(cluster, "on-apache", ["first", "second"])

        cluster.create_topic("on-kavka", replicas=[[APACHE_ID, KAVKA_ID]])
        write(cluster, "on-kavka", "first")
        lose_disk_last(cluster, "on-kavka", KAVKA_ID, APACHE_ID)
        cluster.start(KAVKA_ID)
        expect_values(cluster, "on-kavka", ["first"])


def apache_controller_ends_a_wait(properties: Mapping[str, object]) -> None:
    """Without the ELR feature, a partition that waits is RECOVERING and has no leader."""
    with two_brokers(properties, has_elr=False) as cluster:
        cluster.create_topic("waiting", replicas=[[KAVKA_ID, APACHE_ID]])
        write(cluster, "waiting", "first")
        cluster.kill(APACHE_ID)
        cluster.wait_for_partitions("waiting", "to have one replica", lambda each: len(each["isrNodes"]) == 1)
        cluster.kill(KAVKA_ID)
        (cluster[KAVKA_ID].data / ".kavka_boot").unlink()
        cluster.start(KAVKA_ID)
        assert cluster.leader("waiting") == -1
        cluster.exchange(CONTROLLER_ID, APACHE)
        cluster.start(APACHE_ID)
        expect_values(cluster, "waiting", ["first"])
