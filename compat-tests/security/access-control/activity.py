"""`kavka clients` and the audit trail on three nodes with TLS, SCRAM and ACLs. Apache Kafka has neither.

The agents of client_matrix.py also print the bytes that their libraries have counted as `written` and `read`.
Apache Kafka's own tools request the changes.
"""

import contextlib
import functools
import json
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import jvm
import programs
import servers
from cluster import PATIENCE_SECONDS, Node
from results import check, expect
from secured import DEFAULT_SCRAM, SecuredCluster, password_of

AGENTS = Path(__file__).resolve().parent / "agents"
BATCH_HEADER_BYTES = 61
# The length, attributes, timestamp, offset, key length, value length and header count of a large record.
RECORD_FRAME_BYTES = 11
# What a library leaves out of its count for a batch of one record, when it writes and when it reads.
UNCOUNTED = {
    "apache-kafka-java": (0, BATCH_HEADER_BYTES),
    "confluent-kafka-python": (BATCH_HEADER_BYTES + RECORD_FRAME_BYTES,) * 2,
    "kgo": (BATCH_HEADER_BYTES,) * 2,
}
SECRET = "never-in-the-trail"
TOOLS = "org.apache.kafka.tools."
TOPICS, ACLS, CONFIGS = f"{TOOLS}TopicCommand", f"{TOOLS}AclCommand", f"{TOOLS}ConfigCommand"
GROUPS = f"{TOOLS}consumer.group.ConsumerGroupCommand"
ACL = "--allow-principal User:bob --operation Read --topic audited"
RESET = "--reset-offsets --group billing --topic audited --to-earliest --execute"
# Each is the user, the tool with its flags, the request, a text that its entry must hold, and the outcome.
CHANGES = [
    (
        "writer",
        f"{TOPICS} --create --topic audited --replica-assignment 1",
        "CreateTopics",
        "audited",
        "done",
    ),
    ("admin", f"{TOPICS} --create --topic audited", "CreateTopics", "TOPIC_ALREADY_EXISTS", "failed"),
    ("writer", f"{TOPICS} --alter --topic audited --partitions 2", "CreatePartitions", "audited", "done"),
    (
        "writer",
        f"{CONFIGS} --alter --topic audited --add-config retention.ms=424242",
        "IncrementalAlterConfigs",
        "424242",
        "done",
    ),
    ("writer", f"{TOOLS}DeleteRecordsCommand --offset-json-file PLAN", "DeleteRecords", "audited", "done"),
    ("writer", f"{GROUPS} {RESET}", "OffsetCommit", "billing", "done"),
    (
        "writer",
        f"{GROUPS} --delete-offsets --group billing --topic audited:0",
        "OffsetDelete",
        "billing",
        "done",
    ),
    ("writer", f"{GROUPS} --delete --group billing", "DeleteGroups", "billing", "done"),
    ("admin", f"{ACLS} --add {ACL}", "CreateAcls", "User:bob", "done"),
    ("writer", f"{ACLS} --remove --force {ACL}", "DeleteAcls", "User:bob", "denied"),
    ("admin", f"{ACLS} --remove --force {ACL}", "DeleteAcls", "User:bob", "done"),
    (
        "admin",
        f"{CONFIGS} --alter --user bob --add-config {DEFAULT_SCRAM}=[password={SECRET}]",
        "AlterUserScramCredentials",
        "bob",
        "done",
    ),
    (
        "admin",
        f"{CONFIGS} --alter --user bob --add-config producer_byte_rate=515151",
        "AlterClientQuotas",
        "515151",
        "done",
    ),
    (
        "admin",
        f"{TOOLS}reassign.ReassignPartitionsCommand --execute --reassignment-json-file PLAN",
        "AlterPartitionReassignments",
        "audited",
        "done",
    ),
    (
        "admin",
        f"{TOOLS}FeatureCommand disable --feature share.version",
        "UpdateFeatures",
        "share.version",
        "done",
    ),
    (
        "admin",
        f"{TOOLS}MetadataQuorumCommand remove-controller -i 77 -d {'B' * 21}A",
        "RemoveRaftVoter",
        "VOTER_NOT_FOUND",
        "failed",
    ),
    ("writer", f"{TOPICS} --delete --topic audited", "DeleteTopics", "audited", "done"),
]


def run(command: Sequence[object], given: str = "") -> subprocess.CompletedProcess[str]:
    words = list(map(str, command))
    return subprocess.run(words, input=given, capture_output=True, text=True, timeout=PATIENCE_SECONDS)


def connection_flags(cluster: SecuredCluster, user: str) -> list[object]:
    return [
        "--bootstrap-server",
        cluster.bootstrap,
        "--command-config",
        cluster.directory / f"{user}.properties",
    ]


