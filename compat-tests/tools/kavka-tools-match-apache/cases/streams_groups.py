"""streams-groups and streams-application-reset."""

from collections.abc import Sequence

import raw_groups as raw
from comparison import Comparison

from cluster import Struct, wait_for

TOOL = "streams-groups @B"
RESETTER = "streams-application-reset @B --application-id st-app"
TO_LATEST = "--reset-offsets --all-input-topics --to-latest"
INPUT = {"st-in": [3, 1]}
APP_TOPICS = ("st-app-counts-changelog", "st-app-by-key-repartition", "st-app-output", "st-app2-x-changelog")


def compare(it: Comparison) -> None:
    raw.fill_topic(it, "st-in", [6, 3, 0], start=2)
    raw.fill_topic(it, "st-between", [2])
    raw.find_coordinator(it, "st-idle")
    create_idle(it, "st-idle", ["st-idle-counts-changelog"])
    with_members(it)
    plans(it)
    changes(it)
    resetter(it)
    resetter_with_members(it)


def beat(it: Comparison, group: str, member: str, epoch: int, **fields: object) -> Struct:
    return raw.ask(
        it, "StreamsGroupHeartbeat", 1, groupId=group, memberId=member, memberEpoch=epoch, **fields
    )


def join(it: Comparison, group: str, member: str, subtopologies: list[Struct]) -> int:
    tasks: Struct = {"activeTasks": [], "standbyTasks": [], "warmupTasks": []}
    topology = {"subtopologies": subtopologies}
    answer = beat(
        it,
        group,
        member,
        0,
        rebalanceTimeoutMs=600_000,
        processId=f"process-of-{member}",
        topology=topology,
        **tasks,
    )
    return int(answer["memberEpoch"])


def create_idle(it: Comparison, group: str, changelogs: Sequence[str]) -> None:
    """The topics are created first, so that the coordinator does not create them at some later time."""
    for name in changelogs:
        if not raw.has_topic(it, name):
            it.cluster.create_topic(name, 3)
    state = [{"name": name} for name in changelogs]
    join(
        it, group, "gone", [{"subtopologyId": "0", "sourceTopics": ["st-in"], "stateChangelogTopics": state}]
    )
    # kavka answers this once it has noted the subscription, so both tools meet the same notes.
    asked = [{"name": "st-in", "partitionIndexes": [2]}]
    raw.ask(it, "OffsetFetch", 9, groups=[{"groupId": group, "topics": asked}])
    beat(it, group, "gone", -1)
    raw.commit(it, group, {**INPUT, "st-between": [1]}, leader_epoch=0)


def push_description(it: Comparison) -> None:
    nodes = [
        {"name": "in", "nodeType": 1, "sourceTopics": ["st-in", "st-b"], "successors": ["out", "count"]},
        {"name": "count", "nodeType": 2, "stores": ["counts"], "successors": ["out"]},
        {"name": "out", "nodeType": 3, "sinkTopic": "st-out"},
    ]
    stores = [{"source": nodes[0], "processor": nodes[1] | {"successors": []}}]
    description = {"subtopologies": [{"subtopologyId": "0", "nodes": nodes}], "globalStores": stores}
    sender = {"groupId": "st-live", "memberId": "first"}
    raw.ask(it, "StreamsGroupTopologyDescriptionUpdate", 0, topologyDescription=description, **sender)


