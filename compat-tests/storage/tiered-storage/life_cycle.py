"""A tiered topic from the first lines of the manual to its deletion."""

import os
import re
import subprocess
import tempfile
from pathlib import Path

import servers
import tiering
import wire
from asking import ask_any, set_configs
from cluster import wait_for
from nodes import Tiered
from results import expect
from tiering import EARLIEST, EARLIEST_LOCAL, TOPIC_RESOURCE, check_all_records, objects_in, offset_of, write

INVALID_PARTITIONS, INVALID_CONFIG, POLICY_VIOLATION = 37, 40, 44


def first_lines_of_the_manual_work() -> None:
    start, use = re.findall(
        "```sh\n(.*?)```", (servers.ROOT / "docs/reference/broker/tiered-storage.md").read_text(), re.DOTALL
    )[:2]
    with tempfile.TemporaryDirectory() as directory:
        home, (broker, controller) = Path(directory), servers.free_ports(2)
        # The test differs only in its ports, and in how often the node looks at its logs.
        own = {key: value for key, value in tiering.QUICK.items() if key.startswith(("log.", "remote."))}
        own["listeners"] = f"PLAINTEXT://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}"
        own["kavka.console.listener"] = ""
        overrides = "".join(f" --override {key}={value}" for key, value in own.items())
        (home / "kavka").mkdir()
        (home / "kavka/default.properties").write_text(f"bootstrap.servers=127.0.0.1:{broker}")
        (home / "bin").mkdir()
        (home / "bin/kavka").symlink_to(servers.kavka_binary())
        environment = os.environ | {"XDG_CONFIG_HOME": directory, "PATH": f"{home}/bin:{os.environ['PATH']}"}

        def shell(lines: str) -> str:
            command = ["bash", "-euc", lines]
            return subprocess.run(command, cwd=home, env=environment, check=True, stdout=-1, text=True).stdout

        command = ["bash", "-euc", start.strip().replace("\nkavka ", "\nexec kavka ") + overrides]
        with subprocess.Popen(command, cwd=home, env=environment, stdout=subprocess.DEVNULL) as node:
            try:
                shell(use)
                local_start = "kavka get-offsets --topic archive --time earliest-local"
                wait_for("the copy", lambda: shell(local_start) == "archive:0:1\n")
                expect(len(objects_in(home / "bucket")), 3)
                expect(
                    shell("kavka console-consumer --topic archive --from-beginning --exit-at-end"), "hello\n"
                )
            finally:
                node.terminate()


def objects_go_with_their_records_and_their_topic() -> None:
    with Tiered(3) as cluster:
        cluster.fill("t", 200, [1, 2, 3])
        partitions = [{"partitionIndex": 0, "offset": 102}]
        ask_any(
            [cluster[1]],
            "DeleteRecords",
            2,
            topics=[{"name": "t", "partitions": partitions}],
            timeoutMs=20_000,
        )
        wait_for("the deletion", lambda: int(objects_in(cluster.bucket)[0].name[:20]) == 90)
        cluster.elect("t", 2, [1, 3])
        check_all_records(cluster, "t", range(102, 200))
        with cluster.dead_store():
            ask_any([cluster[3]], "DeleteTopics", 5, topicNames=["t"], timeoutMs=20_000)
            cluster.kill(1, 2, 3)
        assert objects_in(cluster.bucket)
        cluster.start()
        wait_for("an empty bucket", lambda: not objects_in(cluster.bucket))


def tiering_is_paused_and_switched_off() -> None:
    with Tiered() as cluster:

        def error_of(configs: dict[str, object]) -> int:
            changes = [{"name": key, "value": str(value)} for key, value in configs.items()]
            resources = [{"resourceType": TOPIC_RESOURCE, "resourceName": "t", "configs": changes}]
            return int(
                cluster[1].ask("IncrementalAlterConfigs", 1, resources=resources)["responses"][0]["errorCode"]
            )

        cluster.fill("t", 100)
        expect(error_of({"remote.storage.enable": "false"}), INVALID_CONFIG)
        expect(error_of({"cleanup.policy": "compact"}), INVALID_CONFIG)
        expect(error_of({"remote.log.copy.disable": "true", "local.retention.bytes": -2}), 0)
        cluster.wait_for_metadata()
        write(cluster, "t", 100)
        wait_for("the lag", lambda: cluster.metric("remotecopylagsegments") >= 6)
        check_all_records(cluster, "t", range(200))
        local_start = offset_of(cluster, "t", EARLIEST_LOCAL)
        expect(error_of({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}), 0)
        wait_for("an empty bucket", lambda: not objects_in(cluster.bucket))
        check_all_records(cluster, "t", range(local_start, 200))
        set_configs(cluster[1], TOPIC_RESOURCE, "t", {**tiering.TIERED, "remote.log.copy.disable": "false"})
        tiering.wait_until_remote_only(cluster, "t", 180)
        check_all_records(cluster, "t", range(local_start, 200))


