"""Runs the tools that manage the controller quorum, features and metadata snapshots."""

import contextlib
import json
import re
import shutil
import subprocess

import servers
from cluster import BROKER, CONTROLLER, METADATA_TOPIC, Cluster, Node, wait_for
from results import finish
from transcript import KIND, Lines, Shell, compare, sorted_lines


def status(text: str) -> str:
    """Keeps the members of the quorum. Who leads, and at which offset, differs from run to run."""
    text = re.sub(r"(?m)^(Leader\w+|HighWatermark|MaxFollower\w+):\s+-?\d+$", r"\1: N", text)
    return re.sub(
        r"(?m)\[\{.*$", lambda found: json.dumps(sorted(json.loads(found[0]), key=lambda m: m["id"])), text
    )


def replication(text: str) -> str:
    rows = re.sub(r"(?<=\t)\d+ *(?=\t)", "N", text)
    return sorted_lines(re.sub(r"Leader|Follower", "Voter", rows)) + f"\n{text.count('Leader')} leader"


def without_epoch(text: str) -> str:
    return re.sub(r"Epoch: \d+", "Epoch: N", text)


def directory_id(node: Node) -> str:
    return str(re.findall(r"directory\.id=(.*)", (node.data / "meta.properties").read_text())[0])


def wait_for_members(cluster: Cluster, role: str, ids: set[int]) -> None:
    def caught_up() -> set[int]:
        return {each["replicaId"] for each in cluster.quorum()[role] if each["lastCaughtUpTimestamp"] > 0}

    wait_for(f"{role} {ids}", lambda: caught_up() == ids)


def through_controller(cluster: Cluster, node_id: int) -> str:
    return f"--bootstrap-controller {cluster[node_id].controller_address}"


def add_controllers(cluster: Cluster, shell: Shell) -> Lines:
    yield shell("metadata-quorum describe --status", status)
    cluster.start(11, 12)
    wait_for_members(cluster, "observers", {1, 11, 12})
    yield shell("metadata-quorum describe --replication", replication)
    add = "metadata-quorum {} --command-config {} add-controller"
    yield shell(add.format("", cluster[11].config_path) + " --dry-run")
    yield shell(add.format("", cluster[11].config_path))
    yield shell(add.format(through_controller(cluster, 10), cluster[12].config_path))
    wait_for_members(cluster, "currentVoters", {10, 11, 12})
    yield shell(f"metadata-quorum {through_controller(cluster, 11)} describe --status", status)
    yield shell("metadata-quorum describe --replication", replication)
    yield shell(f"cluster list-endpoints {through_controller(cluster, 12)}", sorted_lines)


def features(cluster: Cluster, shell: Shell) -> Lines:
    yield shell("features describe", without_epoch)
    yield shell("features upgrade --feature metadata.version=33 --dry-run")
    yield shell("features upgrade --feature metadata.version=33")
    yield shell("features upgrade --feature metadata.version=99").replace(
        f"controller {cluster.active_controller()}", "controller N"
    )
    yield shell(
        f"features {through_controller(cluster, 11)} upgrade --feature eligible.leader.replicas.version=1"
    )
    yield shell("features downgrade --feature metadata.version=25")
    yield shell("features downgrade --feature kraft.version=0")
    yield shell("features downgrade --feature transaction.version=1")
    yield shell("features describe", without_epoch)
    yield shell(f"features {through_controller(cluster, 12)} describe", without_epoch)


def metadata_shell(cluster: Cluster, _: Shell) -> Lines:
    cluster.create_topic("browsed", configs={"retention.ms": 1000})
    created_by = cluster.quorum()["highWatermark"]
    folder = cluster[11].data / f"{METADATA_TOPIC}-0"
    snapshots = wait_for(
        "a snapshot with the topic",
        lambda: [path for path in folder.glob("*.checkpoint") if int(path.name[:20]) >= created_by],
    )
    # The shell locks the log directory around the snapshot, which a running node holds.
    copies = cluster.directory / "copy" / folder.name
    copies.mkdir(parents=True)
    snapshot = shutil.copy(snapshots[0], copies)
    libs = servers.maven_libs(f"shell-{servers.APACHE_VERSION}", "tools/apache-tools-on-a-cluster")
    for command in (
        "ls /image /image/cluster/brokers /image/cluster/controllers /image/features /image/topics/byName",
        "cat /image/topics/byName/browsed/0 /image/configs/*/* /image/features/*",
    ):
        arguments = ("org.apache.kafka.shell.MetadataShell", "--snapshot", snapshot, *command.split())
        java = servers.java_command(*arguments, libs=libs, log_level="off")
        yield f"$ metadata-shell {command}"
        # The shell may begin before it has loaded the snapshot. What the file lacks is missing each time.
        for _attempt in range(3):
            output = subprocess.run(java, stdout=subprocess.PIPE, text=True, check=True, timeout=120).stdout
            if "No such file or directory" not in output:
                break
        yield output


