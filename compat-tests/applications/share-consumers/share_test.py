"""Runs the stock share consumers and tools against BROKERS nodes that allow short locks."""

import functools
import re
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import jvm
import programs
import share_groups
import wire
from asking import ask_any, produce
from cluster import PATIENCE_SECONDS, Cluster, uniform_cluster, wait_for
from results import BROKERS, check, expect, finish
from transcript import KIND, Lines, Shell, compare, sorted_lines

HERE = Path(__file__).resolve().parent
# Each case has its records, and the deliveries with their counts. An agent that acknowledges explicitly
# does with a record what its value says, and accepts "release" when it comes again.
AGENT_CASES = {
    "implicit": (["a", "b", "c"], ["a#1", "b#1", "c#1"]),
    "explicit": (["accept", "release", "reject"], ["accept#1", "release#1", "reject#1", "release#2"]),
    "delivery-limit": (["poison"], [f"poison#{count}" for count in range(1, 6)]),
}


def send(cluster: Cluster, topic: str, values: Sequence[str]) -> None:
    produce(cluster, topic, wire.batch(values, timestamp=int(time.time() * 1000)))


def fill_queue(cluster: Cluster, name: str, values: Sequence[str]) -> None:
    share_groups.create_queue(cluster, name)
    send(cluster, name, values)


def run_agent(cluster: Cluster, client: str, agent: Sequence[Path], case: str) -> None:
    name, (values, deliveries) = f"{client}-{case}", AGENT_CASES[case]
    fill_queue(cluster, name, values)
    command = [*map(str, agent), cluster.bootstrap, name, case, str(len(deliveries))]
    printed = subprocess.check_output(command, text=True, timeout=PATIENCE_SECONDS)
    expect(printed.split(), deliveries, "the deliveries")
    wait_for("a lag of 0", lambda: share_groups.lags(cluster, name) == [0])


def wait_until_empty(cluster: Cluster, group: str) -> None:
    def is_empty() -> bool:
        answer = ask_any(cluster.brokers, "ShareGroupDescribe", 1, groupIds=[group])
        return not answer["groups"][0]["members"]

    wait_for(f"the members of {group} to leave", is_empty)


def without_start_offset(text: str) -> str:
    """The stored start offset may trail behind the acknowledgements. The lag may not."""
    return re.sub(r"(?m)\d+( +\d+ *)$", r"<start>\1", text)


def without_coordinator(text: str) -> str:
    return re.sub(r"127\.0\.0\.1:\d+ +\(\d+\)", "<coordinator>", text)


def console(cluster: Cluster, shell: Shell) -> Lines:
    consume = (
        "console-share-consumer --topic console --group console --timeout-ms 60000"
        " --formatter-property print.offset=true --formatter-property print.delivery=true"
    )
    fill_queue(cluster, "console", ["a", "b", "c"])
    yield shell(f"{consume} --max-messages 3 --release")
    yield shell(f"{consume} --max-messages 3")
    send(cluster, "console", ["d", "e"])
    yield shell(f"{consume} --max-messages 2 --reject")
    send(cluster, "console", ["f"])
    yield shell(f"{consume} --max-messages 1")
    wait_until_empty(cluster, "console")
    wait_for("a lag of 0", lambda: share_groups.lags(cluster, "console") == [0])
    send(cluster, "console", ["g", "h"])
    yield shell("share-groups --describe --group console", without_start_offset)


def administration(cluster: Cluster, shell: Shell) -> Lines:
    fill_queue(cluster, "jobs", ["a", "b", "c"])
    heartbeat = functools.partial(
        ask_any, cluster.brokers, "ShareGroupHeartbeat", 1, groupId="jobs", memberId="worker"
    )
    answer = heartbeat(subscribedTopicNames=["jobs"])

    def is_assigned() -> bool:
        answer.update(heartbeat(memberEpoch=answer["memberEpoch"]))
        return bool(answer["assignment"] and answer["assignment"]["topicPartitions"])

    if not (answer["assignment"] and answer["assignment"]["topicPartitions"]):
        wait_for("an assignment", is_assigned)
    describe, reset = "share-groups --describe --group jobs", "share-groups --reset-offsets --group jobs"
    changes = [
        f"{reset} --topic jobs --to-latest --execute",
        "share-groups --delete-offsets --group jobs --topic jobs",
        "share-groups --delete --group jobs",
    ]
    yield shell("share-groups --list", sorted_lines)
    yield shell("share-groups --list --state", sorted_lines)
    yield shell(f"{describe} --state", without_coordinator)
    yield shell(f"{describe} --members")
    yield shell(describe)
    yield "# A group with a member refuses changes."
    yield from map(shell, changes)
    heartbeat(memberEpoch=-1)
    yield "# The member has left."
    yield shell(f"{describe} --state", without_coordinator)
    yield shell(f"{describe} --members")
    yield shell(f"{reset} --topic jobs --to-earliest --execute")
    yield shell(f"{reset} --all-topics --to-latest --dry-run")
    yield shell(describe)
    yield shell("share-groups --delete-offsets --group jobs --topic missing")
    for change in changes:
        yield shell(change)
        yield shell(describe)
    yield shell("share-groups --delete --group jobs")
    yield shell("share-groups --list", sorted_lines)


def main() -> None:
    agents = {
        "librdkafka": [programs.python_with("librdkafka"), HERE / "librdkafka_member.py"],
        "franz-go": [programs.build_go(HERE / "franz-go", "share-franz-go")],
    }
    with uniform_cluster(KIND, BROKERS, share_groups.properties(BROKERS)) as cluster:
        # The tools list all groups, so they run before the clients.
        shell = Shell(cluster)
        try:
            compare(cluster, "console-share-consumer", console(cluster, shell))
            compare(cluster, "share-groups", administration(cluster, shell))
        finally:
            shell.close()
        for client, agent in agents.items():
            for case in AGENT_CASES:
                check(f"{client} share", case, functools.partial(run_agent, cluster, client, agent, case))
        java = subprocess.run(jvm.command(HERE / "ShareConsumers.java", cluster.bootstrap), check=False)
        cluster.check_running()
        if java.returncode != 0:
            sys.exit(cluster.log_tail())
    finish()


if __name__ == "__main__":
    main()
