"""The schema registry with 100,000 versions: its start, its look-ups, and what its refusals do to produces.

Python makes all the load here, so the rate of look-ups is taken from the registry's own CPU time.
"""

import asyncio
import concurrent.futures
import contextlib
import json
import multiprocessing
import random
import resource
import statistics
import subprocess
import time
from collections.abc import AsyncIterator, Iterator

import servers
import wire
from cluster import wait_for
from harness.benches import MB, Round, bench
from harness.systems import System, memory_bytes, stat_cpu_seconds, wait_until_it_listens

VERSIONS = 100_000
VERSIONS_OF_A_SUBJECT = 10
CONNECTIONS = 16
CLIENTS = 1000
PRODUCES_IN_FLIGHT = 50
PRODUCE_PAUSE_SECONDS = 0.002
TURNS = 3
TOO_LARGE = 42209
FIELD_TYPES = ["string", "long", "double", "boolean", {"type": "long", "logicalType": "timestamp-millis"}]


def compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def subject_of(schema_id: int) -> str:
    return f"topic-{(schema_id - 1) // VERSIONS_OF_A_SUBJECT}-value"


def schema_of(schema_id: int) -> str:
    """An Avro record, to which each version of its subject adds an optional field."""
    number, earlier = divmod(schema_id - 1, VERSIONS_OF_A_SUBJECT)
    fields = [
        {"name": f"attribute_{index}", "type": ["null", FIELD_TYPES[index % 5]], "default": None}
        for index in range(4 + earlier)
    ]
    return compact({"type": "record", "name": f"Event{number}", "namespace": "shop.events", "fields": fields})


def offer(schema: str) -> bytes:
    return compact({"schema": schema}).encode()


def wide_union(doc: str) -> bytes:
    """All its records have one simple name, so a comparison must try each against each."""
    record = {"type": "record", "name": "A", "doc": doc}
    fields = ([{"name": f"f{index}", "type": "int"}] for index in range(2000))
    return offer(compact([record | {"namespace": each[0]["name"], "fields": each} for each in fields]))


def send_batch(connection: wire.Connection, topic: str, batch: bytes) -> None:
    data = [{"name": topic, "partitionData": [{"index": 0, "records": batch}]}]
    connection.send("Produce", 9, acks=-1, timeoutMs=60_000, topicData=data)


def is_acknowledged(connection: wire.Connection) -> bool:
    return not connection.receive()["responses"][0]["partitionResponses"][0]["errorCode"]


def create_topic(connection: wire.Connection, name: str, policy: str) -> None:
    configs = [{"name": "cleanup.policy", "value": policy}]
    topic = {"name": name, "numPartitions": 1, "replicationFactor": 1, "configs": configs}

    def takes_a_record() -> bool:
        connection.ask("CreateTopics", 7, topics=[topic], timeoutMs=60_000)
        send_batch(connection, name, wire.batch([(b'{"keytype":"NOOP","magic":0}', b"")]))
        return is_acknowledged(connection)

    wait_for(name, takes_a_record)


def fill(connection: wire.Connection, count: int) -> int:
    """Writes a batch for each version, as a registry does, and returns the bytes of the schemas' texts."""
    text_bytes = 0
    for schema_id in range(1, count + 1):
        name = {"subject": subject_of(schema_id), "version": (schema_id - 1) % VERSIONS_OF_A_SUBJECT + 1}
        schema = schema_of(schema_id)
        text_bytes += len(schema)
        key = compact({"keytype": "SCHEMA"} | name | {"magic": 1})
        value = compact(name | {"id": schema_id, "schema": schema, "deleted": False})
        send_batch(connection, "_schemas", wire.batch([(key.encode(), value.encode())]))
        while len(connection.waiting) > (PRODUCES_IN_FLIGHT if schema_id < count else 0):
            if not is_acknowledged(connection):
                raise RuntimeError("the broker has refused a schema's record")
    return text_bytes