def remove_controllers(cluster: Cluster, shell: Shell) -> Lines:
    remove = "metadata-quorum remove-controller --controller-id {} --controller-directory-id {}"
    yield shell(remove.format(10, directory_id(cluster[10])) + " --dry-run")
    yield shell(remove.format(10, directory_id(cluster[10])))
    cluster.quorum(without=10)
    wait_for_members(cluster, "observers", {1, 10})
    yield shell("metadata-quorum describe --status", status)
    cluster.stop(10)
    yield shell("cluster unregister-controller --id 10")
    yield shell(f"cluster list-endpoints {through_controller(cluster, 12)}", sorted_lines)
    yield shell("topics --create --topic without-the-first-voter")


def auto_join(cluster: Cluster, shell: Shell) -> Lines:
    node = cluster.add(Node(13, KIND, CONTROLLER, {"controller.quorum.auto.join.enable": "true"}))
    for life in ("a new controller", "the same controller with a new disk"):
        cluster.kill(node.id)
        shutil.rmtree(node.data, ignore_errors=True)
        cluster.format(node.id)
        cluster.start(node.id)
        wait_for(
            f"{life} to join",
            lambda: re.search(
                f"CurrentVoters.*{directory_id(node)}", shell("metadata-quorum describe --status")
            ),
        )
        yield f"{life}: voters {sorted(each['replicaId'] for each in cluster.quorum()['currentVoters'])}"


def static_to_dynamic(cluster: Cluster, shell: Shell) -> Lines:
    wait_for_members(cluster, "currentVoters", {1, 2, 3})
    yield shell("metadata-quorum describe --status", status)
    yield shell(f"metadata-quorum remove-controller -i 3 -d {directory_id(cluster[3])}")
    # The leader refuses until every voter has told it its directory id and versions.
    upgrade = "features upgrade --feature kraft.version=1"
    wait_for("the upgrade to be possible", lambda: "exit code" not in shell(f"{upgrade} --dry-run"))
    yield shell(upgrade)
    yield shell("metadata-quorum describe --status", status)
    cluster.static_quorum = False
    for node_id in cluster.nodes:
        cluster.stop(node_id)
        cluster.start(node_id)
    yield shell("features describe", without_epoch)
    yield shell("topics --create --topic dynamic --replication-factor 3")


def main() -> None:
    properties = {"metadata.log.max.snapshot.interval.ms": 2000, "broker.heartbeat.interval.ms": 500}
    nodes = [Node(1, KIND, BROKER), Node(10, KIND, CONTROLLER)]
    cluster = Cluster(nodes, properties=properties, format_arguments=["--release-version", "4.0"])
    # Observers find a new leader only among their bootstrap servers, so the later voters are listed now.
    for node_id in (11, 12):
        cluster.add(Node(node_id, KIND, CONTROLLER))
    with contextlib.closing(cluster), contextlib.closing(Shell(cluster)) as shell:
        cluster.format()
        cluster.start(1, 10)
        for section in (add_controllers, features, metadata_shell, remove_controllers, auto_join):
            compare(cluster, section.__name__.replace("_", "-"), section(cluster, shell))
    nodes = [Node(node_id, KIND) for node_id in (1, 2, 3)]
    cluster = Cluster(nodes, properties=properties, static_quorum=True)
    with cluster, contextlib.closing(Shell(cluster)) as shell:
        compare(cluster, "static-to-dynamic", static_to_dynamic(cluster, shell))
    finish()


if __name__ == "__main__":
    main()
