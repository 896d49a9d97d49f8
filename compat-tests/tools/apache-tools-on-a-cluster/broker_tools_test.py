"""Runs the tools that manage topics and replicas against three brokers and one controller."""

import contextlib
import json
import re

import wire
from cluster import BROKER, CONTROLLER, Cluster, Node, wait_for
from results import finish
from transcript import KIND, Lines, Shell, compare, sorted_lines

HEALTH_FILTERS = ("under-replicated", "at-min-isr", "under-min-isr", "unavailable")
REPLICATION_APIS = (
    r"Produce|Fetch|ListOffsets|Metadata|\w+Topics|CreatePartitions|OffsetForLeaderEpoch|WriteTxnMarkers"
    r"|AddPartitionsToTxn|\w+Configs|\w+LogDirs|ElectLeaders|\w+Reassignments|DescribeQuorum|DescribeCluster"
    r"|UpdateFeatures|Unregister\w+|\w+RaftVoter"
)


def sorted_isr(text: str) -> str:
    """Followers join the ISR in the order in which they catch up."""
    return re.sub(r"(?<=Isr: )[\d,]+", lambda found: ",".join(sorted(found[0].split(","))), text)


def produce(cluster: Cluster, topic: str, values: list[str], partition: int = 0, times: int = 1) -> None:
    data = [{"name": topic, "partitionData": [{"index": partition, "records": wire.batch(values)}]}]

    def is_accepted() -> bool:
        leader = cluster[cluster.leader(topic, partition)]
        answer = leader.ask("Produce", 9, acks=-1, timeoutMs=30_000, topicData=data)
        return bool(answer["responses"][0]["partitionResponses"][0]["errorCode"] == 0)

    for _ in range(times):
        wait_for(f"the leader of {topic} to accept records", is_accepted)


def plan(cluster: Cluster, topic: str, replicas: list[int]) -> str:
    """The command for a reassignment of the topic's first partition, without its action."""
    path = cluster.directory / f"{topic}-to-{''.join(map(str, replicas))}.json"
    partitions = [{"topic": topic, "partition": 0, "replicas": replicas}]
    path.write_text(json.dumps({"version": 1, "partitions": partitions}))
    return f"reassign-partitions --reassignment-json-file {path}"


def topics(cluster: Cluster, shell: Shell) -> Lines:
    yield shell("topics --create --topic placed --partitions 6 --replication-factor 3")
    # The controller places replicas at random, but evenly.
    yield shell(
        "topics --describe --topic placed", lambda text: re.sub(r"(?<=Leader: )\d\t|\d,\d,\d", "N ", text)
    )
    yield f"leaders: {sorted(each['leaderId'] for each in cluster.partitions('placed'))}"
    yield shell("topics --delete --topic placed")
    yield shell("topics --create --topic wide --replication-factor 4")
    yield shell("topics --create --topic stranger --replica-assignment 1:9")
    yield shell(
        "topics --create --topic orders --replica-assignment 1:2:3,2:3:1 --config min.insync.replicas=2"
    )
    yield shell("topics --alter --topic orders --partitions 3 --replica-assignment 1:2:3,2:3:1,3:1:2")
    yield shell("topics --describe --topic orders")
    yield shell("topics --list")
    for name in HEALTH_FILTERS:
        yield shell(f"topics --describe --{name}-partitions")
    for partition in range(3):
        produce(cluster, "orders", ["order"] * (partition + 1), partition)
    yield shell("get-offsets --topic orders")


def log_dirs(_: Cluster, shell: Shell) -> Lines:
    def rows(text: str) -> str:
        *progress, report = text.splitlines()
        found = (
            f"{broker['broker']} {directory['logDir']} {directory['error']} {partition}"
            for broker in json.loads(report)["brokers"]
            for directory in broker["logDirs"]
            for partition in directory["partitions"]
        )
        return "\n".join(progress + sorted(found))

    yield shell("log-dirs --describe --topic-list orders", rows)
    yield shell("log-dirs --describe --topic-list orders --broker-list 2", rows)
    yield shell("log-dirs --describe --broker-list 9")


def api_versions(_: Cluster, shell: Shell) -> Lines:
    def brokers_and_replication_apis(text: str) -> str:
        brokers = sorted(re.findall(r".* -> \(", text), key=lambda line: line.split()[1:])
        apis = re.findall(rf"\t((?:{REPLICATION_APIS})\([^,\n]*)", text)
        return "\n".join(brokers + [f"{apis.count(api)} x {api}" for api in dict.fromkeys(apis)])

    yield shell("broker-api-versions", brokers_and_replication_apis)
    yield shell("cluster list-endpoints", sorted_lines)
    yield shell("cluster cluster-id")


def configs(_: Cluster, shell: Shell) -> Lines:
    def replication_settings(text: str) -> str:
        names = r"replica\.(fetch|lag|selector)|num\.replica\.fetchers|broker\.rack|min\.insync"
        return "\n".join(sorted(line for line in text.splitlines() if re.match(rf" +({names})", line)))

    yield shell("configs --alter --broker 2 --add-config num.replica.fetchers=2")
    yield shell("configs --alter --broker 2 --add-config num.replica.fetchers=20")
    yield shell("configs --alter --broker 3 --add-config follower.replication.throttled.rate=1000000")
    yield shell("configs --alter --broker 3 --add-config replica.lag.time.max.ms=1")
    yield shell("configs --alter --broker 3 --add-config min.insync.replicas=2")
    yield shell("configs --alter --broker-defaults --add-config log.retention.ms=-1")
    yield shell("configs --describe --entity-type brokers")
    yield shell("configs --describe --broker 2 --all", replication_settings)
    yield shell("configs --alter --broker 3 --delete-config follower.replication.throttled.rate")
    yield shell("configs --alter --topic orders --add-config leader.replication.throttled.replicas=x")
    yield shell("configs --alter --topic orders --add-config max.message.bytes=500000")
    yield shell("configs --describe --topic orders")


