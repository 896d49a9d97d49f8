"""share-groups. The names of the groups that Alice sees do not collide in a hash table."""

import raw_groups as raw
from comparison import Comparison

from cluster import wait_for

TOOL = "share-groups @B"
LONG = "sg-topic-with-a-name-of-some-length"


def compare(it: Comparison) -> None:
    raw.fill_topic(it, "sg-a", [6, 3, 0], start=2)
    raw.fill_topic(it, LONG, [2])
    raw.find_coordinator(it, "sg-idle")
    set_offsets(it, "sg-idle")
    raw.commit(it, "sg-classic", {"sg-a": [3]})
    with_members(it)
    plans(it)
    changes(it)


def set_offsets(it: Comparison, group: str) -> None:
    topics = [
        {
            "topicName": name,
            "partitions": [{"partitionIndex": index, "startOffset": at} for index, at in enumerate(offsets)],
        }
        for name, offsets in (("sg-a", [3, 1]), (LONG, [1]))
    ]
    raw.ask(it, "AlterShareGroupOffsets", 0, groupId=group, topics=topics)


def offsets(it: Comparison, group: str) -> list[tuple[str, int, int]]:
    answer = raw.ask(it, "DescribeShareGroupOffsets", 1, groups=[{"groupId": group, "topics": None}])
    return sorted(
        (topic["topicName"], each["partitionIndex"], each["startOffset"])
        for topic in answer["groups"][0]["topics"]
        for each in topic["partitions"]
    )


def with_members(it: Comparison) -> None:
    def beat(member: str, epoch: int, **fields: object) -> int:
        answer = raw.ask(
            it, "ShareGroupHeartbeat", 1, groupId="sg-live", memberId=member, memberEpoch=epoch, **fields
        )
        return int(answer["memberEpoch"])

    def has_partitions() -> bool:
        epochs.append(beat("z-first", epochs[-1]))
        (member,) = it.json(f"{TOOL} --describe --group sg-live --members")["groups"][0]["members"]
        return bool(member["assignment"] == {"sg-a": [0, 1, 2], LONG: [0]})

    raw.configure(it, "sg-live", "share")
    epochs = [beat("z-first", 0, subscribedTopicNames=["sg-a", LONG])]
    wait_for("the member to have all partitions", has_partitions)
    beat("a-member-without-partitions", 0, subscribedTopicNames=["sg-none"])
    for group in ("sg-live", "sg-idle"):
        for view in (
            "",
            "--offsets --verbose",
            "--members",
            "--members --verbose",
            "--state",
            "--state --verbose",
        ):
            it.same(f"{TOOL} --describe --group {group} {view}")
    with raw.alice_sees(it, "sg-"):
        for flags in (
            "--list",
            "--list --state",
            "--list --state stable",
            "--describe --all-groups",
            "--describe --group secret",
            "--delete --all-groups",
            "--delete-offsets --group sg-idle --topic sg-a",
            "--reset-offsets --group sg-idle --topic sg-a --to-latest --execute",
        ):
            it.same(f"share-groups @ALICE {flags}")
        it.same(
            "share-groups @ALICE --reset-offsets --group secret --all-topics --to-latest --dry-run", code=1
        )
        it.same("groups @ALICE --list")
        it.same("groups @ALICE --list --share --consumer", code=1)
        it.same("groups @ALICE --list --group-type share")
    before = offsets(it, "sg-live")
    it.same(
        f"{TOOL} --reset-offsets --group sg-live --all-topics --to-latest --execute",
        code=1,
        in_stderr="not empty",
    )
    it.same(f"{TOOL} --delete-offsets --group sg-live --topic sg-a")
    it.same(f"{TOOL} --delete --group sg-live --group sg-classic")
    it.same(f"{TOOL} --describe --group sg-classic")
    it.same(f"{TOOL} --describe --group sg-none --state")
    it.same("consumer-groups @B --describe --group sg-live")
    it.same("consumer-groups @B --reset-offsets --group sg-live --topic sg-a:0 --to-latest --execute")
    assert offsets(it, "sg-live") == before and raw.existing(it, "sg-classic")
    rows = it.json(f"{TOOL} --describe --group sg-idle")["groups"][0]["offsets"]
    assert [(row["partition"], row["start_offset"]) for row in rows] == [(0, 3), (1, 1), (0, 1)], rows
    for member in ("z-first", "a-member-without-partitions"):
        beat(member, -1)
    current = f"{TOOL} --reset-offsets --group sg-live --topic sg-a:0 --to-current --execute"
    assert b"sg-a-0 has no start offset" in it.differs(current, "has not read yet")[1].stderr
    assert offsets(it, "sg-live") == before


def plans(it: Comparison) -> None:
    before = offsets(it, "sg-idle")
    plan = it.file("share.csv", "sg-a,0,99\nsg-a,1,2\n")
    for flags in (
        "--all-topics --to-earliest",
        "--all-topics --to-latest --export",
        "--topic sg-a --to-current",
        f"--topic sg-a:0,1 --topic {LONG} --to-offset 1",
        f"--topic sg-a --to-datetime {raw.hours_ago(2.5)}",
        f"--from-file {plan}",
        "--topic sg-none --to-latest",
        "--topic sg-a:9 --to-latest",
        "--group sg-other --all-topics --to-latest",
    ):
        it.same(f"{TOOL} --reset-offsets --group sg-idle {flags} --dry-run")
    it.same(f"{TOOL} --reset-offsets --group sg-none --all-topics --to-latest --dry-run")
    it.same(f"{TOOL} --reset-offsets --group sg-none --topic sg-a --to-latest --dry-run")
    for flags in (
        "--reset-offsets --group sg-idle --all-topics --to-latest",
        "--reset-offsets --group sg-idle --all-topics --execute",
        "--reset-offsets --group sg-idle --all-topics --shift-by 1 --execute",
        "--reset-offsets --group sg-idle --all-topics --topic sg-a --to-latest --execute",
        "--reset-offsets --all-groups --all-topics --to-latest --execute",
        "--delete --group sg-idle --all-topics",
        "--list --state Assigning",
    ):
        it.same(f"{TOOL} {flags}", code=1)
    assert offsets(it, "sg-idle") == before and not raw.existing(it, "sg-none")


def changes(it: Comparison) -> None:
    def same(flags: str) -> None:
        it.same(f"{TOOL} {flags}", before=[lambda: set_offsets(it, "sg-1")], then=state)

    def state() -> object:
        return raw.existing(it, "sg-1") and offsets(it, "sg-1")

    same("--reset-offsets --group sg-1 --all-topics --to-latest --execute")
    assert offsets(it, "sg-1") == [("sg-a", 0, 6), ("sg-a", 1, 3), (LONG, 0, 2)]
    same("--delete-offsets --group sg-1 --topic sg-a --topic sg-none")
    same(f"--delete-offsets --group sg-1 --topic sg-a --topic {LONG}")
    it.same(f"{TOOL} --describe --group sg-1")
    it.same(f"{TOOL} --delete-offsets --group sg-none --topic sg-a")
    it.same(f"{TOOL} --reset-offsets --group sg-classic --topic sg-a --to-latest --execute")
    same("--delete --group sg-1")
    same("--delete --group sg-1 --group sg-none")
    assert not state()
