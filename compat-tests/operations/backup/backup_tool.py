"""Runs the commands of one backup."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

import servers
from cluster import PATIENCE_SECONDS, wait_for
from mirror_tool import background
from results import expect
from tiering_stores import BUCKET, Store
from witness import Side

FOLDER = "prod"


class Backup:
    def __init__(self, directory: Path, store: Store | None = None, scheme: str = "s3") -> None:
        """Without a store, it lies in `directory`. A store gets the very settings of a node that tiers."""
        self._log, self._place = directory / "backup.log", [str(directory / FOLDER)]
        self.binary = servers.kavka_binary()
        self._wrapper: list[str] = []
        if store:
            file = directory / "store.properties"
            file.write_text("".join(f"{key}={it}\n" for key, it in store.properties.items()))
            self._place = [f"{scheme}://{BUCKET}/{FOLDER}", "--store-config", str(file)]
            self._wrapper = ["env", *(f"{name}={it}" for name, it in store.environment.items())]

    def _call(self, *words: str) -> str:
        done = subprocess.run(
            [*self._wrapper, self.binary, *words], capture_output=True, text=True, timeout=PATIENCE_SECONDS
        )
        print("$ kavka", *words, f"\n{done.stdout}{done.stderr}", flush=True)
        assert done.returncode == 0, f"{words[0]} ended with {done.returncode}: {done.stderr}"
        return done.stdout

    def _run(self, source: Side) -> list[str]:
        return ["backup", "run", "--to", *self._place, "--bootstrap-server", source.address]

    def take(self, source: Side, *flags: str) -> str:
        return self._call(*self._run(source), "--once", *flags)

    def verify(self) -> None:
        self._call("backup", "verify", "--from", *self._place)

    def restore(self, into: Side, *flags: str) -> str:
        return self._call("restore", "--from", *self._place, "--bootstrap-server", into.address, *flags)

    @contextlib.contextmanager
    def running(self, source: Side, *flags: str) -> Iterator[None]:
        command = [*self._wrapper, self.binary, *self._run(source), *flags]
        with background(command, self._log) as self._process:
            self.wait_until_it_says("It is complete")
            yield
            self._process.terminate()
            expect(self._process.wait(PATIENCE_SECONDS), 0, "the exit code of the backup")
        print(self._log.read_text())

    def wait_until_it_says(self, text: str) -> None:
        def has_said() -> bool:
            assert self._process.poll() is None, "the backup has ended"
            return text in self._log.read_text()

        wait_for(f"the backup to say '{text}'", has_said)
