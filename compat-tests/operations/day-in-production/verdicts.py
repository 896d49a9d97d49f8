"""What a topic must hold, and what is wrong with the records that it does hold. Nothing here does I/O."""

import collections
import dataclasses
from collections.abc import Collection, Sequence
from typing import NamedTuple


class Record(NamedTuple):
    partition: int
    offset: int
    # It is WRITER-NUMBER. A record of Connect has no key, so its value stands in.
    key: str
    value: bytes


@dataclasses.dataclass(frozen=True)
class Promise:
    """What the writers of a topic have been told."""

    acknowledged: frozenset[str]
    aborted: frozenset[str] = frozenset()
    # The writers whose records may not be doubled.
    once: Collection[str] = ()
    # Those whose records must also be in order within each partition.
    in_order: Collection[str] = ()
    # An application fills the topic from elsewhere, so its records come late.
    is_derived: bool = False


def value_of(key: str) -> bytes:
    """It fits the JSON Schema with the id 1."""
    return b'\0\0\0\0\1{"id":"%s"}' % key.encode()


def writer_of(key: str) -> str:
    return key.partition("-")[0]


def describe(keys: Collection[str], fault: str) -> list[str]:
    return [f"{len(keys)} {fault}, such as {', '.join(sorted(keys)[:3])}"] if keys else []


def faults_of(promise: Promise, records: Sequence[Record]) -> list[str]:
    """The records are those of `read_committed`, in the order of each partition."""
    counts = collections.Counter(record.key for record in records)
    doubled = [key for key, count in counts.items() if count > 1 and writer_of(key) in promise.once]
    changed = [it.key for it in records if it.value not in (value_of(it.key), it.key.encode())]
    last: dict[tuple[str, int], int] = {}
    late = []
    for record in records:
        writer, _, number = record.key.partition("-")
        if writer in promise.in_order and counts[record.key] == 1:
            if int(number) < last.get((writer, record.partition), 0):
                late.append(record.key)
            last[writer, record.partition] = int(number)
    return [
        *describe(promise.acknowledged - counts.keys(), "lost"),
        *describe(doubled, "doubled"),
        *describe(promise.aborted & counts.keys(), "aborted but visible"),
        *describe(changed, "changed"),
        *describe(late, "out of order"),
    ]
