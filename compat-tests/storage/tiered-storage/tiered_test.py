"""Runs the tests of tiered storage. Each module has a list TESTS."""

import importlib
import os
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import isolation
import results

MODULES = ["golden", "traps", "life_cycle", "real_stores", "with_apache"]
# These run in namespaces of their own. They mostly wait, so several run at once.
ISOLATED_MODULES = ["addresses", "connections", "identities", "small_container"]
SKIPPED = 77


def run(names: list[str], jobs: int) -> None:
    def check(name: str, test: Callable[[], None]) -> None:
        results.check(name.replace("_", " "), test.__name__.replace("_", " "), test)

    tests = [(name, test) for name in names for test in importlib.import_module(name).TESTS]
    if jobs == 1:
        for name, test in tests:
            check(name, test)
        return
    with ThreadPoolExecutor(jobs) as pool:
        for name, test in tests:
            pool.submit(check, name, test)


def main() -> None:
    names = list(filter(None, os.environ.get("TIERED", ",".join(MODULES + ISOLATED_MODULES)).split(",")))
    if isolation.is_inside():
        with tempfile.TemporaryDirectory() as home:
            isolation.prepare(Path(home))
            run(names, jobs=4)
        results.finish()
    isolated = ",".join(name for name in names if name in ISOLATED_MODULES)
    run([name for name in names if name not in ISOLATED_MODULES], jobs=1)
    is_skipped = bool(isolated) and not isolation.is_possible()
    if isolated and not is_skipped and isolation.run(__file__, {"TIERED": isolated}) != 0:
        sys.exit(1)
    if is_skipped and not results.has_failed():
        print("only its tests against mocks were left out, because iproute2 or user namespaces are missing")
        sys.exit(SKIPPED)
    results.finish()


if __name__ == "__main__":
    main()
