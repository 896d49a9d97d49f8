"""Command lines and responses after which a tool for groups must not change more than it was asked to."""

import faulty_answers as faulty
import raw_groups as raw
from comparison import Comparison

from cases.share_groups import offsets as share_offsets
from cases.streams_groups import beat, join

RESETTER = "streams-application-reset --application-id gg-app"
CHANGELOG = "gg-app-counts-changelog"
RESET = "--reset-offsets --group gg-app"
UNREADABLE = b"for gg-in-1 cannot be read"


def compare(it: Comparison) -> None:
    raw.fill_topic(it, "gg-in", [4, 4])
    raw.find_coordinator(it, "gg-app")
    for check in (
        empty_lists,
        end_of_flags,
        address_in_file,
        possessive_pattern,
        unclear_targets,
        unreadable_commits,
        unreadable_start_offsets,
        unanswered_changes,
        streams_group,
    ):
        restore(it)
        check(it)
        assert raw.has_topic(it, CHANGELOG), check.__name__
        assert [offset for *_, offset in raw.committed(it, "gg-app")] == [1, 2], check.__name__


def restore(it: Comparison) -> None:
    raw.ensure_topics(it, CHANGELOG)
    raw.commit(it, "gg-app", {"gg-in": [1, 2]})


def empty_lists(it: Comparison) -> None:
    for flags in (
        "--input-topics gg-in --internal-topics ''",
        "--internal-topics ,",
        "--input-topics ''",
        "--intermediate-topics ''",
    ):
        it.differs(f"{RESETTER} @B {flags} --dry-run", "An empty list of topics")
        outcome = it.link(f"{RESETTER} @B {flags}")
        assert outcome.code == 1 and b"names no topic" in outcome.stderr, outcome


def end_of_flags(it: Comparison) -> None:
    line = f"consumer-groups @B {RESET} --all-topics --to-latest -- --execute"
    it.same(line, then=lambda: raw.committed(it, "gg-app"))
    line = f"consumer-groups @B {RESET} --all-topics --to-current --execute -- --dry-run"
    assert it.differs(line, "are refused after `--`")[1].code == 1


def address_in_file(it: Comparison) -> None:
    """Apache Kafka's tool is not run without the flag, because it would ask localhost:9092."""
    path = it.file("gg.properties", f"bootstrap.servers={it.cluster.bootstrap}\n")
    line = f"{RESETTER} --command-config {path}"
    outcome = it.link(line)
    assert outcome.code == 1 and b"--bootstrap-server" in outcome.stderr, outcome
    assert CHANGELOG in it.kavka(f"{line} --dry-run").text
    it.same(f"{line} @B --dry-run")


def possessive_pattern(it: Comparison) -> None:
    line = "topics @B --delete --if-exists --topic 'gg-app.*+g'"
    assert it.differs(line, "possessive repetition")[1].code == 1


def unclear_targets(it: Comparison) -> None:
    plan = it.file("gg.csv", "gg-in,0,3\ngg-in,1,3\n")
    wider = it.file("gg-wider.csv", "gg-in,0,3\ngg-in,1,3\ngg-other,0,3\n")
    for flags in (
        "--to-offset 3 --to-offset 0",
        f"--to-datetime {raw.hours_ago(2.5)} --to-datetime {raw.hours_ago(9)}",
        f"--from-file {plan} --from-file {plan}",
        f"--from-file {wider}",
    ):
        it.same(f"{RESETTER} @B --input-topics gg-in {flags}", code=1)


def unreadable_commits(it: Comparison) -> None:
    with faulty.answering(it, "OffsetFetch", faulty.failed) as address:
        tool = f"consumer-groups {address}"
        for flags in ("--describe --group gg-app", f"{RESET} --all-topics --to-current --execute"):
            it.same(f"{tool} {flags}")
            outcome = it.kavka(f"{tool} {flags} --output json")
            assert outcome.code == 1 and UNREADABLE in outcome.stderr, outcome
        current = f"{tool} {RESET} --topic gg-in --to-current"
        it.differs(f"{current} --dry-run", "whose offset cannot be read")
        for line in (current, f"{tool} {RESET} --topic gg-in --shift-by 1"):
            assert UNREADABLE in it.link(f"{line} --execute").stderr
    for fault in (faulty.failed, faulty.left_out):
        with faulty.answering(it, "OffsetFetch", fault) as address:
            assert it.link(f"{RESETTER} {address} --input-topics gg-in --shift-by 1").code == 1


def unreadable_start_offsets(it: Comparison) -> None:
    reset = "--reset-offsets --group gg-share --topic gg-in --execute"
    it.prepare(f"share-groups @B {reset} --to-offset 1")
    with faulty.answering(it, "DescribeShareGroupOffsets", faulty.failed) as address:
        for flags in ("--describe --group gg-share", f"{reset} --to-current"):
            outcome = it.kavka(f"share-groups {address} {flags} --output json")
            assert outcome.code == 1 and UNREADABLE in outcome.stderr, outcome
    assert share_offsets(it, "gg-share") == [("gg-in", 0, 1), ("gg-in", 1, 1)]


def unanswered_changes(it: Comparison) -> None:
    plan = it.file("gg-same.csv", "gg-in,0,1\ngg-in,1,2\n")
    with faulty.answering(it, "OffsetCommit", faulty.left_out) as address:
        outcome = it.link(f"{RESETTER} {address} --input-topics gg-in --from-file {plan}")
        assert outcome.code == 1 and b"says nothing about gg-in-1" in outcome.stderr, outcome
    with faulty.answering(it, "AlterShareGroupOffsets", faulty.left_out) as address:
        reset = "--reset-offsets --group gg-share --topic gg-in --to-latest --execute --output json"
        assert it.kavka(f"share-groups {address} {reset}").code == 1


def streams_group(it: Comparison) -> None:
    changelog = "gg-streams-counts-changelog"
    it.cluster.create_topic(changelog, 2)
    subtopology = {
        "subtopologyId": "0",
        "sourceTopics": ["gg-in"],
        "stateChangelogTopics": [{"name": changelog}],
    }
    join(it, "gg-streams", "gone", [subtopology])
    beat(it, "gg-streams", "gone", -1)
    raw.commit(it, "gg-streams", {"gg-in": [1, 2]})
    reset = "--reset-offsets --group gg-streams --all-input-topics --to-earliest --execute"
    for api, fault in (("OffsetCommit", faulty.left_out), ("OffsetFetch", faulty.failed)):
        with faulty.answering(it, api, fault) as address:
            outcome = it.kavka(f"streams-groups {address} {reset} --delete-all-internal-topics --output json")
        assert outcome.code == 1 and raw.has_topic(it, changelog), outcome
