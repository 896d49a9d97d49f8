"""reassign-partitions."""

import functools

from comparison import Comparison
from replica_cases import json_file, produce, same_up_to_the_stack_trace

import wire
from cluster import wait_for

TOOL = "reassign-partitions @B"
LIST = f"{TOOL} --list"
TOPIC_RESOURCE, BROKER_RESOURCE, DYNAMIC_SOURCES = 2, 4, (1, 2)
# A throttled copy still gets a megabyte at its start and every ten seconds, so this one takes over a minute.
SLOW_BATCHES, BATCH_BYTES = 40, 250_000

Move = tuple[str, int, list[int]] | tuple[str, int, list[int], list[str]]


def plan(it: Comparison, name: str, *moves: Move) -> str:
    entries = [
        dict(zip(("topic", "partition", "replicas", "log_dirs"), move, strict=False)) for move in moves
    ]
    return f"--reassignment-json-file {json_file(it, f'rp-{name}', {'version': 1, 'partitions': entries})}"


def throttles(it: Comparison) -> dict[tuple[str, str], str]:
    found = {}
    topics = [(it.cluster[1], TOPIC_RESOURCE, name) for name in ("rp-a", "rp-slow")]
    for node, kind, name in topics + [(node, BROKER_RESOURCE, str(node.id)) for node in it.cluster.brokers]:
        resource = {"resourceType": kind, "resourceName": name, "configurationKeys": None}
        for each in node.ask("DescribeConfigs", 4, resources=[resource])["results"][0]["configs"]:
            is_throttle = "throttled" in each["name"] or "alter.log.dirs.io" in each["name"]
            if is_throttle and each["configSource"] in DYNAMIC_SOURCES:
                found[name, each["name"]] = each["value"]
    return found


def state(it: Comparison) -> object:
    replicas = [each["replicaNodes"] for each in it.cluster.partitions("rp-a")]
    return sorted(throttles(it).items()), replicas, it.link(LIST).text


def log_dirs(it: Comparison, broker: int, is_future: bool = False) -> list[str]:
    """Those that hold rp-slow-0."""
    described = it.json(f"log-dirs @B --describe --broker-list {broker} --topic-list rp-slow")["log_dirs"]
    return [each["path"] for each in described for one in each["replicas"] if one["is_future"] == is_future]


def compare(it: Comparison) -> None:
    it.cluster.create_topic("rp-a", replicas=[[1, 2, 3]] * 11)
    it.cluster.create_topic("rp-one", replicas=[[1], [3]])
    it.cluster.create_topic("rp-slow", replicas=[[1]])
    batch = wire.batch(["x" * BATCH_BYTES])
    for _ in range(SLOW_BATCHES):
        produce(it, "rp-slow", 0, batch)
    for part in (generate, quick_moves, slow_move, move_between_log_dirs, failures, whole_run):
        part(it)
        assert not throttles(it), part


def generate(it: Comparison) -> None:
    def line(brokers: str, *topics: str) -> str:
        path = json_file(
            it, f"rp-topics-{'-'.join(topics)}", {"topics": [{"topic": name} for name in topics]}
        )
        return f"{TOOL} --generate --topics-to-move-json-file {path} --broker-list {brokers}"

    # Only with one broker is there no choice to make at random.
    it.same(line("2", "rp-slow", "rp-one"))
    it.same(line("3,9", "rp-one") + " --disable-rack-aware")
    it.same(line("1"))
    for wrong in [
        line("1,2", "rp-a"),
        line("9", "rp-one"),
        line("1,1", "rp-a"),
        line("1", "rp-a", "rp-a"),
        line("1", "rp-missing"),
    ]:
        same_up_to_the_stack_trace(it, wrong)
    generated = it.json(line("1,2,3", "rp-a"))
    assert [each["replicas"] for each in generated["current"]["partitions"]] == [[1, 2, 3]] * 11
    proposed = [each["replicas"] for each in generated["proposed"]["partitions"]]
    assert [sorted(each) for each in proposed] == [[1, 2, 3]] * 11, proposed
    assert {each[0] for each in proposed} == {1, 2, 3}, proposed

    whole = it.file("rp-whole.json", it.link(line("2", "rp-one")).stdout)
    java, ours = it.differs(f"{TOOL} --execute --reassignment-json-file {whole}", "names the place")
    assert (java.code, ours.code) == (1, 1) and "Keep only the line with the plan" in ours.text, ours


