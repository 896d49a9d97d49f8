"""A disk whose syncs and cache misses take a time that can change while the nodes run."""

import contextlib
import mmap
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import servers

SOURCE = servers.ROOT / "benches" / "slow-disk" / "slow_disk.c"
# The places of the numbers that the library shares with this process.
DELAY_US, SYNCS, MISSES = range(3)


class SlowDisk:
    def __init__(self, directory: Path) -> None:
        library = directory / "slow_disk.so"
        subprocess.run(["cc", "-O2", "-Wall", "-shared", "-fPIC", "-o", library, SOURCE], check=True)
        file = os.memfd_create("slow-disk")
        os.ftruncate(file, mmap.PAGESIZE)
        self._shared = memoryview(mmap.mmap(file, 0)).cast("Q")
        # A process with these variables has the disk.
        self.environment = {"LD_PRELOAD": str(library), "SLOW_DISK": f"/proc/{os.getpid()}/fd/{file}"}

    @property
    def syncs(self) -> int:
        return self._shared[SYNCS]

    @property
    def misses(self) -> int:
        return self._shared[MISSES]

    @contextlib.contextmanager
    def delayed(self, delay_ms: int) -> Iterator[None]:
        self._shared[DELAY_US] = delay_ms * 1000
        try:
            yield
        finally:
            self._shared[DELAY_US] = 0
