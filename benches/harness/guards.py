"""What ACLs and quotas cost. Two nodes of kavka are alive at once, and take each load in many short turns."""

import contextlib
import statistics
from pathlib import Path

from cluster import KINDS, Cluster, Node, wait_for
from harness.benches import Round, bench
from harness.systems import System, generator_command, run_generator

TURNS = 25
PARTITIONS = 6
OTHER_USERS = 1000
GUARDED = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    # This lets the bench create the ACLs. The topics of the load then have some, so these decide.
    "allow.everyone.if.no.acl.found": "true",
}
DELETING: dict[str, object] = {"log.segment.delete.delay.ms": 0, "log.initial.task.delay.ms": 0}
# They are too high to throttle, but each request is charged.
QUOTAS = {"producer_byte_rate": 1e12, "consumer_byte_rate": 1e12, "request_percentage": 1e6}
TOPIC, PREFIXED, ALL, ALLOW = 2, 4, 2, 3


def guard(node: Node) -> None:
    users = ["ANONYMOUS", *(f"user-{index}" for index in range(OTHER_USERS))]
    rule = {"resourceType": TOPIC, "resourcePatternType": PREFIXED, "operation": ALL, "permissionType": ALLOW}
    acls = [
        rule | {"resourceName": prefix, "principal": f"User:{user}", "host": "*"}
        for user in users
        for prefix in ("load-", f"{user}.")
    ]
    limits = [{"key": key, "value": value} for key, value in QUOTAS.items()]
    entries = [{"entity": [{"entityType": "user", "entityName": None}], "ops": limits}]
    results = node.ask("CreateAcls", 3, creations=acls)["results"]
    results += node.ask("AlterClientQuotas", 1, entries=entries)["entries"]
    if refused := [result for result in results if result["errorCode"]]:
        raise RuntimeError(f"the ACLs and quotas were refused: {refused[0]}")


def running_seconds(pid: int) -> float:
    """The ticks of `stat` are too coarse for a short turn. The threads of this load do not end."""
    seconds = 0.0
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            seconds += int((task / "schedstat").read_text().split()[0]) / 1e9
    return seconds


def turn(round: Round, node: Node, topic: str) -> dict[str, float]:
    """Returns the CPU seconds of each load."""

    def load(command: str, **options: object) -> float:
        options |= {"address": node.address, "topic": topic, "partitions": PARTITIONS}
        before = running_seconds(node.pid)
        run_generator(generator_command([round.system.load_binary, command], options), [])
        return running_seconds(node.pid) - before

    load("create")
    costs = {
        "produce": load("run", producers=4, bytes=round.bytes(200)),
        "fetch": load("run", consumers=1, bytes=round.bytes(1000)),
    }
    node.ask("DeleteTopics", 5, topicNames=[topic], timeoutMs=60_000)
    wait_for(f"{topic} to go", lambda: not any(node.data.glob(f"{topic}-*")))
    return costs


@bench("guards", rounds=3, seconds=30, systems=("kavka",), starts=True)
def guards(round: Round, system: System) -> None:
    """kavka alone: the CPU of produce and fetch with 2,000 ACLs and three quotas, against that without."""
    plain, guarded = nodes = [Node(1, KINDS[system.kind]) for _ in range(2)]
    with (
        Cluster([plain], properties=DELETING, directory=system.directory / "plain"),
        Cluster([guarded], properties=DELETING | GUARDED, directory=system.directory / "guarded"),
    ):
        guard(guarded)
        ratios: dict[str, list[float]] = {}
        for number in range(TURNS):
            # Each node goes first in every other turn.
            order = nodes[:: -1 if number % 2 else 1]
            costs = {node.address: turn(round, node, f"load-{number}") for node in order}
            for load, cost in costs[guarded.address].items():
                ratios.setdefault(load, []).append(cost / costs[plain.address][load])
    for load, of_turns in ratios.items():
        round.lower(f"{load}: CPU with / without ACLs and quotas", "ratio", statistics.median(of_turns))