def quick_moves(it: Comparison) -> None:
    """Another order of the same replicas copies nothing, so these moves end at once."""
    then = functools.partial(state, it)
    first = plan(it, "first", *(("rp-a", index, [1, 2, 3]) for index in range(11)))
    reset = [f"{TOOL} --execute {first}", f"{TOOL} --verify {first}"]
    one = plan(it, "one", ("rp-a", 0, [3, 2, 1]))
    some = plan(it, "some", ("rp-one", 1, [3]), ("rp-a", 10, [2, 1, 3], ["any"] * 3), ("rp-a", 2, [1, 3, 2]))
    it.same(LIST)
    it.same("reassign-partitions @C --list")
    it.same(f"{TOOL} --verify {some}")
    it.same(f"{TOOL} --verify {plan(it, 'far', ('rp-a', 99, [1]))} --preserve-throttles")
    it.same(f"{TOOL} --verify {plan(it, 'empty')}")
    for flags in [one, f"{some} --throttle -1 --timeout 5", f"{one} --disallow-replication-factor-change"]:
        it.same(f"{TOOL} --execute {flags}", before=reset, then=then)
    shrink = plan(it, "shrink", ("rp-a", 0, [1, 2]), ("rp-a", 1, [2, 1, 3]), ("rp-a", 3, [1]))
    it.same(
        f"{TOOL} --execute {shrink} --disallow-replication-factor-change", code=1, before=reset, then=then
    )
    throttled = f"{TOOL} --execute {one} --throttle 5000000 --replica-alter-log-dirs-throttle 7"
    it.same(throttled, before=reset, then=then)
    for flags in ["--verify --preserve-throttles", "--verify", "--cancel --preserve-throttles", "--cancel"]:
        it.same(f"{TOOL} {one} {flags}", before=[throttled], then=then)
    it.prepare(*reset)


def slow_move(it: Comparison) -> None:
    then = functools.partial(state, it)
    slow, other = plan(it, "slow", ("rp-slow", 0, [2])), plan(it, "other", ("rp-a", 4, [1, 2, 3]))
    start, cancel = f"{TOOL} --execute {slow} --throttle 1", f"{TOOL} --cancel {slow}"
    it.same(start, before=[cancel], then=then)
    wait_for("broker 2 to have the new replica", lambda: log_dirs(it, 2))
    for line in [
        f"{TOOL} --list --command-config {it.file('rp.properties', '')}",
        "reassign-partitions --list @C",
        f"{TOOL} --verify {slow}",
        f"{TOOL} --verify {other}",
        f"{TOOL} --execute {other} --additional --throttle 3",
        f"{TOOL} --cancel {other} --preserve-throttles",
    ]:
        it.same(line, then=then)
    again = f"{TOOL} --execute {slow} --additional --throttle 2"
    it.same(again, then=then, mask=r'"replicas":.*')
    java, ours = it.differs(again, "both the old and the new replicas")
    assert '"replicas":[2,1]' in java.text and '"replicas":[1]' in ours.text, (java, ours)
    it.same(f"{TOOL} --execute {other}", code=1)
    assert throttles(it)["rp-slow", "follower.replication.throttled.replicas"] == "0:2"
    assert it.json(LIST)["reassignments"] == [
        {"topic": "rp-slow", "partition": 0, "replicas": [2, 1], "adding": [2], "removing": [1]}
    ]
    progress = it.json(f"{TOOL} --verify {slow}")
    assert (progress["is_completed"], progress["partitions"][0]["state"]) == (False, "in_progress"), progress
    assert it.json(cancel)["partitions"] == [{"topic": "rp-slow", "partition": 0}]
    it.same(cancel, before=[start], then=then)
    it.same(f"reassign-partitions @C --cancel {slow}", before=[start], then=then)
    it.prepare(f"{TOOL} --verify {other}")