class Client:
    """One connection that is kept alive. Python's own clients of HTTP would take most of the machine."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    async def ask(self, path: str, body: bytes = b"", status: int = 200) -> bytes:
        head = f"{'POST' if body else 'GET'} {path} HTTP/1.1\r\nHost: bench\r\nContent-Length: {len(body)}"
        self.writer.write(f"{head}\r\n\r\n".encode() + body)
        lines = (await self.reader.readuntil(b"\r\n\r\n")).lower()
        answer = await self.reader.readexactly(int(lines.split(b"content-length:")[1].split()[0]))
        if int(lines[9:12]) != status:
            raise RuntimeError(f"{path}: expected {status}, but got {lines[9:12]!r} with {answer[:300]!r}")
        return answer


@contextlib.asynccontextmanager
async def connect(port: int) -> AsyncIterator[Client]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with contextlib.closing(writer):
        yield Client(reader, writer)


async def ask_once(port: int, path: str, body: bytes = b"") -> None:
    async with connect(port) as client:
        await client.ask(path, body)


def wait_until_ready(port: int, path: str) -> None:
    """A registry that listens holds its answers back until it has read the topic."""
    deadline = time.monotonic() + 30
    while True:
        try:
            return asyncio.run(ask_once(port, path))
        except ConnectionError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.005)


@contextlib.contextmanager
def lone_registry(system: System, port: int) -> Iterator[int]:
    """Yields its process id."""
    flags = ["--bootstrap-server", system.address, "--listen", f"127.0.0.1:{port}"]
    with (
        open(system.log_path, "ab") as log,
        subprocess.Popen(
            [servers.kavka_binary(), "schema-registry", *flags], stdout=log, stderr=log
        ) as child,
    ):
        try:
            yield child.pid
        finally:
            child.terminate()


async def look_ups(round: Round, port: int, pid: int, count: int) -> None:
    ids, seconds, before = random.Random(1), round.seconds(10), stat_cpu_seconds(pid)
    end = time.monotonic() + seconds

    async def keep_asking() -> int:
        answers = 0
        async with connect(port) as client:
            while time.monotonic() < end:
                await client.ask(f"/schemas/ids/{ids.randint(1, count)}")
                answers += 1
        return answers

    answers = sum(await asyncio.gather(*(keep_asking() for _ in range(CONNECTIONS))))
    round.higher("look-ups by id: for a second of CPU", "1/s", answers / (stat_cpu_seconds(pid) - before))
    round.higher("look-ups by id: sent by Python", "1/s", answers / seconds)


async def crowd(round: Round, port: int, count: int) -> None:
    """Each client registers its schema and fetches it by id. Every tenth one brings a new schema."""

    async def start(schema_id: int) -> None:
        async with connect(port) as client:
            path = f"/subjects/{subject_of(schema_id)}/versions"
            given = json.loads(await client.ask(path, offer(schema_of(schema_id))))["id"]
            if given != schema_id and min(given, schema_id) <= count:
                raise RuntimeError(f"the schema {schema_id} has got the id {given}")
            await client.ask(f"/schemas/ids/{given}")

    # The first change waits for the election.
    await start(count + 1)
    known = random.Random(1)
    ids = [known.randint(1, count) if n % 10 else 2 * count + n + 1 for n in range(CLIENTS)]
    began = time.monotonic()
    await asyncio.gather(*map(start, ids))
    round.lower(f"{CLIENTS:,} clients at once: until all are served", "ms", (time.monotonic() - began) * 1000)


def produce_latencies(address: str, seconds: float) -> list[float]:
    batch, latencies, end = wire.batch(["x" * 100]), [], time.monotonic() + seconds
    with wire.Connection(address) as connection:
        while (began := time.monotonic()) < end:
            send_batch(connection, "beside", batch)
            if not is_acknowledged(connection):
                raise RuntimeError("the broker has refused a produce")
            latencies.append(time.monotonic() - began)
            time.sleep(PRODUCE_PAUSE_SECONDS)
    return latencies


async def refusals(round: Round, system: System, port: int) -> None:
    # The body of each case, and words of its refusal.
    cases = {
        "no requests": (b"", ""),
        "too large": (offer(compact({"type": "string", "doc": "x" * 2 * MB})), "longer"),
        "too deep": (offer('{"type":"array","items":' * 20_000 + '"int"' + "}" * 20_000), "nested"),
        "too costly": (wide_union("second"), "too much work"),
    }
    path = "/subjects/refused/versions"
    await ask_once(port, path, wide_union("first"))
    # The producer has a process of its own, so that it never waits for this one's interpreter.
    # Python's default way to start it would import the harness anew while the first case is measured.
    with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        for name, (body, reason) in list(cases.items()) * TURNS:
            producing, times = pool.submit(produce_latencies, system.address, round.seconds(3)), []
            async with connect(port) as client:
                while body and not producing.done():
                    began = time.monotonic()
                    error = json.loads(await client.ask(path, body, status=422))
                    times.append(time.monotonic() - began)
                    if error["error_code"] != TOO_LARGE or reason not in error["message"]:
                        raise RuntimeError(f"{name}: the refusal is {error}")
            if times:
                round.lower(f"{name}: refusal", "ms", statistics.median(times) * 1000)
            percentiles = statistics.quantiles(producing.result(), n=100, method="inclusive")
            for rank in (50, 99):
                round.lower(f"{name}: produce p{rank}", "us", percentiles[rank - 1] * 1e6)


@bench("registry", rounds=1, seconds=120, systems=("kavka",), starts=True)
def registry(round: Round, system: System) -> None:
    """The schema registry with 100,000 versions: its start, memory, look-ups, many clients and refusals."""
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    count, (port,) = max(1000, int(VERSIONS * round.scale)), servers.free_ports(1)
    last = f"/schemas/ids/{count}"
    assert (node := system.spawn().process)
    wait_until_it_listens(system.port, node, system.log_tail)
    with wire.Connection(system.address, timeout=120) as connection:
        create_topic(connection, "beside", "delete")
        create_topic(connection, "_schemas", "compact")
        with lone_registry(system, port) as pid:
            wait_until_ready(port, "/subjects")
            empty_bytes = memory_bytes(pid)[0]
        text_bytes = fill(connection, count)
    round.lower(f"the texts of {count:,} versions", "MiB", text_bytes / 2**20)

    for turn in range(1, TURNS + 1):
        began = time.monotonic()
        with lone_registry(system, port) as pid:
            wait_until_ready(port, last)
            round.lower("alone: until ready", "ms", (time.monotonic() - began) * 1000)
            resident = memory_bytes(pid)[0]
            round.lower("alone: resident memory", "MiB", resident / 2**20)
            round.lower("alone: resident memory / texts", "ratio", resident / text_bytes)
            round.lower("alone: more than when empty / texts", "ratio", (resident - empty_bytes) / text_bytes)
            if turn == TURNS:
                asyncio.run(look_ups(round, port, pid, count))
                asyncio.run(crowd(round, port, count))
                round.lower("alone: resident memory after the clients", "MiB", memory_bytes(pid)[0] / 2**20)

    if not round.wants("refusals"):
        return
    system.stop()
    began = time.monotonic()
    system.spawn([*system.command(), "--override", f"kavka.schema.registry.listener=127.0.0.1:{port}"])
    wait_until_ready(port, last)
    round.lower("in a node: until ready, with the node's start", "ms", (time.monotonic() - began) * 1000)
    asyncio.run(refusals(round, system, port))
