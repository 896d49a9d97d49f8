"""Runs the checks of the three formats against one registry."""

import argparse
import functools
import os
import random
from collections.abc import Callable

import avro_oracle
import json_oracle
import protobuf_oracle
import protobuf_records
from registry_api import start_registry

from results import check, finish


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--long", action="store_true")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only", default="", help="runs the checks whose names begin with this")
    arguments = parser.parse_args()
    if os.environ.get("COMPAT_AGAINST", "kavka") != "kavka":
        print("RESULT\tschema-formats\tregistry\tabsent\tApache Kafka has no schema registry")
        return
    with start_registry() as (url, bootstrap):
        checks: dict[str, Callable[[str, random.Random, bool], None]] = {
            "avro-texts": avro_oracle.check_texts,
            "avro-verdicts": avro_oracle.check_verdicts,
            "protobuf-texts": protobuf_oracle.check_texts,
            "protobuf-imports": protobuf_oracle.check_imports,
            "protobuf-records": functools.partial(protobuf_records.check_records, bootstrap),
            "json-verdicts": json_oracle.check_verdicts,
        }
        for name, test in checks.items():
            if name.startswith(arguments.only):
                rng = random.Random(arguments.seed)
                check("schema-formats", name, functools.partial(test, url, rng, arguments.long))
    finish()


if __name__ == "__main__":
    main()
