"""The events of an operator's day. Each ends when its fault is over, and the judge comes after it."""

import collections
import os
import secrets
import shutil
import signal
import subprocess
import time

import snapshots
from cluster import PATIENCE_SECONDS, wait_for
from day_judge import findings_of, wait_for_finding
from production import ADDED_RACKS, FIRST_RACKS, STANDBY_HOST, Production
from results import expect
from sites import SecuredSite, Site

MESSAGE_MAX_BYTES = "2000000"
# An idle quorum commits two records a second, so the snapshots differ.
SECONDS_BETWEEN_SNAPSHOTS = 1


def morning(day: Production) -> None:
    day.site.add(FIRST_RACKS)
    day.standby.add({STANDBY_HOST: "d"})
    assert day.disks.syncs, "the nodes do not use the slow disk"
    day.teams.set_up()
    day.work.start()
    day.copiers.restart()


def return_leaderships(site: Site) -> None:
    """By default, a cluster takes five minutes for that."""
    if not isinstance(site, SecuredSite):
        election = ("leader-election", "--election-type", "preferred", "--all-topic-partitions")
        # It fails until each preferred leader is in sync.
        wait_for("the preferred leaders", lambda: not site.kavka(*election, check=False).returncode)


def roll(day: Production) -> None:
    """The secured nodes get a new line in their files."""
    site = day.site
    for n in site.members:
        if isinstance(site, SecuredSite):
            site.change_setting(n, "message.max.bytes", MESSAGE_MAX_BYTES)
        site.kavka("restart-check", "--node", n, "--wait", int(PATIENCE_SECONDS))
        site.stop(n)
        wait_for_finding(site, "broker_down", f"broker {n}")
        site.start(n)
        site.wait_until_ready(n)
    return_leaderships(site)


def changed_setting(day: Production) -> None:
    day.teams.change(
        ("shop", "{retention.ms: 7d}", "{retention.ms: 14d, min.insync.replicas: 1}"),
        ("shop", "producer_byte_rate: 5MiB", "producer_byte_rate: 8MiB"),
        ("platform", "max.partitions: 50", "max.partitions: 60"),
    )
    configs = day.site.configs("topics")["shop-clicks"]
    expect((configs["retention.ms"], configs["min.insync.replicas"]), ("1209600000", "1"), "the configs")
    # The judge sees whether the default is in force again.
    day.teams.change(("shop", ", min.insync.replicas: 1", ""))


def added(day: Production) -> None:
    site = day.site
    site.add(ADDED_RACKS)
    limits = {n: it["message.max.bytes"] for n, it in site.configs("brokers").items() if n}
    assert len(set(limits.values())) == 1, f"the brokers' message.max.bytes are {limits}"
    if not isinstance(site, SecuredSite):
        wait_for_finding(site, "lopsided_replicas")
        site.kavka("balance", "--execute")

    def are_filled() -> bool:
        partitions = site.partitions()
        counts = collections.Counter(n for each in partitions for n in each["isr"])
        has_orders = any(
            each["topic"] == "shop-orders" and {*ADDED_RACKS} & {*each["isr"]} for each in partitions
        )
        return has_orders and all(counts[n] > len(partitions) / 4 for n in ADDED_RACKS)

    wait_for("the new brokers to be filled", are_filled, 2 * PATIENCE_SECONDS, pause_max=2)


def forget(day: Production, n: int) -> None:
    day.site.forget(n)
    day.copiers.restart()
    day.judge.replicas_are_safe()
    # Only the partitions that the node had were moved, which can leave the others' shares uneven.
    if any(each["kind"].startswith("lopsided") for each in findings_of(day.site)):
        day.site.kavka("balance", "--execute")


def unplug(day: Production, n: int) -> None:
    subprocess.run([*day.machines.nodes[n].wrapper, "ip", "link", "set", "eth0", "down"], check=True)


def lost(day: Production) -> None:
    """A voter's machine dies with its disk."""
    site, n = day.site, 1
    day.machines.kill(n)
    unplug(day, n)
    site.remove_disk(n)
    wait_for_finding(site, "broker_down", f"broker {n}")
    day.judge.writers_go_on()
    if isinstance(site, SecuredSite):
        wait_for(
            "self-healing to rebuild the replicas",
            lambda: not any(n in each["replicas"] for each in site.partitions()),
            2 * PATIENCE_SECONDS,
            pause_max=2,
        )
    site.kavka("retire", "--node", n, "--execute")
    forget(day, n)