def with_members(it: Comparison) -> None:
    def has_tasks() -> bool:
        epochs.append(beat(it, "st-live", "first", epochs[-1])["memberEpoch"])
        (member,) = it.json(f"{TOOL} --describe --group st-live --members")["groups"][0]["members"]
        return bool(member["assignment"]["active"] == {"0": [0, 1, 2], "1": [0, 1]})

    shuffled = "st-live-by-key-repartition"
    subtopologies: list[Struct] = [
        {"subtopologyId": "0", "sourceTopics": ["st-in"], "repartitionSinkTopics": [shuffled]},
        {"subtopologyId": "1", "repartitionSourceTopics": [{"name": shuffled, "partitions": 2}]},
    ]
    it.cluster.create_topic(shuffled, 2)
    raw.configure(it, "st-live", "streams", initial_rebalance_delay_ms=0)
    raw.commit(it, "st-live", {"st-in": [4]}, leader_epoch=0)
    epochs = [join(it, "st-live", "first", subtopologies)]
    wait_for("the member to have all tasks", has_tasks)
    push_description(it)
    join(it, "st-live", "a-second-member-that-waits", subtopologies)
    for group in ("st-live", "st-idle"):
        for view in (
            "",
            "--offsets --verbose",
            "--members",
            "--members --verbose",
            "--state",
            "--state --verbose",
        ):
            it.same(f"{TOOL} --describe --group {group} {view}")
    it.same(f"{TOOL} --describe --group st-live --topology")
    it.same(f"{TOOL} --describe --group st-idle --group st-live --topology", code=1)
    it.same(f"{TOOL} --describe --group st-live --group st-none --state", code=1)
    with raw.alice_sees(it, "st-"):
        for flags in (
            "--list",
            "--list --state",
            "--list --state empty",
            "--describe --all-groups --state",
            "--delete --all-groups",
        ):
            it.same(f"streams-groups @ALICE {flags}")
        it.same("streams-groups @ALICE --reset-offsets --all-groups --all-input-topics --to-latest --dry-run")
        it.same(
            "streams-groups @ALICE --reset-offsets --group st-idle --all-input-topics --to-latest --execute",
            code=1,
        )
        it.same("groups @ALICE --list --streams")
    it.same(f"{TOOL} --group st-live {TO_LATEST} --execute --delete-all-internal-topics")
    it.same(f"{TOOL} --delete --group st-live --delete-all-internal-topics")
    it.same(f"{TOOL} --delete-offsets --group st-live --input-topic st-in")
    running = "streams-application-reset @B --application-id st-live --dry-run"
    assert b"still active" in it.differs(running, "streams protocol")[1].stderr
    # The partitions that were empty when the group subscribed have the offset 0 on kavka, and none on Kafka.
    committed = [each for each in raw.committed(it, "st-live") if each[-1] > 0]
    assert raw.has_topic(it, shuffled) and committed == [("st-live", "st-in", 0, 4)]
    aged = it.json(f"{TOOL} --describe --group st-live --lag-seconds")["groups"][0]["offsets"]
    assert [row["current_offset"] for row in aged if row["lag_seconds"]] == [4], aged
    rows = it.json(f"{TOOL} --describe --group st-live")["groups"][0]["offsets"]
    assert sorted(row["lag"] for row in rows) == [0, 0, 0, 2, 3], rows
    topology = it.json(f"{TOOL} --describe --group st-live --topology")["groups"][0]["topology"]
    assert [node["type"] for node in topology["subtopologies"][0]["nodes"]] == ["source", "processor", "sink"]
    for member in ("first", "a-second-member-that-waits"):
        beat(it, "st-live", member, -1)


def plans(it: Comparison) -> None:
    before = raw.committed(it, "st-idle")
    plan = it.file("streams.csv", "st-in,0,99\nst-in,1,2\n")
    for flags in (
        "--all-input-topics --to-earliest",
        "--all-input-topics --to-latest --export",
        "--input-topic st-in:0,1 --shift-by 1",
        "--input-topic st-between --to-current",
        "--input-topic st-in --to-offset 1",
        "--all-input-topics --by-duration PT2H30M",
        f"--from-file {plan}",
    ):
        it.same(f"{TOOL} --reset-offsets --group st-idle {flags} --dry-run")
    for flags in (
        "--reset-offsets --group st-idle --input-topic st-none --to-latest --dry-run",
        "--reset-offsets --group st-none --all-input-topics --to-latest --dry-run",
        "--reset-offsets --group st-idle --all-input-topics --to-offset x --dry-run",
        "--reset-offsets --group st-idle --all-input-topics --to-latest",
        f"--group st-idle {TO_LATEST} --dry-run --delete-all-internal-topics",
        "--delete --group st-idle --delete-internal-topic st-idle-counts-changelog",
        "--delete --group st-idle --dry-run",
        "--delete-offsets --group st-idle --group st-live --all-input-topics",
        "--delete-offsets --group st-none --all-input-topics",
        "--list --state PreparingRebalance",
    ):
        it.same(f"{TOOL} {flags}", code=1)
    unread = "--input-topic st-in:2 --to-latest --execute --delete-all-internal-topics"
    assert "not part of the group" in it.link(f"{TOOL} --reset-offsets --group st-idle {unread}").text
    assert raw.committed(it, "st-idle") == before and raw.has_topic(it, "st-idle-counts-changelog")