def topic_of_the_metadata_is_kept_from_harm() -> None:
    name = "__remote_log_metadata"
    with Tiered() as cluster:
        cluster[1].ask("Metadata", 12, topics=[{"name": name}], allowAutoTopicCreation=True)
        cluster.fill("t", 100)
        expect(len(cluster.partitions(name)), 3, "its partitions")
        topics = [{"name": name, "count": 4, "assignments": None}]
        grown = cluster[1].ask("CreatePartitions", 3, topics=topics, timeoutMs=20_000)
        expect(grown["results"][0]["errorCode"], INVALID_PARTITIONS)
        deleted = cluster[1].ask("DeleteTopics", 5, topicNames=[name], timeoutMs=20_000)
        expect(deleted["responses"][0]["errorCode"], POLICY_VIOLATION)
        for key, value in (("cleanup.policy", "compact"), ("retention.ms", "1"), ("retention.bytes", "1")):
            change = {"resourceType": TOPIC_RESOURCE, "resourceName": name}
            resources = [{**change, "configs": [{"name": key, "value": value}]}]
            answer = cluster[1].ask("IncrementalAlterConfigs", 1, resources=resources)["responses"][0]
            assert answer["errorCode"] == INVALID_CONFIG and "t is tiered" in answer["errorMessage"], answer
        topics = [{"name": name, "partitions": [{"partitionIndex": it, "offset": -1} for it in range(3)]}]
        emptied = cluster[1].ask("DeleteRecords", 2, topics=topics, timeoutMs=20_000)["topics"][0]
        expect(sorted(it["errorCode"] for it in emptied["partitions"]), [0, 0, POLICY_VIOLATION])
        set_configs(cluster[1], TOPIC_RESOURCE, name, tiering.TIERED)
        batch = wire.batch(["no event"])
        data = [{"name": name, "partitionData": [{"index": it, "records": batch} for it in range(3)]}]
        ask_any([cluster[1]], "Produce", 9, acks=-1, timeoutMs=20_000, topicData=data)
        write(cluster, "t", 400)
        tiering.wait_until_remote_only(cluster, "t", 480)
        cluster.stop()
        cluster.start()
        check_all_records(cluster, "t", range(500))


def retention_of_the_metadata_spares_live_segments() -> None:
    name, prefix = "__remote_log_metadata", "rlmm.config.remote.log.metadata.topic"
    with Tiered(1, {f"{prefix}.num.partitions": 1, f"{prefix}.retention.ms": 1}) as cluster:
        cluster.fill("gone", 50)
        ask_any([cluster[1]], "DeleteTopics", 5, topicNames=["gone"], timeoutMs=20_000)
        wait_for(
            "the metadata to expire",
            lambda: offset_of(cluster, name, EARLIEST) == offset_of(cluster, name, tiering.LATEST),
        )
        cluster.fill("t", 100)
        cluster.stop()
        cluster.start()
        check_all_records(cluster, "t", range(100))


def records_expire_by_their_age() -> None:
    with Tiered() as cluster:
        cluster.fill("t", 100)
        set_configs(cluster[1], TOPIC_RESOURCE, "t", {"retention.ms": 1})
        wait_for(
            "the expiry", lambda: offset_of(cluster, "t", EARLIEST) == 100 and not objects_in(cluster.bucket)
        )


def share_group_gets_remote_records() -> None:
    with Tiered(
        1,
        {
            "share.coordinator.state.topic.replication.factor": 1,
            "share.coordinator.state.topic.min.isr": 1,
            "share.coordinator.state.topic.num.partitions": 1,
        },
    ) as cluster:
        cluster.fill("t", 100)
        set_configs(cluster[1], 32, "workers", {"share.auto.offset.reset": "earliest"})
        words = (
            "console-share-consumer --topic t --group workers --max-messages 100 --bootstrap-server".split()
        )
        command = [str(servers.kavka_binary()), *words, cluster.bootstrap]
        printed = subprocess.run(command, capture_output=True, check=True, timeout=60).stdout
        expect(sorted(printed.splitlines()), sorted(map(tiering.value_at, range(100))))


def quotas_hold_copies_and_fetches_back() -> None:
    with Tiered() as cluster:
        cluster.fill("t", 100)
        quotas = [f"remote.log.manager.{kind}.max.bytes.per.second" for kind in ("copy", "fetch")]
        set_configs(cluster[1], 4, "1", dict.fromkeys(quotas, 1))

        def is_held_back() -> bool:
            answer = tiering.fetch(cluster[1], "t", 0)
            return (
                not answer["records"] and not answer["errorCode"] and cluster.metric("remotefetchbytes") > 0
            )

        wait_for("the quota of fetches", is_held_back)
        write(cluster, "t", 100)
        wait_for("the quota of copies", lambda: cluster.metric("remotecopylagsegments") >= 5)
        set_configs(cluster[1], 4, "1", dict.fromkeys(quotas, 1 << 30))
        tiering.wait_until_remote_only(cluster, "t", 180)
        check_all_records(cluster, "t", range(200))


TESTS = [
    first_lines_of_the_manual_work,
    objects_go_with_their_records_and_their_topic,
    tiering_is_paused_and_switched_off,
    topic_of_the_metadata_is_kept_from_harm,
    retention_of_the_metadata_spares_live_segments,
    records_expire_by_their_age,
    share_group_gets_remote_records,
    quotas_hold_copies_and_fetches_back,
]
