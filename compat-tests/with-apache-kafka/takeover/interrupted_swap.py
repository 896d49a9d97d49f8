"""Kavka is killed in a move between log directories, after the controller has accepted the target.

Apache Kafka then deletes the log and serves the copy, so the copy must have every acknowledged record.
"""

import base64
from pathlib import Path

import fixtures
import wire
from asking import ask_any, produce, set_configs
from cluster import APACHE, BROKER, CONTROLLER, KAVKA, Cluster, Node, wait_for
from results import expect

FIRST_SEGMENT = f"{0:020}.log"


def _mentions(controller: Node, log_dir: Path) -> int:
    """Counts how often the metadata log has the id of a log directory. A registration has it once."""
    name = (log_dir / "meta.properties").read_text().split("directory.id=")[1].split()[0]
    metadata = controller.data / "__cluster_metadata-0" / FIRST_SEGMENT
    return metadata.read_bytes().count(base64.urlsafe_b64decode(name + "=="))


def give_back() -> None:
    broker, controller = Node(1, KAVKA, BROKER), Node(11, KAVKA, CONTROLLER)
    cluster = Cluster([broker, controller])
    log_dirs = [broker.directory / name for name in fixtures.LOG_DIRS[:2]]
    broker.properties["log.dirs"] = ",".join(map(str, log_dirs))
    with cluster:
        cluster.create_topic("orders", configs={"retention.ms": -1})
        source = wait_for("the log", lambda: fixtures.folders(broker, "orders-0"))[0].parent
        (target,) = set(log_dirs) - {source}
        wait_for("the first assignment", lambda: _mentions(controller, source) > 1)
        # At this rate the move itself copies nothing after the first record.
        set_configs(broker, fixtures.BROKER_RESOURCE, "1", dict.fromkeys(fixtures.RATES, 1))
        cluster.wait_for_metadata()

        cluster.pause(controller.id)
        move = {"path": str(target), "topics": [{"name": "orders", "partitions": [0]}]}
        ask_any([broker], "AlterReplicaLogDirs", 2, dirs=[move])
        wait_for("the broker to send its assignment", lambda: "waits for the controller" in broker.log())
        values = [str(number) for number in range(100)]
        for value in values:
            produce(cluster, "orders", wire.batch([value]))
        cluster.pause(broker.id)
        cluster.resume(controller.id)
        wait_for("the controller to accept the target", lambda: _mentions(controller, target) > 1)
        cluster.kill(broker.id)

        cluster.exchange(broker.id, APACHE)
        assert "abandoned future log" in broker.log(), "Apache Kafka did not adopt the copy"
        produce(cluster, "orders", wire.batch(["last"]))
        with broker.connect() as connection:
            expect(list(wire.committed_values(connection, "orders")), [*values, "last"], "the records")
