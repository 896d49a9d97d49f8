"""What is judged at the end of a day, when the applications have stopped."""

import json
import time
from collections.abc import Callable

from confluent_kafka import Producer

from cluster import PATIENCE_SECONDS, wait_for
from day_judge import read_topic, wait_for_finding
from production import RESTORED_HOST, Production
from results import expect
from sites import SecuredSite, Site
from team_files import CHECKED_TOPICS
from verdicts import faults_of, value_of


def applications_stop(day: Production) -> None:
    day.work.stop_writers()
    day.judge.records_are_whole()
    day.work.stop()


def committed_offsets(site: Site) -> set[tuple[object, ...]]:
    groups = site.ask("consumer-groups", "--describe", "--all-groups")["groups"]
    offsets = (each for group in groups for each in group.get("offsets", ()))
    return {(it["group"], it["topic"], it["partition"], it["current_offset"]) for it in offsets}


def expect_equal(day: Production, copy: Site) -> None:
    for topic, promise in day.work.promises().items():
        records = read_topic(copy, topic)
        expect(faults_of(promise, records), [], f"the faults of {topic} in {copy.name}")
        differing = set(records) ^ set(read_topic(day.site, topic))
        expect(sorted(differing)[:3], [], f"the records of {topic} that only one side has")
    offsets = committed_offsets(day.site)
    assert offsets, "no group has committed"
    expect(committed_offsets(copy) ^ offsets, set(), "the committed offsets that only one side has")
    if isinstance(copy, SecuredSite):
        subjects = json.loads(copy.schemas("list", "--output", "json").stdout)["subjects"]
        expect(set(subjects), {f"{topic}-value" for topic in CHECKED_TOPICS}, "the subjects")
        there, here = ({json.dumps(it) for it in s.ask("acls", "--list")["acls"]} for s in (copy, day.site))
        # A mirror narrows the ACLs on prefixes to the names that it copies.
        expect({it for it in here - there if "LITERAL" in it and "TOPIC" in it}, set(), "the lacking ACLs")


def the_mirror_has_all(day: Production) -> None:
    day.copiers.promote_standby()
    expect_equal(day, day.standby)


def the_backup_has_all(day: Production) -> None:
    def is_complete() -> bool:
        asked = time.monotonic()
        (backup,) = day.site.ask("status")["backups"]
        return bool(asked - backup["complete_ms_ago"] / 1000 > day.work.stopped_at)

    day.restored.add({RESTORED_HOST: "e"})
    wait_for("a checkpoint of the whole day", is_complete, pause_max=1)
    day.copiers.restore(day.restored)
    expect_equal(day, day.restored)


def the_orders_are_tiered(day: Production) -> None:
    offsets = day.site.ask("get-offsets", "--topic", "shop-orders", "--time", "earliest-local")["offsets"]
    assert all(each["offset"] > 0 for each in offsets), f"the disks still have the first records: {offsets}"


def the_guards_hold(day: Production) -> None:
    """It comes last, because `status` goes on naming the writer of an unfit record."""
    site = day.site
    shop = ["--bootstrap-server", site.bootstrap, "--command-config", site.login("shop-app", "java")]
    cards = ["--topic", "shop-cards", "--partition", 0, "--timeout-ms", 10_000]
    attempts = [
        ("protected", site.kavka("topics", "--delete", "--topic", "shop-cards", check=False)),
        ("kavka.topic.name.pattern", site.kavka("topics", "--create", "--topic", "stray", check=False)),
        ("authoriz", site.run("console-consumer", *cards, *shop, check=False)),
        ("schema", site.run("console-producer", "--topic", "shop-clicks", *shop, text="<p>\n", check=False)),
    ]
    for words, done in attempts:
        assert done.returncode and words in done.stderr.lower(), f"{done.args[1:4]} was not refused: {done}"
    wait_for_finding(site, "unfit_records")


def the_judge_notices_harm(day: Production) -> None:
    """The standby loses one record, and gets another one twice."""
    site, topic = day.standby, "shop-clicks"
    promise, records = day.work.promises()[topic], read_topic(site, topic)
    first, *_, last = (it for it in records if it.partition == 0 and it.key.startswith("java-"))
    (file := day.machines.home / "deleted.json").write_text(
        json.dumps(
            {"version": 1, "partitions": [{"topic": topic, "partition": 0, "offset": first.offset + 1}]}
        )
    )
    site.kavka("delete-records", "--offset-json-file", file)
    producer = Producer(site.librdkafka_admin | {"log_level": 0})
    producer.produce(topic, value_of(last.key), last.key, partition=0)
    expect(producer.flush(PATIENCE_SECONDS), 0, "records without an answer")
    faults = faults_of(promise, read_topic(site, topic))
    assert len(faults) == 2 and " lost, " in faults[0], f"it has found {faults}"
    expect(faults[1], f"1 doubled, such as {last.key}", "the second fault")


def checks(is_secured: bool) -> list[Callable[[Production], None]]:
    secured = [the_orders_are_tiered, the_guards_hold] if is_secured else []
    return [the_mirror_has_all, the_backup_has_all, the_judge_notices_harm, *secured]
