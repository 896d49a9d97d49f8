"""One of the twins: two brokers with two disks each, which carry steps out and are looked at."""

import contextlib
import itertools
import os
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import asking
import twin_records
import twin_steps as steps
from cluster import BROKER, METADATA_TOPIC, TEST_PROPERTIES, Cluster, Kind, Node, Struct, wait_for
from twin_rules import View

TOPIC_RESOURCE, BROKER_RESOURCE = 2, 4
EARLIEST, LATEST = -2, -1
MOVE_THROTTLE = "replica.alter.log.dirs.io.max.bytes.per.second"
PROPERTIES = {
    **TEST_PROPERTIES,
    "auto.leader.rebalance.enable": "false",
    "broker.heartbeat.interval.ms": 500,
    "controller.quorum.append.linger.ms": 0,
    "log.cleaner.backoff.ms": 50,
    "log.cleaner.min.cleanable.ratio": 0,
    "log.initial.task.delay.ms": 0,
    "log.retention.check.interval.ms": 50,
    "metadata.log.max.snapshot.interval.ms": 1000,
    "metadata.max.idle.interval.ms": 0,
    "replica.fetch.backoff.ms": 50,
    # A follower of Apache Kafka stops for good at a fetch that is larger than its segments.
    "replica.fetch.max.bytes": 1500,
    "replica.fetch.wait.max.ms": 200,
}


def _error(answer: Struct) -> Struct:
    return {"errorCode": answer["errorCode"]}


