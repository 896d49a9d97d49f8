"""Compares kavka's tools with Apache Kafka's, on a cluster of kavka and on one of Apache Kafka.

    stock_tools_test.py [--on kavka|apache|VERSION]... [CASES]...

Each file in `cases` has a function `compare`, and leaves all nodes running.
"""

import argparse
import contextlib
import functools
import importlib
import time
from pathlib import Path

from comparison import Comparison, three_nodes
from programs_of_tools import SharedJvm

import cluster
import results

EXACT_LINES_MIN = 250
ALL_CASES = sorted(path.stem for path in Path(__file__).with_name("cases").glob("[a-z]*.py"))


def run_cases(it: Comparison, name: str) -> None:
    it.mismatches.clear()
    began = time.monotonic()
    try:
        importlib.import_module(f"cases.{name}").compare(it)
    finally:
        print(*it.mismatches, f"{name} took {time.monotonic() - began:.1f} s", sep="\n\n")
    assert not it.mismatches, f"{len(it.mismatches)} lines differ, first {it.mismatches[0]}"


def require_enough_lines(it: Comparison) -> None:
    assert len(it.exact) >= EXACT_LINES_MIN, f"only {len(it.exact)} lines were compared"


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--on", action="append")
    parser.add_argument("cases", nargs="*")
    options = parser.parse_args()
    for software in options.on or ["kavka", "apache"]:
        kind = cluster.KINDS.get(software) or cluster.apache(software)
        with contextlib.closing(SharedJvm()) as java, three_nodes(kind) as nodes:
            it = Comparison(nodes, java)
            for name in options.cases or ALL_CASES:
                results.check(f"kavka's tools on {kind}", name, functools.partial(run_cases, it, name))
            if not options.cases:
                results.check(
                    f"kavka's tools on {kind}", "number of lines", functools.partial(require_enough_lines, it)
                )
            for line, seconds in it.seconds.items():
                if seconds > 2:
                    print(f"{seconds:.1f} s: {line}")
            print(
                f"REPORT\tOn {kind}, {len(it.exact)} command lines were compared byte for byte, of which "
                f"{len(it.failing)} fail, and {len(it.masked)} more without their times and random ids."
            )
    results.finish()


if __name__ == "__main__":
    main()
