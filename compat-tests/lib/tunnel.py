"""Does TLS and the login for a client that is built without them, as the history checker's librdkafka is."""

import contextlib
import select
import socket
import socketserver
import threading
from collections.abc import Callable
from typing import Any

import servers
import wire

# This exceeds a TLS record, so no decrypted bytes stay behind where select would not see them.
CHUNK_BYTES = 1 << 16


class Tunnel(socketserver.ThreadingTCPServer):
    """Joins each connection to its loopback port with a new one from `connect`."""

    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, connect: Callable[[], wire.Connection]) -> None:
        (port,) = servers.free_ports(1)
        super().__init__(("127.0.0.1", port), socketserver.BaseRequestHandler)
        self.address = f"127.0.0.1:{port}"
        self._connect = connect
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request: Any, client_address: Any) -> None:
        with contextlib.suppress(OSError), self._connect() as node:
            other_end = {request: node.socket, node.socket: request}
            for end in other_end:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                for end in select.select(other_end, [], [])[0]:
                    if not (data := end.recv(CHUNK_BYTES)):
                        return
                    other_end[end].sendall(data)

    def close(self) -> None:
        self.shutdown()
        self.server_close()
