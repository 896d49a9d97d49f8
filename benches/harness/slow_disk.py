"""A disk for each node, whose delay and limit on writes can change while the nodes run."""

import contextlib
import ctypes
import mmap
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import servers
from cluster import Cluster

SOURCE = servers.ROOT / "benches" / "slow-disk" / "slow_disk.c"
# The places of the numbers that the library shares with this process.
DELAY_US, LIMIT, SYNCS, MISSES, WRITES, WRITTEN_BYTES = range(6)
# A cloud volume allows so many unless one pays for more.
WRITES_A_SECOND = 3000
# Idle nodes sync their metadata logs and checkpoints less often than this.
IDLE_SYNCS_A_SECOND = 40
MFD_CLOEXEC = 1


class SlowDisk:
    """The counts are the sums of all nodes. Writes and bytes are only those that syncs have caused."""

    def __init__(self, directory: Path) -> None:
        library = directory / "slow_disk.so"
        flags = ["-std=c23", "-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC"]
        subprocess.run(["cc", *flags, "-o", library, SOURCE], check=True)
        # A Python that was built for old releases of glibc, such as conda-forge's, lacks os.memfd_create.
        file = ctypes.CDLL(None, use_errno=True).memfd_create(b"slow-disk", MFD_CLOEXEC)
        if file < 0:
            raise OSError(ctypes.get_errno(), "cannot create the memory that the disks share")
        os.ftruncate(file, mmap.PAGESIZE)
        self._shared = memoryview(mmap.mmap(file, 0)).cast("Q")
        # A process with these variables has the disk.
        self.environment = {"LD_PRELOAD": str(library), "SLOW_DISK": f"/proc/{os.getpid()}/fd/{file}"}

    def give_to(self, cluster: Cluster) -> None:
        for node in cluster.brokers:
            node.environment |= self.environment

    @property
    def syncs(self) -> int:
        return self._shared[SYNCS]

    @property
    def misses(self) -> int:
        return self._shared[MISSES]

    @property
    def writes(self) -> int:
        return self._shared[WRITES]

    @property
    def written_bytes(self) -> int:
        return self._shared[WRITTEN_BYTES]

    def wait_until_idle(self, seconds: float) -> None:
        deadline, pause = time.monotonic() + seconds, 0.3
        while time.monotonic() < deadline:
            before = self.syncs
            time.sleep(pause)
            if self.syncs - before < IDLE_SYNCS_A_SECOND * pause:
                return

    @contextlib.contextmanager
    def delayed(self, delay_ms: int, writes_a_second: int = WRITES_A_SECOND) -> Iterator[None]:
        """With 0 writes a second, there is no limit."""
        self._shared[DELAY_US], self._shared[LIMIT] = delay_ms * 1000, writes_a_second
        try:
            yield
        finally:
            self._shared[DELAY_US] = self._shared[LIMIT] = 0
