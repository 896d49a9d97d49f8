"""Judges the lines that ShareLoad.java prints. A time is the number of a line, and the first is 1.

produced PARTITION OFFSET                 the broker has acknowledged the record to its producer
delivered PARTITION OFFSET VERDICT SINCE  a member has got it, not before the time SINCE, and answers VERDICT
confirmed PARTITION OFFSET VERDICT        the broker has confirmed that answer
letter PARTITION OFFSET                   the dead-letter topic has a letter for it
visited SINCE                             a member that joined after SINCE has had an answer confirmed
stopped                                   the producers have ended

A delivery may wait in one client while its lock expires and another member accepts the record. That is why
a delivery counts from SINCE, and not from its own line.
"""

Record = tuple[int, int]


class ShareHistory:
    def __init__(self) -> None:
        self.now = 0
        self.is_stopped = False
        self.produced: set[Record] = set()
        self.deliveries = 0
        self.letters: set[Record] = set()
        # An acceptance that was not confirmed may have been stored all the same.
        self._maybe_accepted: set[Record] = set()
        self._rejected: set[Record] = set()
        self._finished_at: dict[Record, int] = {}
        self._produced_at: dict[Record, int] = {}
        self._repeats: list[str] = []
        # For each partition, when the newest of its accepted records was produced.
        self._newest_accepted: dict[int, int] = {}
        self._newest_visitor = -1

    def add(self, line: str) -> None:
        self.now += 1
        match line.split():
            case ["produced", partition, offset]:
                record = int(partition), int(offset)
                self.produced.add(record)
                self._produced_at[record] = self.now
            case ["delivered", partition, offset, verdict, since]:
                self._deliver((int(partition), int(offset)), verdict, int(since))
            case ["confirmed", partition, offset, verdict]:
                self._confirm((int(partition), int(offset)), verdict)
            case ["letter", partition, offset]:
                self.letters.add((int(partition), int(offset)))
            case ["visited", since]:
                self._newest_visitor = int(since)
            case ["stopped"]:
                self.is_stopped = True
            case _:
                raise ValueError(f"line {self.now} of the history is not understood: {line!r}")

    def has_progressed(self, since: int, partitions: int) -> bool:
        """Whether a new member has worked, and a new record of each partition has been accepted."""
        newest = [self._newest_accepted.get(partition, 0) for partition in range(partitions)]
        return self._newest_visitor >= since and min(newest) > since

    def repeats(self) -> list[str]:
        """The faults that no later line can mend."""
        return self._repeats

    def debts(self) -> list[str]:
        """What the brokers still owe. It is a fault if the history ends here."""
        unsettled = self.produced - self._maybe_accepted - self._rejected - self.letters
        return [
            *(f"{record} was rejected and has no letter" for record in sorted(self._rejected - self.letters)),
            *(f"{record} was neither accepted nor dead-lettered" for record in sorted(unsettled)),
        ]

    def _deliver(self, record: Record, verdict: str, since: int) -> None:
        self.deliveries += 1
        if verdict == "ACCEPT":
            self._maybe_accepted.add(record)
        if (finished := self._finished_at.get(record)) and finished <= since:
            self._repeats.append(f"{record} was finished in line {finished} and came again in {self.now}")

    def _confirm(self, record: Record, verdict: str) -> None:
        if verdict != "RELEASE":
            self._finished_at.setdefault(record, self.now)
        if verdict == "REJECT":
            self._rejected.add(record)
        if verdict == "ACCEPT":
            newest = self._newest_accepted.get(record[0], 0)
            self._newest_accepted[record[0]] = max(newest, self._produced_at.get(record, 0))
