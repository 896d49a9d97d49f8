"""Runs the day that its argument names: the morning, the events of routine.py, and the evening."""

import functools
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import evening
import results
import routine
from production import Production

SYNC_MS = 2


def passes(day_name: str, name: str, step: Callable[[], None]) -> bool:
    began, has_passed = time.monotonic(), False

    def run() -> None:
        nonlocal has_passed
        step()
        has_passed = True

    results.check(f"{day_name} day", name, run)
    print(f"{time.strftime('%T')} {day_name}: `{name}` took {time.monotonic() - began:.0f} s")
    return has_passed


def live(day: Production, day_name: str, is_secured: bool) -> None:
    """It ends at the first failure, which the later checks would only repeat."""

    def plays(step: Callable[[Production], None]) -> bool:
        return passes(day_name, step.__name__.replace("_", " "), functools.partial(step, day))

    pattern = os.environ.get("DAY_EVENTS", "")
    for event in (routine.morning, *(it for it in routine.DAYS[day_name] if re.search(pattern, it.__name__))):
        name = event.__name__.replace("_", " ")
        checks = day.judge.checks.items()
        if not (plays(event) and all(passes(day_name, f"{name}: {what}", check) for what, check in checks)):
            print(day.site.run("status", *day.site.connection, check=False).stdout)
            return
    if plays(evening.applications_stop):
        for check in evening.checks(is_secured):
            plays(check)


def main() -> None:
    assert os.getpid() == 1, "`run` must give this test its namespaces"
    name, began = sys.argv[1], time.monotonic()
    home, is_secured = Path(tempfile.mkdtemp(prefix=f"kavka-{name}-day-")), name != "plain"
    day = Production(home, is_secured, is_short=name == "short")
    with day.disks.delayed(SYNC_MS):
        live(day, name, is_secured)
    count = sum(len(it.acknowledged) for it in day.work.promises().values())
    print(f"REPORT\tthe {name} day has judged {count} records in {time.monotonic() - began:.0f} s")
    for n in list(day.machines.running):
        day.machines.kill(n)
    keeps = results.has_failed() or os.environ.get("KAVKA_COMPAT_KEEP")
    for disk in filter(os.path.ismount, home.glob("host?/data")):
        if keeps:
            subprocess.run(["cp", "-a", "--sparse=always", disk, disk.with_name("last-data")], check=True)
        subprocess.run(["umount", "--lazy", disk.resolve()], check=True)
    if keeps:
        print(f"REPORT\tthe logs and the disks are in {home}")
    else:
        shutil.rmtree(home, ignore_errors=True)
    results.finish()


if __name__ == "__main__":
    main()
