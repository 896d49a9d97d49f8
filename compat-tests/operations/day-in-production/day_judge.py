"""What must hold after each event. A feature that has a promise of its own adds a check to `checks`."""

import re
from collections.abc import Callable

from cluster import PATIENCE_SECONDS, Struct, wait_for
from copiers import Copiers
from results import expect
from sites import Site
from team_files import TeamFiles
from topic_reader import TopicReader
from verdicts import Promise, Record, faults_of
from workloads import Workloads

# Streams purges its repartition topics, which a backup notes.
HARMLESS_FINDINGS = {"backup_loss"}
# No registry tells a mirror whether its user sees all subjects.
HARMLESS_EFFECT = re.compile(r"Subjects may be hidden, [^.]*\. In kavka's, [^.]*\.")


def read_topic(site: Site, topic: str, promise: Promise | None = None) -> list[Record]:
    """It waits for the promised records if an application has yet to bring them."""
    with TopicReader(site.librdkafka_admin, topic) as reader:

        def has_all() -> bool:
            keys = {record.key for record in reader.read_to_the_end()}
            if promise and promise.is_derived and (lacking := promise.acknowledged - keys):
                raise OSError(f"{len(lacking)} are lost, such as {min(lacking)}")
            return True

        wait_for(f"the records of {topic}", has_all, pause_max=0.5)
        return reader.records


def findings_of(site: Site) -> list[Struct]:
    return [
        each
        for each in site.ask("status")["findings"]
        if each["kind"] not in HARMLESS_FINDINGS and not HARMLESS_EFFECT.fullmatch(each["effect"] or "")
    ]


def wait_until_quiet(site: Site) -> None:
    def is_quiet() -> bool:
        if findings := findings_of(site):
            # The controller picks the first leader of each topic by chance, which can leave uneven shares.
            if all("preferred leaders, but" in it["title"] for it in findings):
                site.kavka("balance", "--execute")
            raise OSError("; ".join(f"{it['kind']}: {it['title']}" for it in findings))
        return True

    # A node reports a refusal for two minutes after the last one.
    wait_for(f"`status` of {site.name} to be quiet", is_quiet, 120 + PATIENCE_SECONDS, pause_max=2)


def wait_for_finding(site: Site, kind: str, words: str = "") -> None:
    def is_named() -> bool:
        findings = findings_of(site)
        if not any(it["kind"] == kind and words.lower() in it["title"].lower() for it in findings):
            raise OSError(f"it says {[it['title'] for it in findings]}")
        return True

    wait_for(f"`status` to report {kind} {words}", is_named, pause_max=1)


class Judge:
    def __init__(
        self, site: Site, standby: Site, teams: TeamFiles, work: Workloads, copiers: Copiers
    ) -> None:
        self._site, self._standby, self._teams, self._work, self._copiers = (
            site,
            standby,
            teams,
            work,
            copiers,
        )

    @property
    def checks(self) -> dict[str, Callable[[], None]]:
        return {
            "the writers go on": self.writers_go_on,
            "no record is lost, skipped or doubled": self.records_are_whole,
            "status is quiet": self.status_is_quiet,
            "there is no drift": self._teams.expect_no_drift,
            "the replicas are safe": self.replicas_are_safe,
        }

    def writers_go_on(self) -> None:
        topics = self._site.ask("topics", "--list")["topics"]
        self._work.wait_for_progress({topic["name"]: topic["partition_count"] for topic in topics})

    def records_are_whole(self) -> None:
        promises = self._work.promises()
        for topic, promise in promises.items():
            expect(faults_of(promise, read_topic(self._site, topic, promise)), [], f"the faults of {topic}")

        def groups_have_all() -> bool:
            self._work.expect_no_failure()
            if skipped := self._work.skipped(promises):
                raise OSError("; ".join(skipped))
            return True

        wait_for("the groups", groups_have_all, pause_max=0.5)

    def status_is_quiet(self) -> None:
        self._copiers.expect_running()
        wait_until_quiet(self._site)
        wait_until_quiet(self._standby)

    def replicas_are_safe(self) -> None:
        """Each partition has three replicas in sync, in three racks if there are any, and needs two."""
        site = self._site
        places = {it["id"]: it["rack"] or it["id"] for it in site.ask("status")["brokers"]}
        expect(set(places), set(site.members), "the brokers")
        expect(site.voters(), set(site.members), "the voters")
        for each in site.partitions():
            assert len({places[n] for n in each["isr"]}) == 3, f"{each} with the racks {places}"
        topics = site.configs("topics")
        for topic in self._work.promises():
            expect(topics[topic]["min.insync.replicas"], "2", f"the minimum of {topic}")
        logs = "".join(site.machines.logs()).splitlines()
        expect([line for line in logs if "panicked" in line or "unclean leader" in line], [], "in the logs")
