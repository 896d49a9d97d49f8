"""The kinds of files in a log directory, and the ways in which a disk can lie about each."""

import os
import re
import struct
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path

BLOCK = 512
BATCH_HEADER = 61
REMOVED = "removed"
READ_ERROR = "read error"
# kavka names some files of its own after the highest offset, so that Apache Kafka deletes them.
NUMBERED = re.compile(r"(?!09223372036854775807)\d{20}(-\d{10})?")

# A lie gets a file's bytes and those of a foreign file. It returns None if it does not apply.
Lie = Callable[[bytes, bytes], bytes | None]


def files_by_kind(folder: Path) -> dict[str, Path]:
    """One file of each kind. Of those named after an offset, these are the newest and a middle one."""
    found: dict[str, Path] = {}
    numbered = defaultdict(list)
    for path in sorted(folder.iterdir()):
        if path.is_dir():
            continue
        if number := NUMBERED.match(path.name):
            numbered[path.name[number.end() :]].append(path)
        else:
            found[path.name] = path
    for suffix, (*older, newest) in numbered.items():
        found[f"newest {suffix}"] = newest
        if older:
            found[f"older {suffix}"] = older[len(older) // 2]
    return found


def batch_positions(data: bytes) -> list[int]:
    """Where the batches begin. The list is empty unless the file consists of batches."""
    positions, position = [], 0
    while position + BATCH_HEADER <= len(data) and data[position + 16] == 2:
        positions.append(position)
        position += 12 + struct.unpack_from(">I", data, position + 8)[0]
    return positions if position == len(data) else []


def is_text(data: bytes) -> bool:
    return re.fullmatch(rb"[ -~\n]+", data) is not None


def middle(data: bytes) -> int:
    """An index may end with zeros that nobody reads."""
    return len(data.rstrip(b"\0")) // 2


def flipped(data: bytes, position: int, bit: int) -> bytes:
    return data[:position] + bytes([data[position] ^ bit]) + data[position + 1 :]


def flip_in_middle(data: bytes, _: bytes) -> bytes:
    if positions := batch_positions(data):
        ends = [*positions[1:], len(data)]
        # The records of the largest batch are surely no transaction marker, which few would read.
        start, end = max(zip(positions, ends, strict=True), key=lambda batch: batch[1] - batch[0])
        # The very middle would lie between two records, where a client notices the change by itself.
        return flipped(data, start + BATCH_HEADER + (end - start - BATCH_HEADER) * 3 // 8, 1)
    return flipped(data, middle(data), 1)


def flip_early(data: bytes, _: bytes) -> bytes | None:
    """This is in the first record, or in the first producer id of a transaction index."""
    position = BATCH_HEADER + 9 if batch_positions(data) else 9
    return None if len(data) <= position or is_text(data) else flipped(data, position, 1)


def raise_number(which: int) -> Lie:
    """Sets one bit in the first digit of a number in the last line, so that it is a higher digit."""

    def lie(data: bytes, _: bytes) -> bytes | None:
        last_line = data.rstrip().rfind(b"\n") + 1
        numbers = list(re.compile(rb"\b\d+\b").finditer(data, last_line)) if is_text(data) else []
        if not numbers:
            return None
        position = numbers[which].start()
        digit = data[position] & 15
        return flipped(data, position, next((bit for bit in (8, 4, 2, 1) if digit < digit | bit <= 9), 1))

    return lie


def flip_in_header(field: int, *, is_last: bool) -> Lie:
    """Sets the lowest clear bit of a byte in the header of the middle or the last batch."""

    def lie(data: bytes, _: bytes) -> bytes | None:
        positions = batch_positions(data)
        if not positions:
            return None
        position = positions[-1 if is_last else (len(positions) - 1) // 2] + field
        return flipped(data, position, ~data[position] & (data[position] + 1) & 0xFF or 1)

    return lie


def overwritten(data: bytes, other: bytes) -> bytes:
    start = middle(data) // BLOCK * BLOCK
    end = min(start + BLOCK, len(data))
    return data[:start] + other[: end - start] + data[end:]


def cut(data: bytes, _: bytes) -> bytes:
    """A segment is cut between two batches, which is the hardest to notice."""
    positions = batch_positions(data)
    return data[: positions[len(positions) // 2] if positions else len(data) // 2]


LIES: dict[str, Lie] = {
    "bit": flip_in_middle,
    "early bit": flip_early,
    "first number": raise_number(0),
    "last number": raise_number(-1),
    "base offset": flip_in_header(5, is_last=False),
    "length": flip_in_header(11, is_last=False),
    "epoch": flip_in_header(15, is_last=False),
    "magic": flip_in_header(16, is_last=False),
    "last base offset": flip_in_header(5, is_last=True),
    "last length": flip_in_header(11, is_last=True),
    "last epoch": flip_in_header(15, is_last=True),
    "zeroed block": lambda data, _: overwritten(data, bytes(BLOCK)),
    "foreign block": overwritten,
    "cut": cut,
}
FAULTS = [*LIES, REMOVED, READ_ERROR]


def applies(fault: str, path: Path) -> bool:
    data = path.read_bytes()
    if fault == REMOVED or not data:
        return fault == REMOVED
    return fault == READ_ERROR or LIES[fault](data, b"?" * BLOCK) not in (None, data)


def evict(path: Path) -> None:
    """Makes the next reader get the file from the disk."""
    with path.open("rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def tell(fault: str, path: Path, foreign: bytes) -> None:
    """Changes the file in place. As with a real disk, its time of modification stays."""
    if fault == REMOVED:
        path.unlink()
        return
    before, data = path.stat(), path.read_bytes()
    changed = LIES[fault](data, foreign)
    assert changed is not None, f"{fault} does not apply to {path}"
    with path.open("r+b") as file:
        # A running node may have appended meanwhile, so only a cut sets the length.
        file.write(changed)
        if len(changed) < len(data):
            file.truncate()
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    evict(path)
