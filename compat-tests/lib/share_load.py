"""Runs ShareLoad.java against a cluster that has share_groups.properties, and judges its history."""

import subprocess
from collections.abc import Callable
from pathlib import Path

import jvm
import share_groups
from cluster import Cluster, wait_for
from share_history import ShareHistory

QUEUE = "queue"
LETTERS = f"dlq.{QUEUE}"
PARTITIONS = 3


class ShareLoad:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._history, self._partial_line = cluster, ShareHistory(), ""
        cluster.create_topic(LETTERS, configs={"errors.deadletterqueue.group.enable": "true"})
        configs = {"errors.deadletterqueue.topic.name": LETTERS, "share.record.lock.duration.ms": 4000}
        share_groups.create_queue(cluster, QUEUE, PARTITIONS, configs)
        source = Path(__file__).with_name("ShareLoad.java")
        path, self._log = cluster.directory / "share-history.txt", cluster.directory / "share-clients.log"
        command = jvm.command(source, cluster.bootstrap, QUEUE, PARTITIONS)
        with path.open("w") as history, self._log.open("w") as log:
            self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=history, stderr=log)
        self._lines = path.open()

    def wait_for_progress(self) -> None:
        self._read()
        since = self._history.now
        self._wait("the share group to progress", lambda: self._history.has_progressed(since, PARTITIONS))

    def judge(self) -> str:
        """Stops the producers, lets the members finish, and returns a summary."""
        assert self._process.stdin
        history = self._history
        self._process.stdin.close()
        self._wait("the producers to stop", lambda: history.is_stopped)
        try:
            self._wait("each record to be accepted or dead-lettered", lambda: not history.debts())
        except AssertionError as error:
            debts = history.debts()
            raise AssertionError(f"{error}; {len(debts)} are open: {debts[:10]}") from None
        # With a lag of 0, no finished record is still on its way to a member.
        try:
            self._wait("a lag of 0", lambda: self._lags() == [0] * PARTITIONS)
        except AssertionError as error:
            raise AssertionError(f"{error}; the lags are {self._lags()}") from None
        self._read()
        assert not history.debts(), history.debts()[:10]
        assert history.letters and history.deliveries > len(history.produced), "the load did too little"
        return (
            f"{len(history.produced)} records, {history.deliveries} deliveries and {len(history.letters)}"
            " dead letters; none is lost, and none came again after it was finished"
        )

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._lines.close()

    def _lags(self) -> list[int]:
        return share_groups.lags(self._cluster, QUEUE, PARTITIONS)

    def _read(self) -> None:
        *lines, self._partial_line = (self._partial_line + self._lines.read()).split("\n")
        for line in lines:
            self._history.add(line)
        assert not self._history.repeats(), self._history.repeats()[:10]

    def _wait(self, what: str, holds: Callable[[], bool]) -> None:
        def probe() -> bool:
            assert self._process.poll() is None, f"the share load has ended: {self._log.read_text()[-3000:]}"
            self._read()
            return holds()

        wait_for(what, probe)
