"""The backup, and the mirror to a standby cluster. Both run all day."""

import subprocess

from cluster import PATIENCE_SECONDS
from results import expect
from sites import SecuredSite, Site, properties


class Copiers:
    def __init__(self, source: Site, standby: Site) -> None:
        self._source, self._standby = source, standby
        self._home = source.machines.home
        self._file = self._home / "standby.properties"
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def restart(self) -> None:
        """They get the present addresses, as the manual demands once a broker is gone for good."""
        for name in list(self._processes):
            self._stop(name)
        # The standby has one node.
        text = properties({"replication.factor": 1, "topic.config.min.insync.replicas": 1})
        for side, site in (("source", self._source), ("destination", self._standby)):
            text += "".join(f"{side}.{line}\n" for line in site.write_profile().read_text().splitlines())
        self._file.write_text(text)
        self._start("mirror", "run", str(self._file))
        profile = str(self._source.write_profile())
        self._start("backup", "run", "--to", "backup", "--interval", "5s", "--command-config", profile)

    def _start(self, name: str, *words: str) -> None:
        with (self._home / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(
                ["kavka", name, *words],
                cwd=self._home,
                env=self._source.machines.environment,
                stdout=log,
                stderr=log,
            )

    def _stop(self, name: str) -> None:
        self.expect_running()
        process = self._processes.pop(name)
        process.terminate()
        expect(process.wait(PATIENCE_SECONDS), 0, f"the exit code of the {name}")

    def expect_running(self) -> None:
        for name, process in self._processes.items():
            last = (self._home / f"{name}.log").read_text().splitlines()[-1:]
            assert process.poll() is None, f"the {name} has exited after {last}"

    def promote_standby(self) -> None:
        self._source.run("mirror", "promote", self._file, "--topics", ".*", "--wait", int(PATIENCE_SECONDS))
        self._source.run("mirror", "verify", self._file)
        self._stop("mirror")

    def restore(self, site: Site) -> None:
        self._stop("backup")
        site.run("backup", "verify", "--from", "backup")
        acls = ["--acls"] if isinstance(site, SecuredSite) else []
        one_node = ["--replication-factor", "1", "--config", "min.insync.replicas=1"]
        site.run("restore", "--from", "backup", *one_node, *acls, "--command-config", site.write_profile())
