"""consumer-groups and groups, with classic and consumer groups.

Kafka's tools list two groups whose names collide in a hash table in the order in which brokers answered.
The names of the groups that Alice sees here do not collide.
"""

import json
import time

import raw_groups as raw
from comparison import Comparison

TOOL = "consumer-groups @B"
LONG = "cg-topic-with-a-name-of-some-length"
IDLE = {"cg-a": [3, 1, 0], LONG: [1]}


def compare(it: Comparison) -> None:
    raw.fill_topic(it, "cg-a", [6, 3, 0], start=2)
    raw.fill_topic(it, LONG, [2])
    it.cluster.create_topic("cg-wide", 14)
    raw.find_coordinator(it, "cg-idle")
    raw.commit(it, "cg-idle", IDLE, leader_epoch=0)
    with_members(it)
    plans(it)
    files(it)
    changes(it)
    wrong_command_lines(it)
    many_groups(it)


def join_consumer(it: Comparison, group: str, member: str, **fields: object) -> None:
    first = {"rebalanceTimeoutMs": 600_000, "subscribedTopicNames": ["cg-a", LONG], "topicPartitions": []}
    raw.ask(it, "ConsumerGroupHeartbeat", 1, groupId=group, memberId=member, **first, **fields)


def with_members(it: Comparison) -> None:
    raw.commit(it, "cg-old", IDLE)
    classic = {
        "cg-old": raw.join_classic(it, "cg-old", {"cg-a": [2, 0], "cg-wide": [10, 9]}, instance="ä-1"),
        "cg-joining": raw.join_classic(it, "cg-joining", {"cg-a": []}, syncs=False),
        "cg-connect": raw.join_classic(it, "cg-connect", {}, protocol_type="connect"),
    }
    for group in ("cg-modern", "cg-mixed"):
        raw.configure(it, group, "consumer")
    raw.commit(it, "cg-modern", {"cg-a": [4], "cg-wide": [0]})
    join_consumer(it, "cg-modern", "first")
    classic["cg-mixed"] = raw.join_classic(it, "cg-mixed", {"cg-a": [0, 1, 2]})
    join_consumer(it, "cg-mixed", "second", instanceId="an-instance-with-a-long-name")
    for group in ("cg-old", "cg-modern", "cg-mixed", "cg-joining", "cg-idle"):
        for view in ("", "--verbose", "--members", "--members --verbose", "--state", "--state --verbose"):
            it.same(f"{TOOL} --describe --group {group} {view}")
    it.same(f"{TOOL} --describe --offsets --group cg-old --group cg-idle", in_stderr="has no active members")
    it.same(f"{TOOL} --describe --group cg-connect")
    it.same(f"{TOOL} --describe --group cg-none --group cg-idle")
    with raw.alice_sees(it, "cg-"):
        as_alice(it)
    for tool in (TOOL, "groups @B"):
        java, ours = it.java(f"{tool} --list"), it.link(f"{tool} --list")
        assert sorted(java.text.splitlines()) == sorted(ours.text.splitlines()), (java, ours)
    refusals(it)
    documents(it)
    for group, member in classic.items():
        raw.leave_classic(it, group, member)
    raw.ask(it, "ConsumerGroupHeartbeat", 1, groupId="cg-modern", memberId="first", memberEpoch=-1)
    raw.ask(it, "ConsumerGroupHeartbeat", 1, groupId="cg-mixed", memberId="second", memberEpoch=-1)


