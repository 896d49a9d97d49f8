"""What the cases for partitions, replicas and ACLs share."""

import json
import re
from collections.abc import Sequence

from comparison import Comparison, Step

from asking import ask_any


def produce(it: Comparison, topic: str, partition: int, batch: bytes) -> None:
    data = [{"name": topic, "partitionData": [{"index": partition, "records": batch}]}]
    ask_any(it.cluster.brokers, "Produce", 9, transactionalId=None, acks=-1, timeoutMs=20_000, topicData=data)


def json_file(it: Comparison, name: str, document: object) -> str:
    return str(it.file(f"{name}.json", json.dumps(document)))


def same_up_to_the_stack_trace(it: Comparison, line: str, before: Sequence[Step] = ()) -> None:
    """Both tools fail, and Apache Kafka's prints what ours prints and then a stack trace."""
    java, ours = it.differs(line, "without the stack trace", before=before)
    trace = java.text.removeprefix(ours.text)
    is_trace = trace != java.text and re.match(r"[\w.]+Exception: ", trace)
    if (java.code, ours.code) != (1, 1) or not is_trace:
        it.mismatches.append(f"$ {line}\nApache Kafka: {java.code} {java.text[:900]!r}\nkavka: {ours}")


def same_but_for_the_order(it: Comparison, line: str, before: Sequence[Step] = (), then: str = "") -> None:
    """For output whose order changes from one JVM to the next. Both tools must succeed."""
    runs = []
    for run in (it.java, it.link):
        it.prepare(*before)
        outcome = run(line)
        it.cluster.wait_for_metadata()
        # The first ACL of a resource has a space in front of it.
        lines = sorted(each.removeprefix(" ") for each in outcome.text.split("\n"))
        runs.append((outcome.code, len(outcome.stdout), lines, then and it.link(then).text))
    if runs[0] != runs[1] or runs[0][0] != 0:
        it.mismatches.append(f"$ {line}\nApache Kafka: {runs[0]}\nkavka: {runs[1]}")
