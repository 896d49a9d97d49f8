"""Other software makes a topic anew between two runs of kavka, and leaves `.kavka_topic_ids` outdated.

The new log must keep its records, even if it then loses its `partition.metadata`.
"""

import shutil

import wire
from asking import ask_any, produce
from cluster import APACHE, KAVKA, Cluster, Kind, Node, wait_for
from results import expect


def there_and_back(other: Kind = APACHE) -> None:
    node = Node(1, KAVKA)
    with Cluster([node]) as cluster:
        id_file = node.data / "orders-0/partition.metadata"
        cluster.create_topic("orders")
        produce(cluster, "orders", wire.batch(["old"]))
        cluster.kill()
        # A metadata log that kavka has saved must neither hinder a start nor be deleted.
        saved = node.data / "__cluster_metadata-0.7-stray"
        shutil.copytree(node.data / "__cluster_metadata-0", saved)

        cluster.exchange(node.id, other)
        ask_any([node], "DeleteTopics", 6, topics=[{"name": "orders"}], timeoutMs=30_000)
        wait_for("the old log to go", lambda: not id_file.exists())
        cluster.create_topic("orders", configs={"retention.ms": -1})
        produce(cluster, "orders", wire.batch(["new"]))
        cluster.kill()
        id_file.write_bytes(b"")

        cluster.exchange(node.id, KAVKA)
        produce(cluster, "orders", wire.batch(["last"]))
        with node.connect() as connection:
            expect(list(wire.committed_values(connection, "orders")), ["new", "last"], "the records")
        assert (saved / "quorum-state").exists()
