"""The bench of the controllers.

The bench itself registers as the brokers. Real brokers would spend the machine on creating 300,000 logs,
and that would hide what the controllers do.
"""

import contextlib
import time
import uuid
from functools import partial

import servers
import wire
from cluster import CONTROLLER, Cluster, Node, Struct
from harness.benches import Round, bench
from harness.clusters import SAMPLES, resident_mib, running_cluster, seconds_until
from harness.systems import System

# Each sample fences another broker. The survivors hold the other replicas.
VICTIMS = list(range(101, 101 + SAMPLES))
SURVIVORS = [201, 202, 203]
# The registered brokers send no periodic heartbeats.
PROPERTIES = {"broker.session.timeout.ms": 3_600_000}


class RegisteredBroker:
    """A broker that exists only in the metadata. Its connection stays open, as that of a live broker does."""

    def __init__(self, controller: Node, broker_id: int, stack: contextlib.ExitStack) -> None:
        self.id = broker_id
        self.connection = stack.enter_context(wire.Connection(controller.controller_address))
        versions = self.ask("ApiVersions", 4, clientSoftwareName="bench", clientSoftwareVersion="1")
        features = [
            {
                "name": each["name"],
                "minSupportedVersion": each["minVersion"],
                "maxSupportedVersion": each["maxVersion"],
            }
            for each in versions["supportedFeatures"]
        ]
        listener = {"name": "PLAINTEXT", "host": "127.0.0.1", "port": servers.free_ports(1)[0]}
        self.epoch = self.ask(
            "BrokerRegistration",
            4,
            brokerId=broker_id,
            clusterId=servers.CLUSTER_ID,
            incarnationId=uuid.uuid4(),
            listeners=[listener],
            features=features,
            rack=None,
            logDirs=[uuid.uuid4()],
        )["brokerEpoch"]
        self.set_fenced(False)

    def ask(self, name: str, version: int, **fields: object) -> Struct:
        answer: Struct = self.connection.ask(name, version, **fields)
        if answer["errorCode"] != 0:
            raise RuntimeError(f"{name} of broker {self.id} failed: {answer}")
        return answer

    def set_fenced(self, is_fenced: bool) -> None:
        """The controller answers once the quorum has committed all elections that follow from this."""
        answer = self.ask(
            "BrokerHeartbeat",
            1,
            brokerId=self.id,
            brokerEpoch=self.epoch,
            currentMetadataOffset=self.epoch,
            wantFence=is_fenced,
        )
        if answer["isFenced"] != is_fenced:
            raise RuntimeError(f"the fencing of broker {self.id} did not change: {answer}")


def try_to_create_topic(node: Node, partitions: int, replicas: list[int]) -> bool:
    assignments = [{"partitionIndex": index, "brokerIds": replicas} for index in range(partitions)]
    topic = {
        "name": uuid.uuid4().hex,
        "numPartitions": -1,
        "replicationFactor": -1,
        "assignments": assignments,
    }
    return bool(node.ask_controller("CreateTopics", 7, topics=[topic])["topics"][0]["errorCode"] == 0)


def create_topics(node: Node, topics: int, partitions: int, replicas: list[int]) -> None:
    if not all(try_to_create_topic(node, partitions, replicas) for _ in range(topics)):
        raise RuntimeError(f"controller {node.id} refused to create a topic")


def creates_a_topic(cluster: Cluster) -> bool:
    return any(try_to_create_topic(node, 1, SURVIVORS) for node in cluster.controllers if node.process)


def settled_leader(cluster: Cluster) -> Node:
    """Starts the nodes that are down, and returns the active controller once all voters have caught up."""

    def is_settled() -> bool:
        quorum = cluster.quorum()
        return all(voter["logEndOffset"] >= quorum["highWatermark"] for voter in quorum["currentVoters"])

    seconds_until("all voters to catch up", cluster.start, is_settled)
    # A voter replays records after it has stored them, and no request shows how far it is.
    time.sleep(2)
    return cluster[cluster.active_controller()]


@bench("controller", rounds=1, seconds=120, systems=("apache", "kavka"), starts=True)
def controller(round: Round, system: System) -> None:
    """Elections for a fenced broker, fail-over of the quorum, loading the metadata, and memory."""
    topic_size = max(1, int(1000 * min(1, round.scale)))
    with contextlib.ExitStack() as stack, running_cluster(system, [CONTROLLER] * 3, PROPERTIES) as cluster:
        leader = settled_leader(cluster)
        brokers = {each: RegisteredBroker(leader, each, stack) for each in VICTIMS + SURVIVORS}
        for victim in VICTIMS:
            create_topics(leader, 3, topic_size, [victim, *SURVIVORS[:2]])
        create_topics(leader, 10 - 3 * len(VICTIMS), topic_size, SURVIVORS)
        for victim in VICTIMS:
            elections(round, cluster, brokers[victim], 3 * topic_size)
        label = f"{10 * topic_size} partitions"
        round.lower(
            f"{label}: resident memory of three controllers", "MiB", resident_mib(cluster.controllers)
        )
        for _ in range(SAMPLES):
            kill = partial(cluster.kill, settled_leader(cluster).id)
            seconds = seconds_until("a new active controller", kill, partial(creates_a_topic, cluster))
            round.lower(f"{label}: kill -9 of the active controller to a new topic", "ms", seconds * 1000)
    loading(round, system, topic_size)


def elections(round: Round, cluster: Cluster, broker: RegisteredBroker, partitions: int) -> None:
    settled_leader(cluster)
    before = cluster.quorum()["highWatermark"]
    start = time.monotonic()
    broker.set_fenced(True)
    seconds = time.monotonic() - start
    if (records := cluster.quorum()["highWatermark"] - before) < partitions:
        raise RuntimeError(f"fencing the leader of {partitions} partitions committed only {records} records")
    round.lower(f"elect leaders for {partitions} partitions of a fenced broker", "ms", seconds * 1000)


def loading(round: Round, system: System, topic_size: int) -> None:
    """A single voter waits for no election. The start without partitions shows what is not loading."""
    with contextlib.ExitStack() as stack, running_cluster(system, [CONTROLLER], PROPERTIES) as cluster:
        leader = settled_leader(cluster)
        for broker_id in SURVIVORS:
            RegisteredBroker(leader, broker_id, stack)
        for topics in (0, 100):
            create_topics(leader, topics, topic_size, SURVIVORS)
            label = f"{topics * topic_size} partitions"
            for _ in range(SAMPLES):
                cluster.kill()
                start = partial(cluster.start, wait=False)
                seconds = seconds_until("the controller to start", start, partial(creates_a_topic, cluster))
                round.lower(f"{label}: start of a controller to a new topic", "ms", seconds * 1000)
            settled_leader(cluster)
            round.lower(f"{label}: resident memory of a controller", "MiB", resident_mib([leader]))