def changes(it: Comparison) -> None:
    topics = ["st-1-counts-changelog", "st-foreign-changelog"]

    def same(flags: str) -> None:
        it.same(f"{TOOL} --group st-1 {flags}", before=[lambda: create_idle(it, "st-1", topics)], then=state)

    def state() -> object:
        return (
            raw.existing(it, "st-1"),
            raw.committed(it, "st-1"),
            [raw.has_topic(it, name) for name in topics],
        )

    # On kavka, only a group that has committed keeps its start on the empty partition.
    create_idle(it, "st-1", topics)
    reset = f"{TO_LATEST} --execute"
    same(reset)
    same(f"{reset} --delete-all-internal-topics")
    same(f"{reset} --delete-internal-topic st-none")
    same("--delete-offsets --all-input-topics")
    same("--delete-offsets --input-topic st-in:1 --input-topic st-none")
    same("--delete --group st-none")
    same("--delete --delete-all-internal-topics")
    assert state() == ([], [], [False, True])
    create_idle(it, "st-stateless", [])
    stateless = f"{TOOL} --group st-stateless {reset} --delete-all-internal-topics"
    assert it.differs(stateless, "has no internal topics")[1].code == 0


def restore_application(it: Comparison) -> None:
    raw.ensure_topics(it, *APP_TOPICS)
    raw.commit(it, "st-app", {**INPUT, "st-between": [0]})


def application(it: Comparison) -> object:
    return raw.committed(it, "st-app"), [raw.has_topic(it, name) for name in APP_TOPICS]


def resetter(it: Comparison) -> None:
    restore_application(it)
    before = application(it)
    plan = it.file("application.csv", "st-in,0,4\nst-in,1,99\nst-in,2,0\n")
    for flags in (
        "",
        "--input-topics st-in,st-between",
        "--input-topics st-in --to-latest",
        "--input-topics st-in --to-offset 2",
        "--input-topics st-in --shift-by -1",
        f"--input-topics st-in --to-datetime {raw.hours_ago(2.5)}",
        "--input-topics st-in --by-duration PT1M",
        f"--input-topics st-in --from-file {plan}",
        "--input-topics st-app-counts-changelog --intermediate-topics st-in",
    ):
        it.same(f"{RESETTER} {flags} --dry-run")
    for flags in (
        "--input-topics st-none,st-in --intermediate-topics st-none",
        f"--input-topics st-in,st-between --from-file {it.file('short.csv', 'st-in,0,4')}",
        "--input-topics st-in --to-datetime noon",
        "--input-topics st-in --to-latest --to-earliest",
        "--internal-topics st-app-output",
    ):
        it.same(f"{RESETTER} {flags} --dry-run", code=1)
    it.same("streams-application-reset @B", code=1)
    expected = it.link(f"{RESETTER} --dry-run").stdout
    empty = it.file("empty.properties", "")
    assert (
        it.differs(f"{RESETTER} --dry-run --config-file {empty}", "warning about an old spelling")[1].stdout
        == expected
    )
    older = RESETTER.replace("@B", f"--bootstrap-servers {it.cluster.bootstrap}") + " --dry-run"
    assert it.link(older).stdout == expected
    planned = it.json(f"{RESETTER} --dry-run --input-topics st-in")
    assert not planned["executed"] and {each["topic"] for each in planned["offsets"]} == {"st-in"}, planned
    assert f"[{', '.join(planned['internal_topics'])}]" in expected.decode() and planned["internal_topics"]
    assert application(it) == before
    for flags in (
        f"--internal-topics {APP_TOPICS[0]}",
        "--input-topics st-in --intermediate-topics st-between",
    ):
        it.same(f"{RESETTER} {flags}", before=[lambda: restore_application(it)], then=lambda: application(it))
    assert [offset for *_, offset in raw.committed(it, "st-app")] == [2, 2, 0, 0]
    assert [raw.has_topic(it, name) for name in APP_TOPICS] == [False, False, True, True]


def resetter_with_members(it: Comparison) -> None:
    def join_classic() -> None:
        raw.join_classic(it, "st-app", {"st-in": [0]}, instance="left-behind")

    def state() -> str:
        return str(it.json("consumer-groups @B --describe --group st-app --state")["groups"][0]["state"])

    join_classic()
    it.same(f"{RESETTER} --input-topics st-in", code=1, in_stderr="is still active")
    assert it.link(f"{RESETTER} --force --dry-run").code == 0 and state() == "Stable"
    it.same(f"{RESETTER} --input-topics st-in --to-latest --force", before=[join_classic], then=state)
    assert state() == "Empty"
