"""A share group and a Kafka Streams application in a streams group, which work throughout a takeover."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

import servers
import share_groups
from clients import Clients
from cluster import Cluster
from share_load import ShareLoad

PROPERTIES = {
    **share_groups.properties(3),
    "group.streams.heartbeat.interval.ms": 500,
    "group.streams.min.heartbeat.interval.ms": 500,
}


class StreamsLoad:
    def __init__(self, cluster: Cluster) -> None:
        cluster.create_topic("words", partitions=2)
        cluster.create_topic("counts")
        libs = servers.maven_libs(f"streams-{servers.APACHE_VERSION}", "applications/kafka-streams")
        source = str(Path(__file__).with_name("StreamsLoad.java"))
        command = servers.java_command(source, cluster.bootstrap, cluster.directory / "streams", libs=libs)
        self._log = cluster.directory / "streams.log"
        with self._log.open("w") as log:
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )

    def tell(self, command: str) -> None:
        assert self._process.stdout
        with contextlib.suppress(BrokenPipeError):
            print(command, file=self._process.stdin, flush=True)
        is_ok = self._process.stdout.readline() == "ok\n"
        assert is_ok, f"Kafka Streams failed at `{command}`: {self._log.read_text()[-5000:]}"

    def close(self) -> None:
        self._process.kill()
        self._process.wait()


@contextlib.contextmanager
def at_work(cluster: Cluster, clients: Clients) -> Iterator[None]:
    """Both must progress whenever the other clients must. Their results are judged at the end."""
    with contextlib.closing(StreamsLoad(cluster)) as streams, contextlib.closing(ShareLoad(cluster)) as share:
        clients.further_waits = [share.wait_for_progress, lambda: streams.tell("progress")]
        clients.wait_for_progress()
        yield
        clients.further_waits = []
        streams.tell("verify")
        print(f"REPORT\tthe counts of the streams group are exact; the share group had {share.judge()}")
