"""Copies the disk of a running node as it is at one instant, and puts that copy back."""

import os
import signal
import subprocess
import time
from pathlib import Path


def _entries(root: Path) -> dict[str, os.stat_result]:
    paths = (f"{folder}/{name}" for folder, folders, files in os.walk(root) for name in (*folders, *files))
    return {path.removeprefix(f"{root}/"): os.lstat(path) for path in paths}


def _copy_of(disk: Path) -> Path:
    return disk.with_name("snapshot")


def take(disk: Path, pid: int) -> None:
    """A real snapshot does not stop the node. So this one freezes it only to copy what has just changed."""
    copy, since = _copy_of(disk), time.time() - 1
    # It fails if the node deletes a file meanwhile.
    subprocess.run(["cp", "-a", "--sparse=always", disk, copy], stderr=subprocess.DEVNULL, check=False)
    copied = _entries(copy)
    os.kill(pid, signal.SIGSTOP)
    os.waitid(os.P_PID, pid, os.WSTOPPED)
    present = _entries(disk)
    changed = [name for name, it in present.items() if name not in copied or it.st_ctime >= since]
    files = [name for name in changed if not (disk / name).is_dir()]
    if files:
        subprocess.run(["cp", "-a", "--sparse=always", "--parents", *files, copy], cwd=disk, check=True)
    os.kill(pid, signal.SIGCONT)
    for name in set(changed) - set(files):
        (copy / name).mkdir(parents=True, exist_ok=True)
    # In this order, a folder comes after its files.
    for name in sorted(copied.keys() - present.keys(), reverse=True):
        (os.rmdir if (copy / name).is_dir() else os.remove)(copy / name)


def restore(disk: Path) -> None:
    """The disk is a new one."""
    subprocess.run(["cp", "-a", "--sparse=always", f"{_copy_of(disk)}/.", disk], check=True)
    # The machine boots anew, so the node may not trust what it had not synced.
    (disk / ".kavka_boot").unlink()
