"""All that runs during a day."""

from pathlib import Path

from copiers import Copiers
from day_judge import Judge
from harness.slow_disk import SlowDisk
from machines import Machines
from sites import PlainSite, SecuredSite, Site
from team_files import TeamFiles
from workloads import Workloads

FIRST_RACKS = {1: "a", 2: "b", 3: "c"}
# These take the places of the nodes 1 and 2. At no time does the quorum depend on one rack.
ADDED_RACKS = {4: "a", 5: "d"}
STANDBY_HOST, RESTORED_HOST = 6, 7
# Only these times are shortened, so that a day fits into minutes.
SHORT_TIMES = {
    "kavka.self.healing.delay.ms": 20_000,
    "log.initial.task.delay.ms": 5000,
    "log.retention.check.interval.ms": 5000,
    "remote.log.manager.task.interval.ms": 5000,
}
# The short day saves the processor time that the 150 partitions of these topics cost a debug build.
FEW_PARTITIONS = {"offsets.topic.num.partitions": 5, "transaction.state.log.num.partitions": 5}
FEW_PARTITIONS_OF_TIERING = {"rlmm.config.remote.log.metadata.topic.num.partitions": 3}


class Production:
    def __init__(self, home: Path, is_secured: bool, is_short: bool) -> None:
        self.machines, self.disks, self.store = Machines(home, RESTORED_HOST), SlowDisk(home), home / "store"
        self.store.mkdir()

        def site(name: str, settings: dict[str, object]) -> Site:
            if is_secured:
                settings |= FEW_PARTITIONS if is_short else {}
                return SecuredSite(self.machines, name, self.disks.environment, settings)
            return PlainSite(self.machines, name, self.disks.environment)

        tiering = {"kavka.remote.storage.url": self.store, **(FEW_PARTITIONS_OF_TIERING if is_short else {})}
        self.site = site("prod", {**tiering, **SHORT_TIMES})
        self.standby, self.restored = site("standby", {}), site("restored", {})
        self.teams, self.work = TeamFiles(self.site), Workloads(self.site)
        self.copiers = Copiers(self.site, self.standby)
        self.judge = Judge(self.site, self.standby, self.teams, self.work, self.copiers)
