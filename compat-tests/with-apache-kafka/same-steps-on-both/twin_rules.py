"""Kafka's rules for which records of a partition may go, and which must. They judge Apache Kafka too."""

import dataclasses
from collections.abc import Mapping

from twin_records import Record, encode
from twin_steps import FOREVER

KEEPS_OLD_SEGMENT = "keeps a segment beyond retention.ms"


@dataclasses.dataclass
class View:
    """What a client sees of a partition."""

    start: int
    end: int
    records: dict[int, Record]
    offsets_for_times: list[int]
    # The size of each of the leader's segments, by its base offset. Retention and compaction go by segments.
    segments: dict[int, int] = dataclasses.field(compare=False)


class Policy:
    def __init__(self, configs: Mapping[str, str]) -> None:
        def retention(key: str) -> int:
            return int(configs[key]) if self.deletes and int(configs[key]) >= 0 else FOREVER

        self.deletes = "delete" in configs["cleanup.policy"]
        self.compacts = "compact" in configs["cleanup.policy"]
        self.retention_ms, self.retention_bytes = retention("retention.ms"), retention("retention.bytes")
        self.min_lag_ms = int(configs["min.compaction.lag.ms"])
        self.max_lag_ms = int(configs["max.compaction.lag.ms"])
        self.roll_ms = min(int(configs["segment.ms"]), self.max_lag_ms if self.compacts else FOREVER)
        self.cleans_at_once = float(configs["min.cleanable.dirty.ratio"]) == 0
        self.drops_tombstones = int(configs["delete.retention.ms"]) == 0

    def may_compact(self, record: Record) -> bool:
        return self.compacts and (self.min_lag_ms == 0 or record.age_ms > self.min_lag_ms)


class History:
    """What was acknowledged in one partition, and what its settings have allowed to happen to that."""

    def __init__(self) -> None:
        self.written: list[Record] = []
        self.deleted_below = 0
        # This is true while no race has decided which records remain, so that the twins must agree on them.
        self.is_determined = True
        self._allowed_to_go: set[int] = set()
        self._was_compacted = False
        self._has_dropped_tombstones = False
        # The age of the youngest record of each batch, by the batch's base offset.
        self._batch_ages_ms: dict[int, int] = {}
        # The batches at these offsets were too old to begin the segment that the last batch went into.
        self._rolled_past: set[int] = set()

    def append(self, records: list[Record], policy: Policy) -> None:
        age_ms = min(record.age_ms for record in records)
        self._rolled_past = {at for at, age in self._batch_ages_ms.items() if age - age_ms > policy.roll_ms}
        self._batch_ages_ms[len(self.written)] = age_ms
        self.written += records

    def note_copy(self) -> None:
        """The segments of a copy depend on how its records were divided into fetches."""
        self.is_determined, self._rolled_past = False, set()

    def allow(self, policy: Policy) -> None:
        """Notes what `policy` lets go. A record stays allowed to go when the policy changes again."""
        self._was_compacted |= policy.compacts
        # The cleaner stamps a tombstone with its end, which a later change of the config does not move.
        self._has_dropped_tombstones |= policy.compacts and policy.drops_tombstones
        # It depends on timing how the cleaner merges segments, and when it returns to a log that is clean.
        if self._was_compacted and (policy.deletes or policy.drops_tombstones or not policy.cleans_at_once):
            self.is_determined = False
        # Unlike Apache Kafka, kavka rolls a quiet log for the maximum lag, about a minute later.
        if policy.compacts and policy.max_lag_ms < FOREVER:
            self.is_determined = False
        # This is an upper bound, because it counts each record as a batch of its own.
        bytes_after = sum(len(encode([record], 0)) + 10 for record in self.written)
        is_first = True
        for offset, record in enumerate(self.written):
            bytes_after -= len(encode([record], 0)) + 10
            has_expired = record.age_ms > policy.retention_ms or bytes_after >= policy.retention_bytes
            successors = (later for later in self.written[offset + 1 :] if later.key == record.key)
            is_obsolete = record.key is None or any(map(policy.may_compact, successors))
            # A longer minimum lag does not protect records that the cleaner has already passed.
            if (
                offset < self.deleted_below
                or (is_first and has_expired)
                or (policy.compacts and is_obsolete)
                or (policy.compacts and record.size is None and self._has_dropped_tombstones)
            ):
                self._allowed_to_go.add(offset)
            is_first &= offset in self._allowed_to_go

    def harm(self, view: View) -> str | None:
        """What is wrong, and cannot pass with time."""
        # The active segment of a copy may have lost its first batch to compaction.
        active = range(max(view.segments), view.end)
        if active.start in self._rolled_past and all(offset in view.records for offset in active):
            return "has not rolled after segment.ms or max.compaction.lag.ms"
        for offset, record in enumerate(self.written[: view.end]):
            if offset not in view.records and offset not in self._allowed_to_go:
                return f"has lost offset {offset}, {record}, which no setting allowed to go"
            if view.records.get(offset, record) != record:
                return f"has {view.records[offset]} at offset {offset}, where {record} was written"
        return None

    def work_left(self, view: View, policy: Policy) -> str | None:
        """What the broker still has to do before it has settled."""
        if view.end != len(self.written) or view.start < self.deleted_below:
            return f"does not start at {self.deleted_below} or later, or end at {len(self.written)}"
        bases = sorted(view.segments)
        segments = [range(base, end) for base, end in zip(bases, [*bases[1:], view.end], strict=True)]
        # A segment that the cleaner has emptied expires by the time of its file.
        if any(offset in view.records for offset in segments[0]):
            if all(self.written[offset].age_ms > policy.retention_ms for offset in segments[0]):
                return KEEPS_OLD_SEGMENT
            if sum(view.segments.values()) - view.segments[bases[0]] >= policy.retention_bytes:
                return "keeps a segment beyond retention.bytes"
        elif len(segments) > 1 and segments[0].stop <= view.start:
            return "keeps a segment below the log start offset"
        keys: set[str | None] = {None}
        for segment in segments[:-1]:
            written = [self.written[offset] for offset in segment]
            is_due = policy.cleans_at_once or all(record.age_ms > policy.max_lag_ms for record in written)
            if not is_due or not all(map(policy.may_compact, written)):
                break
            for offset in filter(view.records.__contains__, segment):
                if view.records[offset].key in keys:
                    return f"has not compacted up to offset {offset}"
                keys.add(view.records[offset].key)
        return None