class Twin(Cluster):
    def __init__(self, kind: Kind, files: Mapping[int, dict[str, object]]) -> None:
        super().__init__([Node(1, kind), Node(2, kind, BROKER)], properties=PROPERTIES)
        for node in self.brokers:
            node.properties = files[node.id] | {"log.dirs": ",".join(map(str, self._disks(node)))}
        self.kind = kind
        self._start_ms = int(time.time() * 1000)
        self._replicas: dict[steps.Partition, list[int]] = {}
        self._counter = itertools.count(1)

    def carry_out(self, step: steps.Step) -> Struct:
        """Returns what a client learns from the answer, once the step has taken effect on all brokers."""
        answer: Struct = {}
        topics: list[Struct]
        match step:
            case steps.Write():
                return self._write(step)
            case steps.DeleteRecords((topic, index), offset):
                topics = [{"name": topic, "partitions": [{"partitionIndex": index, "offset": offset}]}]
                answer = self._leader(step.partition).ask("DeleteRecords", 2, topics=topics, timeoutMs=25_000)
                return _error(answer["topics"][0]["partitions"][0])
            case steps.Configure(topic, values):
                answer = self._configure(TOPIC_RESOURCE if topic else BROKER_RESOURCE, topic or "", values)
            case steps.CreateTopic(topic, replicas, configs):
                self._delete_topic(topic)
                self.create_topic(topic, replicas=[replicas], configs=configs)
                self._replicas[topic, 0] = replicas
            case steps.AutoCreateTopic(broker):
                answer = self._auto_create_topic(self[broker])
            case steps.AddPartition((topic, index), replicas):
                topics = [{"name": topic, "count": index + 1, "assignments": [{"brokerIds": replicas}]}]
                asking.ask_any(self.brokers, "CreatePartitions", 3, topics=topics, timeoutMs=25_000)
                self._replicas[step.partition] = replicas
            case steps.Reassign((topic, index), replicas):
                asking.reassign(self, topic, replicas, index)
                self._replicas[step.partition] = replicas
                self._elect_preferred_leaders()
            case steps.MoveToOtherDisk():
                answer = self._move(step)
            case steps.Restart(broker, meanwhile):
                self._await_snapshot(self[broker])
                self.stop(broker)
                if meanwhile:
                    self._await_metadata()
                    answer = self.carry_out(meanwhile)
                self.start()
                self._elect_preferred_leaders()
        self._await_metadata()
        return answer

    def configs(self, broker: int, topic: str) -> dict[str, Struct]:
        resources = [{"resourceType": TOPIC_RESOURCE, "resourceName": topic, "configurationKeys": None}]
        answer = self[broker].ask("DescribeConfigs", 4, resources=resources, includeSynonyms=True)
        return {config["name"]: config for config in answer["results"][0]["configs"]}

    def has_conflicting_lags(self) -> bool:
        """Whether the default minimum compaction lag is above the maximum."""
        keys = [f"log.cleaner.{bound}.compaction.lag.ms" for bound in ("min", "max")]
        resources = [{"resourceType": BROKER_RESOURCE, "resourceName": "1", "configurationKeys": keys}]
        answer = self[1].ask("DescribeConfigs", 4, resources=resources)
        values = {config["name"]: int(config["value"]) for config in answer["results"][0]["configs"]}
        return values[keys[0]] > values[keys[1]]

    def view(self, partition: steps.Partition) -> View:
        """Raises an OSError if retention or the cleaner gets in the way, and the caller then tries again."""
        topic, index = partition
        with self._leader(partition).connect() as connection:

            def ask(api: str, version: int, /, **fields: Any) -> Struct:
                answer = connection.ask(api, version, replicaId=-1, **fields)
                if any(asking.errors_in(answer)):
                    raise OSError(f"{self.kind} answers {api} with {answer}")
                return dict(answer["responses" if api == "Fetch" else "topics"][0]["partitions"][0])

            def offset_for(timestamp: int) -> int:
                asked = [{"partitionIndex": index, "timestamp": timestamp}]
                return int(ask("ListOffsets", 7, topics=[{"name": topic, "partitions": asked}])["offset"])

            segments = self._segments(partition)
            times = [offset_for(self._start_ms - age_ms) for age_ms in steps.AGES_MS[1::2]]
            view = View(offset_for(EARLIEST), offset_for(LATEST), {}, times, segments)
            offset = view.start
            while offset < view.end:
                asked = [{"partition": index, "fetchOffset": offset, "partitionMaxBytes": 1 << 20}]
                data = ask("Fetch", 12, topics=[{"topic": topic, "partitions": asked}])["records"]
                batches = dict(twin_records.decode(data or b"", self._start_ms))
                for records in batches.values():
                    view.records |= {at: record for at, record in records.items() if at >= view.start}
                offset = max(batches, default=view.end)
        if not segments or segments != self._segments(partition):
            raise OSError(f"the segments of {partition} keep changing on {self.kind}")
        return view

    def age_segments(self, partition: steps.Partition) -> None:
        """kavka spares a segment for up to a day after its last append, which the time of its file tells."""
        seconds = time.time() - (twin_records.DAY_MS + twin_records.HOUR_MS) / 1000
        for file in self._segment_files(partition):
            with contextlib.suppress(FileNotFoundError):
                if file.stat().st_size:
                    os.utime(file, (seconds, seconds))

    def _disks(self, node: Node) -> list[Path]:
        return [node.data, node.directory / "other-disk"]

    def _leader(self, partition: steps.Partition) -> Node:
        """If no replica runs, this is a broker that will refuse the request."""
        return next((self[each] for each in self._replicas[partition] if self[each].process), self[1])

    def _segment_files(self, partition: steps.Partition) -> list[Path]:
        return sorted(self._leader(partition).directory.glob(f"*/{partition[0]}-{partition[1]}/*.log"))

    def _segments(self, partition: steps.Partition) -> dict[int, int]:
        return {int(file.stem): file.stat().st_size for file in self._segment_files(partition)}

    def _await_metadata(self) -> None:
        """A broker shows a change before it has acted on it. It has acted once it shows the next change."""
        self.wait_for_metadata()
        quota = {"key": "producer_byte_rate", "value": next(self._counter)}
        entry = {"entity": [{"entityType": "client-id", "entityName": "unused"}], "ops": [quota]}
        asking.ask_any([self[1]], "AlterClientQuotas", 1, entries=[entry])
        self.wait_for_metadata()

    def _await_snapshot(self, node: Node) -> None:
        """Apache Kafka starts its retention and its cleaner with the defaults of its last snapshot."""
        committed = self.quorum()["highWatermark"]

        def has_snapshot() -> bool:
            self._await_metadata()
            snapshots = node.data.glob(f"{METADATA_TOPIC}-0/*.checkpoint")
            return any(int(file.name.split("-")[0]) >= committed for file in snapshots)

        wait_for(f"a snapshot on {self.kind}", has_snapshot)

    def _write(self, step: steps.Write) -> Struct:
        topic, index = step.partition
        batch = twin_records.encode(step.records, self._start_ms)
        data = [{"name": topic, "partitionData": [{"index": index, "records": batch}]}]
        answer = self._leader(step.partition).ask("Produce", 9, acks=-1, timeoutMs=25_000, topicData=data)
        answer = answer["responses"][0]["partitionResponses"][0]
        return _error(answer) | {
            "baseOffset": answer["baseOffset"],
            "hasLogAppendTime": answer["logAppendTimeMs"] >= 0,
            "refusedRecords": [each["batchIndex"] for each in answer["recordErrors"]],
        }

    def _configure(self, resource_type: int, name: str, values: Mapping[str, object]) -> Struct:
        configs = [
            {"name": key, "configOperation": 1} if value is None else {"name": key, "value": str(value)}
            for key, value in values.items()
        ]
        resource = {"resourceType": resource_type, "resourceName": name, "configs": configs}
        return _error(self[1].ask("IncrementalAlterConfigs", 1, resources=[resource])["responses"][0])

    def _delete_topic(self, topic: str) -> None:
        # After a restart, Apache Kafka 4.4.0 gives the configs of a deleted topic to a new one of its name.
        self[1].ask("AlterConfigs", 2, resources=[{"resourceType": TOPIC_RESOURCE, "resourceName": topic}])
        self[1].ask("DeleteTopics", 5, topicNames=[topic], timeoutMs=25_000)
        self._replicas = {each: replicas for each, replicas in self._replicas.items() if each[0] != topic}

    def _auto_create_topic(self, broker: Node) -> Struct:
        topic = f"auto-{next(self._counter)}"
        broker.ask("Metadata", 12, topics=[{"name": topic}], allowAutoTopicCreation=True)
        partitions = wait_for(f"{topic} to be created", lambda: self.partitions(topic, broker))
        self._delete_topic(topic)
        return {"replicas of each partition": [len(each["replicaNodes"]) for each in partitions]}

    def _move(self, step: steps.MoveToOtherDisk) -> Struct:
        (topic, index), leader = step.partition, self._leader(step.partition)
        (target,) = (disk for disk in self._disks(leader) if not (disk / f"{topic}-{index}").exists())
        asking.set_configs(leader, BROKER_RESOURCE, str(leader.id), {MOVE_THROTTLE: 1})
        self._await_metadata()
        dirs = [{"path": str(target), "topics": [{"name": topic, "partitions": [index]}]}]
        asking.ask_any([leader], "AlterReplicaLogDirs", 2, dirs=dirs)
        answer = self.carry_out(step.meanwhile)
        asking.set_configs(leader, BROKER_RESOURCE, str(leader.id), {MOVE_THROTTLE: 1 << 30})
        wait_for(f"the move on {self.kind} to end", (target / f"{topic}-{index}").exists)
        return answer

    def _elect_preferred_leaders(self) -> None:
        def is_in_place(partition: steps.Partition, replicas: list[int]) -> bool:
            state = self.partitions(partition[0])[partition[1]]
            found = state["leaderId"], state["replicaNodes"], sorted(state["isrNodes"])
            return found == (replicas[0], replicas, sorted(replicas))

        def elect() -> bool:
            self[1].ask("ElectLeaders", 2, topicPartitions=None)
            self.wait_for_metadata()
            return all(itertools.starmap(is_in_place, self._replicas.items()))

        wait_for(f"full ISRs under the preferred leaders on {self.kind}", elect)