def as_alice(it: Comparison) -> None:
    for flags in (
        "--list",
        "--list --state",
        "--list --type",
        "--list --state 'stable, EMPTY' --type classic",
        "--list --type Consumer",
        "--list --state Dead",
        "--describe --all-groups",
        "--describe --all-groups --state",
        "--describe --group secret",
        "--delete --all-groups",
        "--delete-offsets --group cg-idle --topic cg-a:0",
        "--reset-offsets --group cg-idle --topic cg-a --to-latest --execute",
        "--reset-offsets --group cg-idle --topic secret --to-latest --dry-run",
        "--reset-offsets --group secret --topic cg-a --to-latest --dry-run",
    ):
        it.same(f"consumer-groups @ALICE {flags}")
    for flags in ("", "--consumer", "--share", "--group-type CLASSIC", "--protocol connect", "--protocol ''"):
        it.same(f"groups @ALICE --list {flags}")
    it.same("groups @ALICE --list --group-type classic --protocol consumer")
    listed = it.json("groups @ALICE --list --protocol connect")["groups"]
    assert listed == [{"group": "cg-connect", "type": "Classic", "protocol": "connect", "state": "Stable"}]
    assert len(it.json("consumer-groups @ALICE --list")["groups"]) == 5


def refusals(it: Comparison) -> None:
    before = raw.committed(it, "cg-old", "cg-modern")
    for flags in (
        "--reset-offsets --group cg-old --topic cg-a --to-latest --execute",
        "--reset-offsets --group cg-modern --all-topics --to-latest --execute --export",
        "--reset-offsets --group cg-connect --topic cg-a --to-latest --execute",
        "--reset-offsets --group cg-old --group cg-idle --group cg-joining --all-topics --to-latest",
        "--delete --group cg-old --group cg-modern",
        "--delete-offsets --group cg-old --topic cg-a",
        "--delete-offsets --group cg-connect --topic cg-a:1",
    ):
        it.same(f"{TOOL} {flags}")
        assert it.kavka(f"{TOOL} {flags} --output json").code == 1, flags
    assert raw.committed(it, "cg-old", "cg-modern") == before


def documents(it: Comparison) -> None:
    (idle,) = it.json(f"{TOOL} --describe --group cg-idle")["groups"]
    assert (idle["state"], idle["member_count"], idle["assignor"]) == ("Empty", 0, None), idle
    assert [(row["lag"], row["member_id"]) for row in idle["offsets"]] == [
        (lag, None) for lag in (3, 2, 0, 1)
    ]
    (member,) = it.json(f"{TOOL} --describe --group cg-old --members")["groups"][0]["members"]
    assert (member["assignment"], member["epoch"]) == ({"cg-a": [0, 2], "cg-wide": [9, 10]}, None), member
    plan = it.json(f"{TOOL} --reset-offsets --group cg-idle --topic cg-a:0 --to-earliest")
    step = {"group": "cg-idle", "topic": "cg-a", "partition": 0, "new_offset": 2}
    assert plan == {"executed": False, "offsets": [step]}, plan
    missing = it.kavka(f"{TOOL} --describe --group cg-none --output json")
    assert missing.code == 1 and b"cg-none" in missing.stderr, missing


