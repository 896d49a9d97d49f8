"""The records of the twin test, as values and as uncompressed batches."""

import dataclasses
import struct
from collections.abc import Iterator, Sequence

import wire

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS
BATCH_HEADER = struct.Struct(">qiibIhiqqqhii")
LOG_APPEND_TIME = 0x08


@dataclasses.dataclass(frozen=True)
class Record:
    key: str | None
    # The value is this many bytes. None makes a tombstone.
    size: int | None
    # The age at the start of the test. It is 0 if the broker has set the timestamp.
    age_ms: int


def _number(value: int) -> bytes:
    return bytes(wire._varint(value << 1 ^ value >> 63))


def _field(data: bytes | None) -> bytes:
    return _number(-1) if data is None else _number(len(data)) + data


def encode(records: Sequence[Record], start_ms: int) -> bytes:
    times = [start_ms - record.age_ms for record in records]
    covered = struct.pack(">hiqqqhii", 0, len(records) - 1, times[0], max(times), -1, -1, -1, len(records))
    for index, record in enumerate(records):
        key = None if record.key is None else record.key.encode()
        value = None if record.size is None else b"v" * record.size
        body = b"\0" + _number(times[index] - times[0]) + _number(index) + _field(key) + _field(value) + b"\0"
        covered += _field(body)
    return struct.pack(">qiibI", 0, len(covered) + 9, -1, 2, wire.crc32c(covered)) + covered


def decode(data: bytes, start_ms: int) -> Iterator[tuple[int, dict[int, Record]]]:
    """Yields the offset after each batch, and the batch's records by their offsets."""
    reader = wire._Zigzag(data, 0)

    def field() -> bytes | None:
        size = reader.number()
        reader.at += max(size, 0)
        return None if size < 0 else data[reader.at - size : reader.at]

    while reader.at < len(data):
        header = BATCH_HEADER.unpack_from(data, reader.at)
        base, _, _, _, _, attributes, last_delta, base_time, *_, count = header
        reader.at += BATCH_HEADER.size
        records = {}
        for _ in range(count):
            end = reader.number() + reader.at
            reader.at += 1
            time, offset, key, value = base_time + reader.number(), base + reader.number(), field(), field()
            records[offset] = Record(
                None if key is None else key.decode(),
                None if value is None else len(value),
                0 if attributes & LOG_APPEND_TIME else start_ms - time,
            )
            reader.at = end
        yield base + last_delta + 1, records
