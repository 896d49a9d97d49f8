"""Builds and drives the client programs of `production`, and makes the records that they send.

A program lives as long as the run, so that the Java client stays warm. Its argument is a file with a key and
a value in each line. It answers each command with one line, and ends at an error or at the end of its input.
Tabs separate the words of a command:

    open ADDRESS TOPIC CODEC AUTHORITY USER PASSWORD LINGER_MS
        Starts an idempotent producer, and one consumer in each of the groups TOPIC-0 and TOPIC-1.
        Only franz-go reads LINGER_MS, and takes an empty AUTHORITY for plain text.
    run RECORDS RATE
        Sends each millisecond what is due, with that time in the value, until both groups have read it all.
        Answers the elapsed time, the median and the p99 of the latency, in microseconds. At a RATE of 0,
        Java and librdkafka send as fast as they can, but at most 20,000 records ahead of the slower group.
    values FILE
        Only in Java: from now on sends the values of this file, which has one in hexadecimal in each line.
        The time replaces the first twelve zero digits, which must have the same place in all values.
    close
        Commits, and leaves the groups.
"""

import functools
import json
import random
import select
import subprocess
import sys
import uuid
from pathlib import Path

import jvm
import servers
from harness.systems import ROOT, build_franz_go

JAVA, LIBRDKAFKA, FRANZ_GO = "Java", "librdkafka", "franz-go"
LIBRDKAFKA_VERSION = "2.14.1"
# This collector takes the least CPU from the brokers, and its pauses are short with so little live data.
JAVA_FLAGS = ("-Xms512m", "-Xmx512m", "-XX:+UseSerialGC", "-XX:+AlwaysPreTouch")
# No batch holds a record twice, which would compress too well.
POOL_RECORDS = 16_384
TIMEOUT_SECONDS = 120


def order(chance: random.Random) -> str:
    """A customer's id, a tab, and an order of about 1 KiB. The programs overwrite the digits of `time`."""

    def one_of(words: str) -> str:
        return chance.choice(words.split())

    def item() -> dict[str, object]:
        return {
            "sku": f"SKU-{chance.randrange(10**5):05}",
            "name": f"{one_of('black white green grey')} {one_of('shirt jacket lamp kettle chair cable')}",
            "quantity": chance.randint(1, 3),
            "unit_price": {"amount": chance.randrange(99, 20_000, 100), "currency": "EUR"},
            "stock_id": chance.randbytes(8).hex(),
        }

    customer = f"customer-{chance.randrange(10**7):07}"
    value = {
        "time": "0" * 12,
        "event_id": str(uuid.UUID(int=chance.getrandbits(128))),
        "type": f"order.{one_of('created paid packed shipped delivered')}",
        "trace_id": chance.randbytes(16).hex(),
        "customer": {"id": customer, "email": f"{customer}@example.com", "tier": one_of("basic plus gold")},
        "shipping_address": {
            "street": f"{chance.randint(1, 200)} {one_of('Station Market Church Park Mill')} Street",
            "postal_code": f"{chance.randrange(10**5):05}",
            "city": one_of("Prague Vienna Lisbon Dublin Hamburg Lyon Turin Ghent"),
        },
        "payment": {"method": one_of("card transfer voucher"), "reference": chance.randbytes(8).hex()},
        "items": [item() for _ in range(chance.randint(4, 6))],
    }
    return f"{customer}\t{json.dumps(value, separators=(',', ':'))}"


@functools.cache
def pool() -> Path:
    path, chance = servers.CACHE.resolve() / "production-records", random.Random(0)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("\n".join(order(chance) for _ in range(POOL_RECORDS)))
    return path


def build_librdkafka() -> Path:
    folder = servers.CACHE.resolve() / f"librdkafka-{LIBRDKAFKA_VERSION}"
    binary = folder / "production-bench"
    if not binary.exists():
        package = ["--override-channels", "-c", "conda-forge", f"librdkafka=={LIBRDKAFKA_VERSION}"]
        install = ["micromamba", "create", "-q", "-y", "-p", str(folder), *package]
        subprocess.run(install, check=True, stdout=sys.stderr)
    source = ROOT / "benches" / "librdkafka" / "production.c"
    flags = ["-std=c23", "-O2", "-Wall", "-Wextra", "-Werror", "-pthread", "-isystem", f"{folder}/include"]
    library = [f"-L{folder}/lib", f"-Wl,-rpath,{folder}/lib", "-lrdkafka"]
    subprocess.run(["cc", *flags, "-o", binary, source, *library], check=True)
    return binary


class Client:
    def __init__(self, name: str) -> None:
        self.name = name
        self._process: subprocess.Popen[str] | None = None

    def build(self) -> None:
        records = str(pool())
        if self.name == JAVA:
            program = jvm.command(ROOT / "benches" / "java" / "Production.java", flags=JAVA_FLAGS)
        else:
            program = [str(build_librdkafka() if self.name == LIBRDKAFKA else build_franz_go("production"))]
        self._command = [*program, records]

    def running(self) -> subprocess.Popen[str]:
        if not self._process:
            pipe = subprocess.PIPE
            self._process = subprocess.Popen(self._command, stdin=pipe, stdout=pipe, text=True)
        return self._process

    def ask(self, *words: object) -> list[int]:
        process = self.running()
        assert process.stdin and process.stdout
        print(*words, sep="\t", file=process.stdin, flush=True)
        if not select.select([process.stdout], [], [], TIMEOUT_SECONDS)[0]:
            raise RuntimeError(f"{self.name} hangs in `{words[0]}`, or a group misses records")
        if not (answer := process.stdout.readline()):
            raise RuntimeError(f"{self.name} has failed in `{words[0]}`")
        return list(map(int, answer.split()))

    def kill(self) -> None:
        if self._process:
            self._process.kill()
            self._process.communicate()
            self._process = None


CLIENTS = {name: Client(name) for name in (JAVA, LIBRDKAFKA, FRANZ_GO)}
