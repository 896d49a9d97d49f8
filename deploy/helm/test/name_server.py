"""Serves the names of Services and pods as a cluster's DNS does, and names outside that lead to the node."""

import socket
import struct
import threading
import time

from control_plane import ControlPlane
from sandbox import NODE_ADDRESS

OUTSIDE = "outside.test"
# As with a real cache, a pod's old address is served for a while.
STALE_SECONDS = 2
TYPE_A = 1
NO_SUCH_NAME = 3


class NameServer:
    def __init__(self, kubernetes: ControlPlane) -> None:
        self._kubernetes = kubernetes
        self._addresses: dict[str, list[str]] = {}
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind((NODE_ADDRESS, 53))

    def start(self) -> None:
        for task in (self._follow, self._serve):
            threading.Thread(target=task, daemon=True).start()

    def _follow(self) -> None:
        while True:
            self._addresses = self._read_addresses()
            time.sleep(STALE_SECONDS)

    def _read_addresses(self) -> dict[str, list[str]]:
        addresses: dict[str, list[str]] = {}
        for service in self._kubernetes.get("/api/v1/services")["items"]:
            if service["spec"]["clusterIP"] != "None":
                name = "{name}.{namespace}.svc.cluster.local".format(**service["metadata"])
                addresses[name] = [service["spec"]["clusterIP"]]
        headless = "labelSelector=service.kubernetes.io/headless"
        for part in self._kubernetes.get(f"/apis/discovery.k8s.io/v1/endpointslices?{headless}")["items"]:
            service = part["metadata"]["labels"]["kubernetes.io/service-name"]
            name = f"{service}.{part['metadata']['namespace']}.svc.cluster.local"
            for endpoint in part["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    addresses.setdefault(name, []).extend(endpoint["addresses"])
                    addresses[f"{endpoint.get('hostname')}.{name}"] = endpoint["addresses"]
        return addresses

    def _serve(self) -> None:
        while True:
            query, client = self._socket.recvfrom(512)
            self._socket.sendto(self._answer(query), client)

    def _answer(self, query: bytes) -> bytes:
        labels, at = [], 12
        while length := query[at]:
            labels.append(query[at + 1 : at + 1 + length].decode().lower())
            at += 1 + length
        name, (kind,) = ".".join(labels), struct.unpack_from(">H", query, at + 1)
        known = [NODE_ADDRESS] if name.endswith(f".{OUTSIDE}") else self._addresses.get(name, [])
        addresses = known if kind == TYPE_A else []
        header = struct.pack(">5H", 0x8580 | (0 if known else NO_SUCH_NAME), 1, len(addresses), 0, 0)
        # Each record points at the name in the question.
        record = struct.pack(">3HIH", 0xC00C, TYPE_A, 1, STALE_SECONDS, 4)
        records = b"".join(record + socket.inet_aton(address) for address in addresses)
        return query[:2] + header + query[12 : at + 5] + records