def plans(it: Comparison) -> None:
    before = raw.committed(it, "cg-idle")
    for flags in (
        "--all-topics --to-earliest",
        "--all-topics --to-latest --export",
        "--topic cg-a:2,0 --topic cg-wide --to-current",
        f"--topic cg-a --topic {LONG} --topic cg-wide --to-offset 1",
        "--topic cg-a --to-offset -5",
        "--all-topics --shift-by -1",
        "--all-topics --shift-by 2",
        f"--all-topics --to-datetime {raw.hours_ago(2.5)}",
        f"--topic cg-a --to-datetime {raw.hours_ago(0.5)}+02:00",
        "--topic cg-a --to-datetime 2999-01-01T00:00:00.000Z",
        "--topic cg-a --by-duration PT2H30M",
        "--group 'cg-new, quoted' --topic cg-a:0 --to-latest --export",
        "--topic cg-a --to-datetime 2020-01-01Tnoon",
        "--topic cg-a --to-datetime 01/02/2020",
        "--topic cg-a --by-duration soon",
        "--topic cg-a --to-offset x",
        "--topic cg-none --to-latest",
        "--topic cg-none:0 --to-latest",
        "--topic cg-a:7,1,5 --to-latest",
        "--from-file /nonexistent/plan.csv",
    ):
        it.same(f"{TOOL} --reset-offsets --group cg-idle {flags} --dry-run")
    it.same(f"{TOOL} --reset-offsets --group cg-idle --all-topics --to-latest", in_stderr="No action will be")
    it.same(f"{TOOL} --reset-offsets --group cg-none --all-topics --to-latest --dry-run")
    for flags in (
        "--topic cg-wide --shift-by 1",
        "--topic cg-a",
        "--to-latest",
        "--topic cg-a:x --to-latest",
    ):
        it.same(f"{TOOL} --reset-offsets --group cg-idle {flags} --execute", code=1)
    at = f"{TOOL} --reset-offsets --group cg-idle --topic cg-a --dry-run --to-datetime"
    for typed, meant in (
        ("2020-01-01T00:00:00", "2020-01-01T00:00:00.000"),
        ("2020-01-01", "2020-01-01T00:00:00.000"),
        (f"{raw.hours_ago(2.5)}+0045", f"{raw.hours_ago(2.5)}+00:45"),
    ):
        assert it.differs(f"{at} {typed}", "ISO 8601")[1].stdout == it.java(f"{at} {meant}").stdout
    assert "Unparseable" in it.differs(f"{at} 2020-01-01T00:00:00.000Zulu", "text behind its zone")[1].text
    idle = f"{at} 2999-01-01T00:00:00.000 --export"
    java, ours = it.differs(idle, "writes a line `Warn:` into the file")
    assert java.text.endswith(ours.text) and b"Warn:" in ours.stderr, (java, ours)
    twice = f"{TOOL} --reset-offsets --group cg-idle --topic cg-a --topic cg-a:0 --to-latest --dry-run"
    assert it.differs(twice, "named twice")[1].text.count("cg-a") == 3
    assert raw.committed(it, "cg-idle") == before


def files(it: Comparison) -> None:
    def line(name: str, content: str | bytes, groups: str = "--group cg-idle") -> str:
        return f"{TOOL} --reset-offsets {groups} --from-file {it.file(name, content)} --dry-run"

    exported = it.link(f"{TOOL} --reset-offsets --group cg-idle --all-topics --to-current --export").stdout
    it.same(line("exported.csv", exported))
    it.same(line("crlf.csv", "cg-a,0,99\r\ncg-a,1,2\r\n"))
    it.same(
        line("groups.csv", "cg-idle,cg-a,0,4\ncg-b,cg-a,1,1\n", "--group cg-idle --group cg-b --group cg-c")
    )
    it.same(line("unknown.csv", "cg-none,0,1\n"))
    it.same(line("negative.csv", "cg-a,0,-1\n"), code=1)
    plain = it.link(line("plain.csv", "cg-a,0,4\ncg-a,1,2\n"))
    for encoding in ("utf-8-sig", "utf-16"):
        saved = "Topic;Partition;Offset\r\ncg-a;0;4\r\n\r\ncg-a;1;2\r\n;;\r\n".encode(encoding)
        assert it.differs(line("sheet.csv", saved), "spreadsheet")[1].stdout == plain.stdout
    joined = line("joined.csv", "cg-idle,cg-a,0,4\n\ufeffcg-idle,cg-a,1,2\n")
    assert it.differs(joined, "byte-order marks that were joined")[1].stdout == plain.stdout
    assert "line 2 is not" in it.differs(line("bad.csv", "cg-a,0,4\ncg-a,1,x\n"), "names the line")[1].text


