"""Stands between a tool and the brokers, and spoils what their responses say about partition 1."""

import contextlib
import socket
import socketserver
import struct
import threading
from collections.abc import Callable, Iterator
from typing import Any

from comparison import Comparison

import wire
from cluster import Struct

Fault = Callable[[list[Struct]], list[Struct]]

UNKNOWN_SERVER_ERROR = -1
WITH_ADDRESSES = ("Metadata", "FindCoordinator", "DescribeCluster")
RESPONSES = {it.key: it for name, it in wire.MESSAGES.items() if name.endswith("Response")}


def failed(partitions: list[Struct]) -> list[Struct]:
    return [
        it | {"errorCode": UNKNOWN_SERVER_ERROR} if it["partitionIndex"] == 1 else it for it in partitions
    ]


def left_out(partitions: list[Struct]) -> list[Struct]:
    return [it for it in partitions if it["partitionIndex"] != 1]


def _replaced(value: Any, key: str, change: Callable[[Any], Any]) -> Any:
    if isinstance(value, list):
        return [_replaced(it, key, change) for it in value]
    if isinstance(value, dict):
        return {name: change(it) if name == key else _replaced(it, key, change) for name, it in value.items()}
    return value


def _frame(peer: socket.socket) -> bytes:
    size = peer.recv(4, socket.MSG_WAITALL)
    if len(size) < 4:
        raise ConnectionError("closed by the peer")
    return peer.recv(int.from_bytes(size, "big"), socket.MSG_WAITALL)


def _send(peer: socket.socket, frame: bytes) -> None:
    peer.sendall(struct.pack(">i", len(frame)) + frame)


@contextlib.contextmanager
def answering(it: Comparison, api: str, fault: Fault) -> Iterator[str]:
    """Yields the flag that leads a tool to brokers whose responses to `api` have the fault."""
    ports: dict[int, int] = {}
    brokers: dict[int, tuple[str, int]] = {}

    def rewritten(request: bytes, response: bytes) -> bytes:
        key, version = struct.unpack(">hh", request[:4])
        message = RESPONSES[key]
        name = message.name.removesuffix("Response")
        if name != api and name not in WITH_ADDRESSES:
            return response
        start = 5 if message.is_flexible(version) else 4
        body = wire.decode(message, version, response[start:])
        if name == api:
            body = _replaced(body, "partitions", fault)
        body = _replaced(body, "port", lambda port: ports.get(port, port))
        return response[:start] + bytes(wire.encode(message, version, body))

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            address = brokers[self.request.getsockname()[1]]
            with contextlib.suppress(ConnectionError), socket.create_connection(address) as broker:
                while True:
                    request = _frame(self.request)
                    _send(broker, request)
                    _send(self.request, rewritten(request, _frame(broker)))

    with contextlib.ExitStack() as stack:
        for address in it.cluster.bootstrap.split(","):
            host, port = address.rsplit(":", 1)
            server = stack.enter_context(socketserver.ThreadingTCPServer((host, 0), Relay))
            server.daemon_threads = True
            ports[int(port)] = server.server_address[1]
            brokers[server.server_address[1]] = (host, int(port))
            threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
            stack.callback(server.shutdown)
        yield "--bootstrap-server " + ",".join(f"{host}:{port}" for port, (host, _) in brokers.items())