def ask(cluster: SecuredCluster, words: str) -> Any:
    done = run([servers.kavka_binary(), *words.split(), "--output=json", *connection_flags(cluster, "admin")])
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def bytes_agree(cluster: SecuredCluster, library: str, agent: Sequence[object]) -> None:
    shared = {
        **{"address": cluster[1].address, "protocol": "SASL_SSL", "mechanism": DEFAULT_SCRAM},
        **{"user": "writer", "password": password_of("writer"), "is_delegated": False},
        **{"authority": str(cluster.authority.certificate), "key": "", "certificate": ""},
        **{"pause_ms": 0, "counts": True},
    }
    topics, cases = [], ""
    for leader in cluster.nodes:
        topics.append(f"{library}-{leader}")
        cluster.create_topic(topics[-1], replicas=[[leader, *(cluster.nodes.keys() - {leader})]])
        cases += json.dumps(shared | {"topic": topics[-1], "value": "x" * 20_000 * leader}) + "\n"
    printed = run(agent, cases)
    assert printed.returncode == 0, printed.stderr
    for topic, line in zip(topics, printed.stdout.splitlines(), strict=True):
        own = json.loads(line)
        assert "error" not in own, own
        # An agent writes two batches, and reads the second.
        for flag, key, uncounted in [
            ("writes", "written", 2 * UNCOUNTED[library][0]),
            ("reads", "read", UNCOUNTED[library][1]),
        ]:
            (seen,) = ask(cluster, f"clients --{flag} {topic}")["applications"]
            identity = [seen[name] for name in ("user", "library", "listener", "uses_tls")]
            expect(identity, ["User:writer", library, "SASL_SSL", True])
            expect(seen["topics"][0][key]["total"], own[key] + uncounted, f"the bytes {key} of {topic}")


def each_change_is_listed_once(cluster: SecuredCluster) -> None:
    plan = cluster.directory / "plan.json"
    partition = {"topic": "audited", "partition": 0, "offset": 0, "replicas": [1, 2]}
    plan.write_text(json.dumps({"version": 1, "partitions": [partition]}))
    with contextlib.closing(jvm.Tools()) as tools:
        for user, line, request, text, outcome in CHANGES:
            main_class, *flags = [str(plan) if word == "PLAN" else word for word in line.split()]
            _, printed = tools.run(main_class, *connection_flags(cluster, user), *flags)
            cluster.wait_for_metadata()
            listed = [
                it for it in ask(cluster, f"changes --user {user}")["changes"] if it["request"] == request
            ]
            found = [it["times"] for it in listed if it["outcome"] == outcome and text in json.dumps(it)]
            assert found == [1], f"{line} printed {printed!r}, and the trail has {listed}"
    assert SECRET not in json.dumps(ask(cluster, "changes"))


def files_pass_the_schema(cluster: SecuredCluster) -> None:
    wrong = cluster.directory / "intruder.properties"
    wrong.write_text(
        (cluster.directory / "writer.properties").read_text().replace(password_of("writer"), SECRET)
    )
    assert run(
        [servers.kavka_binary(), "topics", "--list", *connection_flags(cluster, "intruder")]
    ).returncode
    # A clean stop writes the sums of repeats.
    cluster.stop()
    written = "".join(path.read_text() for path in cluster.directory.glob("audit-*"))
    assert SECRET not in written + "".join(node.log() for node in cluster.brokers)
    events = [json.loads(line) for line in written.splitlines()]
    for user, line, request, text, outcome in CHANGES:
        wanted = (request, f"User:{user}", "Success" if outcome == "done" else "Failure")
        changes = [it for it in events if it["class_uid"] == 6003 and text in json.dumps(it)]
        assert wanted in [
            (it["api"]["operation"], it["actor"]["user"]["name"], it["status"]) for it in changes
        ], line
    expect({it["status"] for it in events if it["class_uid"] == 3002}, {"Success", "Failure"}, "the logins")
    judge = [programs.python_with("ocsf"), AGENTS / "ocsf_judge.py"]
    verdict = run(judge, written)
    assert verdict.returncode == 0, verdict.stderr
    assert "$.time" in run(judge, json.dumps(events[0] | {"time": "noon"})).stderr, "the judge lets all pass"
    print(f"REPORT\t{len(events)} events of the audit trail pass OCSF's schema")


def main() -> None:
    if os.environ.get("COMPAT_AGAINST", "kavka") != "kavka":
        return
    agents: dict[str, Sequence[object]] = {
        "apache-kafka-java": jvm.command(AGENTS / "SecureAgent.java", log_level="off"),
        "confluent-kafka-python": [programs.python_with("librdkafka"), AGENTS / "librdkafka_agent.py"],
        "kgo": [programs.build_go(AGENTS / "go", "security-go"), "franz-go"],
    }
    cluster = SecuredCluster([Node(1), Node(2), Node(3)])
    for node in cluster.brokers:
        node.properties["kavka.audit.file"] = cluster.directory / f"audit-{node.id}.jsonl"
    with cluster:
        for library, agent in agents.items():
            check(
                "security",
                f"the bytes agree with {library}",
                functools.partial(bytes_agree, cluster, library, agent),
            )
        check("security", "each change is in the trail", lambda: each_change_is_listed_once(cluster))
        check("security", "the audit files pass OCSF's schema", lambda: files_pass_the_schema(cluster))
