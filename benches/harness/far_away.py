"""A slow link to a broker, and an S3 in memory that answers late. Both run on loopback, in one thread."""

import asyncio
import bisect
import collections
import contextlib
import functools
import os
import threading
from collections.abc import Awaitable, Callable
from urllib.parse import parse_qsl

CHUNK_BYTES = 1 << 20
KEYS_IN_A_PAGE = 1000

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


@functools.cache
def event_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


def serve(handler: Handler) -> str:
    """Returns the address at which `handler` gets each connection."""

    async def until_closed(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
            await handler(reader, writer)

    start = asyncio.start_server(until_closed, "127.0.0.1", 0, limit=CHUNK_BYTES, backlog=1024)
    server = asyncio.run_coroutine_threadsafe(start, event_loop()).result()
    return f"127.0.0.1:{server.sockets[0].getsockname()[1]}"


class Link:
    """Holds back what brokers send for `seconds`. It limits neither the bandwidth nor the bytes in flight."""

    def __init__(self) -> None:
        self.seconds = 0.0

    def to(self, address: str) -> str:
        """Returns the address behind the link."""

        async def relay(from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
            from_broker, to_broker = await asyncio.open_connection(*address.split(":"), limit=CHUNK_BYTES)
            await asyncio.gather(
                self._pass_on(from_client, to_broker, lambda: 0),
                self._pass_on(from_broker, to_client, lambda: self.seconds),
            )

        return serve(relay)

    @staticmethod
    async def _pass_on(
        reader: asyncio.StreamReader, writer: asyncio.StreamWriter, seconds: Callable[[], float]
    ) -> None:
        # Timers may fire in any order, so each takes the oldest chunk.
        held: collections.deque[bytes] = collections.deque()

        def release() -> None:
            chunk = held.popleft()
            if not writer.is_closing():
                writer.write(chunk)

        with contextlib.closing(writer), contextlib.suppress(OSError):
            while chunk := await reader.read(CHUNK_BYTES):
                held.append(chunk)
                event_loop().call_later(seconds(), release)


class Bucket:
    """The requests of S3 that a backup of objects below 8 MiB makes. Each is answered after `seconds`."""

    URL = "s3://bucket/backup"

    def __init__(self) -> None:
        self.seconds = 0.0
        self.objects: dict[str, bytes] = {}
        # By the method, or LIST.
        self.requests: collections.Counter[str] = collections.Counter()
        self._listed: list[str] = []
        self.environment = {key: value for key, value in os.environ.items() if not key.startswith("AWS_")} | {
            "AWS_ENDPOINT_URL": f"http://{serve(self._converse)}",
            "AWS_REGION": "us-east-1",
            "AWS_ACCESS_KEY_ID": "bench",
            "AWS_SECRET_ACCESS_KEY": "bench",
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    async def _converse(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while True:
            first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
            headers = dict(line.lower().split(": ", 1) for line in lines)
            body = await reader.readexactly(int(headers.get("content-length", 0)))
            await asyncio.sleep(self.seconds)
            method, target, _ = first.split()
            status, content = self._answer(method, target, "if-none-match" in headers, body)
            head = f'HTTP/1.1 {status} -\r\nETag: "0"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n'
            head += f"Content-Length: {len(content)}\r\n\r\n"
            writer.write(head.encode() + (b"" if method == "HEAD" else content))

    def _answer(self, method: str, target: str, must_be_new: bool, body: bytes) -> tuple[int, bytes]:
        path, _, query = target.partition("?")
        key, fields = path.removeprefix("/bucket/"), dict(parse_qsl(query))
        method = "LIST" if "list-type" in fields else method
        self.requests[method] += 1
        if method == "LIST":
            return 200, self._page(fields.get("prefix", ""), fields.get("continuation-token"))
        if method in ("GET", "HEAD"):
            return (200, self.objects[key]) if key in self.objects else (404, b"<Code>NoSuchKey</Code>")
        if method == "DELETE":
            self.objects.pop(key, None)
            return 204, b""
        if method != "PUT":
            return 400, b""
        if must_be_new and key in self.objects:
            return 412, b""
        self.objects[key] = body
        return 200, b""

    def _page(self, prefix: str, after: str | None) -> bytes:
        if after is None:
            self._listed = sorted(self.objects)
        first = bisect.bisect_right(self._listed, after or prefix)
        keys = [it for it in self._listed[first : first + KEYS_IN_A_PAGE] if it.startswith(prefix)]
        rest = "<Size>0</Size><LastModified>2026-01-01T00:00:00Z</LastModified>"
        rows = [f"<Contents><Key>{key}</Key>{rest}</Contents>" for key in keys]
        if len(keys) == KEYS_IN_A_PAGE:
            rows.append(f"<NextContinuationToken>{keys[-1]}</NextContinuationToken>")
        return f"<ListBucketResult>{''.join(rows)}</ListBucketResult>".encode()
