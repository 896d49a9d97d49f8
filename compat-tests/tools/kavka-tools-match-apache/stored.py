"""Reads what a topic holds with kcat, which shares no code with the tools under test."""

import collections
import subprocess

from cluster import Cluster

# A length of -1 stands for null.
WHOLE_RECORD = "[%h] %K:%k %S:%s"


def committed(nodes: Cluster, topic: str, form: str = "%s") -> dict[int, list[bytes]]:
    """The records of each partition in kcat's format `form`, without those of aborted transactions."""
    command = ["kcat", "-C", "-e", "-q", "-b", ",".join(node.address for node in nodes.live_brokers())]
    command += ["-t", topic, "-X", "fetch.wait.max.ms=5", "-X", "check.crcs=true", "-f", f"%p {form}\x1e"]
    printed = subprocess.run(command, capture_output=True, check=True, timeout=100).stdout
    records = collections.defaultdict(list)
    for record in printed.split(b"\x1e")[:-1]:
        partition, _, shown = record.partition(b" ")
        records[int(partition)].append(shown)
    return dict(sorted(records.items()))


class News:
    """Each call returns the records that a topic has gained since the last call, a line for each."""

    def __init__(self, nodes: Cluster, topic: str) -> None:
        self._nodes, self._topic = nodes, topic
        self._seen: dict[int, int] = {}

    def __call__(self) -> bytes:
        lines = []
        for partition, records in committed(self._nodes, self._topic, WHOLE_RECORD).items():
            lines += [b"%d %s\n" % (partition, each) for each in records[self._seen.get(partition, 0) :]]
            self._seen[partition] = len(records)
        return b"".join(lines)
