"""Runs the commands of one mirror."""

import contextlib
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import servers
from cluster import PATIENCE_SECONDS, Cluster, wait_for


@contextlib.contextmanager
def background(command: Sequence[object], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Kills the process at the end, and shows the end of its log after a failure."""
    with (
        log.open("wb") as out,
        subprocess.Popen(list(map(str, command)), stdin=subprocess.PIPE, stdout=out, stderr=out) as process,
    ):
        try:
            yield process
        except BaseException:
            lines = log.read_text(errors="replace").splitlines()[-12:]
            print(f"--- {log.name}", *(line[:400] for line in lines), sep="\n")
            raise
        finally:
            process.kill()


class Mirror:
    def __init__(
        self, name: str, source: str, destination: Cluster, settings: Mapping[str, str] | None = None
    ) -> None:
        self.binary = servers.kavka_binary()
        self._file = destination.directory / f"{name}.properties"
        self._log = self._file.with_suffix(".log")
        sides = {"source.bootstrap.servers": source, "destination.bootstrap.servers": destination.bootstrap}
        self._file.write_text("".join(f"{key}={it}\n" for key, it in {**sides, **(settings or {})}.items()))

    def _command(self, name: str, *flags: str) -> list[str]:
        return [str(self.binary), "mirror", name, str(self._file), *flags]

    def call(self, name: str, *flags: str, says: str = "", code: int = 0) -> None:
        command = self._command(name, *flags)
        done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
        printed = done.stdout + done.stderr
        print(f"$ kavka mirror {name}", *flags, f"\n{printed}", flush=True)
        assert done.returncode == code and says in printed, f"{name} ended with {done.returncode}: {printed}"

    @contextlib.contextmanager
    def copying(self, *flags: str) -> Iterator[None]:
        with background(self._command("run", *flags), self._log) as self._copier:
            self.wait_until_it_says("has started")
            yield
            assert self._copier.poll() is None, "the copier has ended"

    def wait_until_it_says(self, text: str) -> None:
        def has_said() -> bool:
            assert self._copier.poll() is None, "the copier has ended"
            return text in self._log.read_text()

        wait_for(f"the copier to say '{text}'", has_said)
