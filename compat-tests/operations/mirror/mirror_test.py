"""Runs the scenarios of `kavka mirror`."""

import os
import re
from functools import partial

import moving
import oldest_source
import other_brokers
from cluster import APACHE, KAVKA, uniform_cluster
from old_kafka import OldKafka
from results import check, finish

IS_LONG = bool(os.environ.get("KAVKA_LONG"))


def move_and_reopen() -> None:
    with uniform_cluster(KAVKA, 1) as destination:
        with uniform_cluster(APACHE, 1) as source:
            moving.move(source.bootstrap, destination, source)
        check("mirror", "Apache Kafka opens the copy", partial(other_brokers.reopen, destination))


def move_from_zookeeper() -> None:
    # kavka's registry cannot read its topic from a Kafka this old.
    with uniform_cluster(KAVKA, 1) as destination, uniform_cluster(KAVKA, 1) as schema_store:
        source = OldKafka("2.8.2", destination.directory / "source")
        with source.running():
            moving.move(source.bootstrap, destination, schema_store)


SCENARIOS = {"a move from 4.4": move_and_reopen}
LONG_SCENARIOS = {
    "a move from 2.8": move_from_zookeeper,
    "a copy from 2.1": oldest_source.copy,
    "an Apache broker follows and leads": other_brokers.follow_and_lead,
}

if __name__ == "__main__":
    for name, scenario in (SCENARIOS | LONG_SCENARIOS if IS_LONG else SCENARIOS).items():
        if re.search(os.environ.get("MIRROR", ""), name):
            check("mirror", name, scenario)
    finish()
