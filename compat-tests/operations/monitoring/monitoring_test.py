"""Runs the tests of monitoring. Against Apache Kafka, only the real agent's answers are checked."""

import os

import agent_access
import agent_rules
import real_prometheus

import results
from cluster import APACHE, KAVKA

is_against_apache = os.environ.get("COMPAT_AGAINST") == "apache"
if not is_against_apache:
    real_prometheus.run()
    agent_access.run()
    agent_rules.run(KAVKA)
if is_against_apache or os.environ.get("KAVKA_LONG") == "1":
    agent_rules.run(APACHE)
results.finish()
