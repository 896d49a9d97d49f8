"""The mirror and the backup of a cluster that rolls. Each version continues what the other has left."""

import contextlib
import os
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import servers
from backup_tool import FOLDER, Backup
from cluster import KAVKA, PATIENCE_SECONDS, Cluster, Kind, Node, wait_for
from mirror_tool import Mirror
from results import expect
from witness import Side

MIRROR = "standby"


def binary_of(kind: Kind) -> Path:
    return kind.kavka_binary or servers.kavka_binary()


class Service:
    """A mirror or a backup that commands in a shell stop and start. `$PID` is its running process."""

    def __init__(self, log: Path, sign_of_work: str, variables: Mapping[str, str]) -> None:
        self._log, self._sign_of_work, self._variables = log, sign_of_work, dict(variables)
        self._process: subprocess.Popen[bytes] | None = None

    def follow(self, commands: Sequence[str], new: Kind) -> None:
        """A command in the background becomes the service's process."""
        self._variables["NEW"] = str(binary_of(new))
        for command in commands:
            print(f"$ {command}", flush=True)
            if command.endswith("&"):
                self._start(command.removesuffix("&"))
            else:
                self._run(command)

    @contextlib.contextmanager
    def running(self, command: str) -> Iterator[None]:
        try:
            self._start(command)
            yield
            self._living_process().terminate()
            self._expect_clean_end()
        finally:
            if self._process:
                self._process.kill()
                self._process.wait()
                print(f"--- {self._log.name}", *self._log.read_text().splitlines()[-12:], sep="\n")

    def _living_process(self) -> subprocess.Popen[bytes]:
        assert self._process and self._process.poll() is None, f"the writer of {self._log.name} has ended"
        return self._process

    def _expect_clean_end(self) -> None:
        if self._process:
            expect(self._process.wait(PATIENCE_SECONDS), 0, f"the exit code after {self._log.name}")

    def _start(self, command: str) -> None:
        self._expect_clean_end()
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(
                ["bash", "-c", f"exec {command}"], env=self._variables, stdout=log, stderr=log
            )

        def works() -> bool:
            self._living_process()
            return self._sign_of_work in self._log.read_text()

        wait_for(f"`{command}` to say '{self._sign_of_work}'", works)

    def _run(self, command: str) -> None:
        service = self._living_process()
        variables = {**self._variables, "PID": str(service.pid)}
        with subprocess.Popen(["bash", "-c", command], env=variables) as shell:

            def has_ended() -> bool:
                # Polling reaps the service. Until then `kill -0` would still find it.
                service.poll()
                return shell.poll() is not None

            try:
                wait_for(f"`{command}`", has_ended)
            finally:
                shell.kill()
        expect(shell.returncode, 0, f"the exit code of `{command}`")


class RolledCopies:
    def __init__(self, cluster: Cluster, standby: Cluster) -> None:
        self._source, self._copy = Side(cluster[1].address), Side(standby.bootstrap)
        # The load keeps creating topics with these names, and the destination has only one broker.
        settings = {"topics.exclude": "created-.*", "replication.factor": "1"}
        self._mirror = Mirror(MIRROR, cluster.bootstrap, standby, settings)
        self._backup = Backup(standby.directory)
        self._brokers, self._directory = cluster.bootstrap, standby.directory
        self._mirror_file = standby.directory / f"{MIRROR}.properties"

    def _use(self, kind: Kind) -> None:
        self._mirror.binary = self._backup.binary = binary_of(kind)

    @contextlib.contextmanager
    def as_services(self, released: Kind) -> Iterator[tuple[Service, Service]]:
        """Starts the mirror and the backup of the release, with the changelog's variables."""
        variables = {
            **os.environ,
            "OLD": str(binary_of(released)),
            "BROKERS": self._brokers,
            "MIRROR": str(self._mirror_file),
            "BACKUP": str(self._directory / FOLDER),
            "BACKUP_FLAGS": "--interval 5s",
        }
        mirror = Service(self._directory / "mirror-service.log", "has started", variables)
        backup = Service(self._directory / "backup-service.log", "It is complete", variables)
        with (
            mirror.running('"$OLD" mirror run "$MIRROR"'),
            backup.running('"$OLD" backup run --to "$BACKUP" --bootstrap-server "$BROKERS" $BACKUP_FLAGS'),
        ):
            yield mirror, backup

    def _records(self, side: Side) -> dict[str, object]:
        """Each side compacts at its own pace, so only `mirror verify` can compare a compacted topic."""
        topics = [it for it in self._source.topics() if not it.startswith(("_", "created-"))]
        return {topic: side.read(topic)[0] for topic in topics if "compact" not in topic}

    def expect_complete(self, released: Kind) -> None:
        """The load must have ended. Both versions judge the copy, and restore the backup."""
        self._use(released)
        expected = self._records(self._source)
        assert expected["load-none"], "the source has no records"
        with self._mirror.copying():
            wait_for("the mirror to catch up", lambda: self._records(self._copy) == expected)
        self._backup.take(self._source)
        for kind in (released, KAVKA):
            self._use(kind)
            self._mirror.call("verify")
            self._backup.verify()
            with Cluster([Node(1, kind)]) as restored:
                self._backup.restore(Side(restored.bootstrap), "--replication-factor", "1")
                assert self._records(Side(restored.bootstrap)) == expected, "the restore has other records"
