"""Gives each system the same free memory before a load that fills the page cache.

A virtual machine may hand its free pages back to the host within seconds. A write to such a page then costs
more than a broker's own work, and counts as its CPU. The first system of a round would pay for that, and the
next one would inherit its pages.
"""

import mmap
import os

# The machine goes on handing pages back during the load, and a slow system must not run out of them.
MARGIN_BYTES = 3 << 30


def touch(bytes_to_write: int) -> None:
    """The kernel uses first what was freed last."""
    # scripts/build-pgo reads no figure, and this would take half of its time for the benches.
    if "LLVM_PROFILE_FILE" in os.environ:
        return
    free_bytes = os.sysconf("SC_AVPHYS_PAGES") * mmap.PAGESIZE
    size = min(bytes_to_write + MARGIN_BYTES, free_bytes * 3 // 4)
    mmap.mmap(-1, size, mmap.MAP_PRIVATE | mmap.MAP_POPULATE).close()
