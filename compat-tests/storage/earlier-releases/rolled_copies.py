"""The mirror and the backup of a cluster that rolls. Each version continues what the other has left."""

import contextlib
from collections.abc import Iterator

import servers
from backup_tool import Backup
from cluster import KAVKA, Cluster, Kind, Node, wait_for
from mirror_tool import Mirror
from witness import Side


class RolledCopies:
    def __init__(self, cluster: Cluster, standby: Cluster) -> None:
        self._source, self._copy = Side(cluster[1].address), Side(standby.bootstrap)
        # The load keeps creating topics with these names.
        self._mirror = Mirror("standby", cluster.bootstrap, standby, {"topics.exclude": "created-.*"})
        self._backup = Backup(standby.directory)

    def _use(self, kind: Kind) -> None:
        self._mirror.binary = self._backup.binary = kind.kavka_binary or servers.kavka_binary()

    @contextlib.contextmanager
    def running(self, kind: Kind) -> Iterator[None]:
        self._use(kind)
        # A backup of 0.2.0 does not become complete while topics that it has chosen keep being created.
        choice = [] if kind is KAVKA else ["--exclude-topics", "created-.*"]
        with self._mirror.copying(), self._backup.running(self._source, "--interval", "5s", *choice):
            yield

    def _records(self, side: Side) -> dict[str, object]:
        """Each side compacts at its own pace, so only `mirror verify` can compare a compacted topic."""
        topics = [it for it in self._source.topics() if not it.startswith(("_", "created-"))]
        return {topic: side.read(topic)[0] for topic in topics if "compact" not in topic}

    def expect_complete(self, released: Kind) -> None:
        """The load must have ended. Both versions judge the copy, and restore the backup."""
        expected = self._records(self._source)
        assert expected["load-none"], "the source has no records"
        with self._mirror.copying():
            wait_for("the mirror to catch up", lambda: self._records(self._copy) == expected)
        self._backup.take(self._source)
        for kind in (released, KAVKA):
            self._use(kind)
            self._mirror.call("verify")
            self._backup.verify()
            with Cluster([Node(1, kind)]) as restored:
                self._backup.restore(Side(restored.bootstrap), "--replication-factor", "1")
                assert self._records(Side(restored.bootstrap)) == expected, "the restore has other records"