def changes(it: Comparison) -> None:
    def same(flags: str) -> None:
        it.same(f"{TOOL} {flags}", before=[restore], then=state)

    def restore() -> None:
        for group in ("cg-1", "cg-2"):
            raw.commit(it, group, IDLE)

    def state() -> object:
        return raw.committed(it, "cg-1", "cg-2"), raw.existing(it, "cg-1", "cg-2")

    plan = it.file("both.csv", "cg-1,cg-a,0,5\ncg-2,cg-a,1,3\n")
    same("--reset-offsets --group cg-1 --topic cg-a:0,1 --shift-by 1 --execute")
    assert [offset for *_, offset in raw.committed(it, "cg-1")] == [4, 2, 0, 1]
    same(f"--reset-offsets --group cg-1 --group cg-2 --from-file {plan} --execute --export")
    same("--reset-offsets --group cg-1 --group cg-2 --all-topics --to-earliest --execute")
    same("--delete-offsets --group cg-1 --topic cg-a")
    same(f"--delete-offsets --group cg-1 --topic cg-a:1,9 --topic {LONG} --topic cg-none")
    same("--delete-offsets --group cg-1 --topic cg-none")
    same("--delete-offsets --group cg-none --topic cg-wide")
    same("--delete-offsets --group cg-1 --group cg-2 --topic cg-a")
    same("--delete --group cg-1 --group cg-2")
    same("--delete --group cg-1 --group cg-none")
    it.same(f"{TOOL} --reset-offsets --group cg-fresh --topic cg-a --to-latest --execute")
    assert (
        it.differs(f"{TOOL} --delete --group cg-1 --dry-run", "has no dry run", before=[restore])[1].code == 1
    )
    assert raw.existing(it, "cg-1") == ["cg-1"]
    # One of the two groups has no offset to shift, so neither moves.
    before = state()
    for other in ("cg-a-none", "cg-z-none"):
        assert it.link(
            f"{TOOL} --reset-offsets --group cg-1 --group {other} --topic cg-a --shift-by 1 --execute"
        ).code
    assert state() == before
    assert it.json(f"{TOOL} --delete --group cg-1") == {"groups": [{"group": "cg-1", "error": None}]}


def wrong_command_lines(it: Comparison) -> None:
    for regex in ("orders-.*", "[a", "a**", "(?=a)"):
        it.same(f"consumer-groups --validate-regex '{regex}'")
    it.same(f"{TOOL} --list --command-config /nonexistent/client.properties")
    it.same(f"{TOOL} --list --timeout soon")
    wrong = it.file("wrong.properties", "security.protocol=CARRIER_PIGEON\n")
    assert it.differs(f"{TOOL} --list --command-config {wrong}", "client's properties")[1].code == 1
    it.same("consumer-groups --list", code=1)
    for flags in (
        "",
        "--list --describe",
        "--list --group cg-idle",
        "--list --state Sleeping",
        "--list --type share",
        "--list --members",
        "--describe",
        "--describe --group cg-idle --state Stable",
        "--describe --group cg-idle --members --offsets",
        "--delete --group cg-idle --topic cg-a",
        "--delete-offsets --group cg-idle",
        "--reset-offsets --group cg-idle --all-topics --to-latest --dry-run --execute",
        "--reset-offsets --group cg-idle --all-topics --to-latest --to-earliest --execute",
    ):
        it.same(f"{TOOL} {flags}", code=1)
    for flags in ("", "--list --group-type other", "--list --share --consumer"):
        it.same(f"groups @B {flags}", code=1)


def many_groups(it: Comparison) -> None:
    groups = [f"cg-many-{number}" for number in range(1000)]
    named = " ".join(f"--group {group}" for group in groups)
    it.prepare(f"{TOOL} --reset-offsets {named} --topic cg-a --to-earliest --execute")
    with raw.alice_sees(it, "cg-many"), raw.alice_sees(it, "cg-a"):
        began = time.monotonic()
        described = json.loads(
            it.kavka("consumer-groups @ALICE --describe --all-groups --output json").stdout
        )
        print(f"REPORT\tDescribing 1,000 groups took {time.monotonic() - began:.2f} s.")
    lags = {group["group"]: sum(row["lag"] for row in group["offsets"]) for group in described["groups"]}
    assert lags == dict.fromkeys(groups, 7)
    it.prepare(f"{TOOL} --delete {named}")
    assert not raw.existing(it, *groups)