def reassignment(cluster: Cluster, shell: Shell) -> Lines:
    cluster.create_topic("moved", replicas=[[1, 2]])
    produce(cluster, "moved", ["a", "b"])
    to_move = cluster.directory / "topics.json"
    to_move.write_text(json.dumps({"version": 1, "topics": [{"topic": "moved"}]}))
    generate = f"reassign-partitions --generate --topics-to-move-json-file {to_move} --broker-list 2,3"
    yield shell(generate, lambda text: text.replace("[3,2]", "[2,3]"))
    yield shell(plan(cluster, "moved", [2, 9]) + " --execute")
    yield shell(plan(cluster, "moved", [1, 2, 3]) + " --execute --disallow-replication-factor-change")
    move = plan(cluster, "moved", [3, 2])
    yield shell(f"{move} --execute --throttle 1000000")
    cluster.wait_for_partitions("moved", "to move", lambda each: each["replicaNodes"] == [3, 2])
    yield shell("configs --describe --topic moved")
    yield shell("configs --describe --broker 3")
    yield shell(f"{move} --verify")
    yield shell("configs --describe --topic moved")
    yield shell("reassign-partitions --list")
    yield shell("topics --describe --topic moved", sorted_isr)
    wait_for("broker 1 to drop its replica", lambda: not (cluster[1].data / "moved-0").exists())
    produce(cluster, "moved", ["c"])
    with wire.Connection(cluster[3].address) as leader:
        yield f"broker 3 serves {wire.committed_values(leader, 'moved')}"
    yield shell("topics --delete --topic moved")


def throttle(cluster: Cluster, shell: Shell) -> Lines:
    cluster.create_topic("large", replicas=[[1]])
    # A throttle lets one fetch through in each quota window, and each fetch holds one of these batches.
    produce(cluster, "large", ["x" * 600_000], times=20)
    move = plan(cluster, "large", [3])
    yield shell(f"{move} --execute --throttle 1000")
    yield shell("reassign-partitions --list")
    yield shell("topics --describe --topic large")
    yield shell(f"{move} --verify")
    yield shell(f"{move} --execute")
    yield shell(f"{move} --cancel")
    yield shell("topics --describe --topic large")
    yield shell(f"{move} --execute")
    cluster.wait_for_partitions("large", "to move", lambda each: each["replicaNodes"] == [3])
    yield shell("get-offsets --topic large")
    yield shell("topics --delete --topic large")


def stopped_brokers(cluster: Cluster, shell: Shell) -> Lines:
    cluster.create_topic("pair", replicas=[[3, 2]])
    produce(cluster, "pair", ["on both"])
    for broker in (3, 2):
        cluster.stop(broker)
        yield f"broker {broker} has stopped"
        for name in HEALTH_FILTERS:
            yield shell(f"topics --describe --{name}-partitions", lambda text: sorted_lines(sorted_isr(text)))
        if broker == 3:
            produce(cluster, "pair", ["only on 2"])
    yield shell("cluster list-endpoints --include-fenced-brokers", sorted_lines)
    yield shell("leader-election --election-type preferred --topic orders --partition 2")
    yield shell("leader-election --election-type unclean --topic pair --partition 0")


def elections(cluster: Cluster, shell: Shell) -> Lines:
    cluster.start(3)
    yield shell("topics --describe --topic pair")
    yield shell("leader-election --election-type unclean --topic pair --partition 0")
    cluster.wait_for_partitions("pair", "to be led by 3", lambda each: each["leaderId"] == 3)
    produce(cluster, "pair", ["after the unclean election"])
    cluster.start(2)
    cluster.wait_for_full_isr("pair")
    cluster.wait_for_full_isr("orders")
    yield shell("topics --describe --topic orders", sorted_isr)
    yield shell("leader-election --election-type preferred --topic orders --partition 0")
    yield shell("leader-election --election-type preferred --topic orders --partition 1")
    yield shell("leader-election --election-type preferred --topic absent --partition 0")
    yield shell("leader-election --election-type preferred --all-topic-partitions")
    yield shell("topics --describe --topic orders", sorted_isr)
    cluster.stop(3)
    yield shell("cluster unregister --id 3")
    yield shell("cluster unregister --id 3")
    yield shell("cluster list-endpoints --include-fenced-brokers", sorted_lines)
    produce(cluster, "pair", ["on 2 again"])
    with wire.Connection(cluster[2].address) as leader:
        yield f"broker 2 serves {wire.committed_values(leader, 'pair')}"


# Each section starts from the cluster that the one before it leaves.
SECTIONS = (topics, log_dirs, api_versions, configs, reassignment, throttle, stopped_brokers, elections)


def main() -> None:
    brokers = [Node(each, KIND, BROKER, {"broker.rack": f"rack-{each}"}) for each in (1, 2, 3)]
    properties = {
        "auto.leader.rebalance.enable": "false",
        "broker.heartbeat.interval.ms": 500,
        "log.retention.hours": -1,
    }
    cluster = Cluster([*brokers, Node(10, KIND, CONTROLLER)], properties=properties)
    with cluster, contextlib.closing(Shell(cluster)) as shell:
        for section in SECTIONS:
            compare(cluster, section.__name__.replace("_", "-"), section(cluster, shell))
    finish()


if __name__ == "__main__":
    main()