def maintained(day: Production) -> None:
    site, n = day.site, 3
    site.kavka("maintenance", "--node", n)
    wait_for_finding(site, "maintenance", f"broker {n}")
    site.kavka("restart-check", "--node", n, "--wait", int(PATIENCE_SECONDS))
    site.stop(n)
    wait_for_finding(site, "broker_down", f"broker {n}")
    day.judge.writers_go_on()
    site.start(n)
    site.wait_until_ready(n)
    expect([each for each in site.partitions() if each["leader"] == n], [], "what it leads in maintenance")
    day.teams.expect_no_drift()
    site.kavka("maintenance", "--node", n, "--end")


def retired(day: Production) -> None:
    """A running voter goes for good."""
    site, n, said = day.site, 2, day.machines.home / "retire.log"
    with said.open("w") as log:
        command = ["kavka", "retire", "--node", str(n), "--execute", *site.connection]
        retire = subprocess.Popen(command, env=day.machines.environment, stdout=log, stderr=log)

    def may_stop() -> bool:
        assert retire.poll() is None, f"`retire` has exited: {said.read_text()}"
        return f"Stop node {n} now" in said.read_text()

    wait_for("`retire` to move the replicas", may_stop, 2 * PATIENCE_SECONDS)
    site.stop(n)
    expect(retire.wait(PATIENCE_SECONDS), 0, f"the exit code after {said.read_text()}")
    forget(day, n)


def retired_node_reboots(day: Production) -> None:
    """The judge sees whether it has got a replica or a vote."""
    n = 2
    day.site.start(n)
    assert day.machines.running.pop(n).wait(PATIENCE_SECONDS), "it has exited without an error"
    assert "was retired" in (day.machines.home / f"host{n}.log").read_text(), "it has not said why it exits"


def new_password(day: Production) -> None:
    """The shop's connections stay until it restarts with the new password."""
    site, new = day.site, secrets.token_hex(16)
    java = site.login("shop-app", "java")
    old, outdated = java.with_name("password").read_text().strip(), site.folder / "outdated.properties"
    shutil.copy(java, outdated)
    for file in (java, site.login("shop-app", "librdkafka"), java.with_name("password")):
        file.write_text(file.read_text().replace(old, new))
    day.teams.apply("--reset-passwords")
    day.judge.writers_go_on()
    day.work.restart_writers()
    day.work.restart_readers()
    where = ["--bootstrap-server", site.bootstrap, "--command-config", outdated]
    assert site.run("topics", "--list", *where, check=False).returncode, "the old password still works"


def grown_topic(day: Production) -> None:
    """A running client sees new partitions only after minutes. The writers restart before the readers."""
    day.teams.change(("shop", "partitions: 2", "partitions: 4"))
    day.work.restart_writers()
    day.judge.writers_go_on()
    day.work.restart_readers()


def restored_from_snapshots(day: Production) -> None:
    site, running = day.site, day.machines.running
    day.work.pause_writers()
    day.judge.records_are_whole()
    with day.work.processors_paused():
        # The leader of the quorum comes first, so that the others have metadata that it lacks.
        leader = site.ask("status")["quorum"]["leader_id"]
        for n in sorted(site.members, key=lambda n: n != leader):
            snapshots.take(site.disk(n), running[n].pid)
            time.sleep(SECONDS_BETWEEN_SNAPSHOTS)
        # No node outlives another, or the clients would learn of leaders that no snapshot knows.
        for n in site.members:
            os.kill(running[n].pid, signal.SIGSTOP)
        for n in site.members:
            day.machines.kill(n)
    assert site.kavka("status", check=False).returncode, "`status` finds no fault while all nodes are down"
    for n in site.members:
        site.remove_disk(n)
        site.insert_disk(n)
        snapshots.restore(site.disk(n))
    site.start(*site.members)
    site.wait_until_ready(*site.members)
    day.work.resume_writers()
    return_leaderships(site)


WHOLE = [
    roll,
    changed_setting,
    added,
    lost,
    maintained,
    retired,
    retired_node_reboots,
    new_password,
    grown_topic,
    restored_from_snapshots,
]
DAYS = {
    "secured": WHOLE,
    "plain": [event for event in WHOLE if event is not new_password],
    "short": [grown_topic, restored_from_snapshots],
}
