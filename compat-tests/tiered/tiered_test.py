"""Runs the tests of tiered storage. Each module has a list TESTS."""

import importlib
import os

import results

MODULES = ["golden", "traps", "life_cycle", "real_stores", "with_apache"]


def main() -> None:
    for name in filter(None, os.environ.get("TIERED", ",".join(MODULES)).split(",")):
        for test in importlib.import_module(name).TESTS:
            results.check(name.replace("_", " "), test.__name__.replace("_", " "), test)
    results.finish()


if __name__ == "__main__":
    main()