def move_between_log_dirs(it: Comparison) -> None:
    data = it.cluster[1].data
    (here,) = log_dirs(it, 1)
    (there,) = {f"{data}", f"{data}-2"} - {here}
    stay, move = plan(it, "stay", ("rp-slow", 0, [1], [here])), plan(it, "move", ("rp-slow", 0, [1], [there]))
    start, cancel = f"{TOOL} --execute {move} --replica-alter-log-dirs-throttle 1", f"{TOOL} --cancel {move}"

    def then() -> object:
        return log_dirs(it, 1), log_dirs(it, 1, is_future=True), throttles(it)

    it.same(f"{TOOL} --verify {stay}")
    it.same(f"{TOOL} --verify {move}")
    it.same(f"{TOOL} --verify {plan(it, 'absent', ('rp-slow', 0, [3], [there]))}")
    it.same(start, before=[cancel], then=then)
    it.same(f"{TOOL} {move} --verify", then=then)
    it.same(f"{TOOL} {stay} --verify", then=then)
    (progress,) = it.json(f"{TOOL} --verify {move}")["log_dir_moves"]
    assert (progress["state"], progress["log_dir"], progress["future_log_dir"]) == (
        "in_progress",
        here,
        there,
    )
    it.same(cancel, before=[start], then=then)
    same_up_to_the_stack_trace(
        it, f"{TOOL} --execute {plan(it, 'nowhere', ('rp-slow', 0, [1], ['/rp-none']))}"
    )


def failures(it: Comparison) -> None:
    good = plan(it, "good", ("rp-a", 0, [1, 2, 3]))
    for line in [
        TOOL,
        f"{TOOL} --list --verify {good}",
        f"{TOOL} --execute",
        f"{TOOL} --generate --broker-list 1",
        f"{TOOL} --list {good}",
        f"{TOOL} --verify {good} --throttle 1",
        f"{TOOL} --execute {good} --preserve-throttles",
        f"{TOOL} @C --list",
        f"reassign-partitions @C --execute {good}",
        "reassign-partitions --list",
    ]:
        it.same(line, code=1)
    for flags in [
        plan(it, "empty"),
        plan(it, "twice", ("rp-a", 0, [1]), ("rp-a", 0, [2])),
        plan(it, "same-broker", ("rp-a", 0, [1, 1]), ("rp-a", 1, [2, 3, 3, 2])),
        plan(it, "no-broker", ("rp-a", 0, [1, 9])),
        plan(it, "no-topic", ("rp-missing", 0, [1])),
        plan(it, "no-partition", ("rp-a", 11, [1]), ("rp-one", 2, [1])),
    ]:
        same_up_to_the_stack_trace(it, f"{TOOL} --execute {flags}")
    for action in ("--execute", "--verify"):
        outcome = it.link(f"{TOOL} {action} {plan(it, 'spaces', (' rp-a', 0, [1]))}")
        assert outcome.code == 1 and '" rp-a" is not a legal name' in outcome.text, outcome
    outcome = it.link("reassign-partitions @ALICE --list")
    assert outcome.code == 1 and "ClusterAuthorizationException" in outcome.text, outcome
    acl = "--allow-principal User:alice --operation Describe --topic rp-a"
    it.prepare(f"acls @B --add {acl}")
    topics = json_file(it, "rp-alice", {"version": 1, "topics": [{"topic": "rp-a"}]})
    line = f"reassign-partitions @ALICE --generate --broker-list 1,2,3 --topics-to-move-json-file {topics}"
    as_text, as_json = it.link(line), it.kavka(f"{line} --output json")
    it.prepare(f"acls @B --remove --force {acl}")
    assert (as_text.code, as_json.code) == (0, 1) and b"log directories" in as_json.stderr, as_json
    beyond = plan(it, "beyond", ("rp-a", 11, [1]))
    java, ours = it.differs(f"{TOOL} --verify {beyond}", "one past the last")
    assert (java.code, ours.code) == (1, 0) and "replica set is  rather than 1." in ours.text, ours


def whole_run(it: Comparison) -> None:
    """Moves a replica to a given directory of another broker, and back with the plan for the rollback."""
    (here,), there = log_dirs(it, 1), f"{it.cluster[3].data}-2"

    def finish(flags: str) -> None:
        wait_for("the move to end", lambda: it.json(f"{TOOL} --verify {flags}")["is_completed"])

    away = plan(it, "away", ("rp-slow", 0, [3], [there]))
    rollback = json_file(it, "rp-rollback", it.json(f"{TOOL} --execute {away}")["rollback"])
    finish(away)
    assert log_dirs(it, 3) == [there]
    it.prepare(f"{TOOL} --execute --reassignment-json-file {rollback}")
    finish(f"--reassignment-json-file {rollback}")
    assert log_dirs(it, 1) == [here]
    assert it.link("get-offsets @B --topic rp-slow").text == f"rp-slow:0:{SLOW_BATCHES}\n"
