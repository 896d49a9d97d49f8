"""Gives each node a network namespace of its own, so that a test can cut it off from the others."""

import contextlib
import subprocess
from collections.abc import Iterator, Sequence

from cluster import Node

SUBNET = "10.77.0"
CLIENT_HOST = f"{SUBNET}.254"


def _ip(*commands: str, inside: Sequence[str] = ()) -> None:
    subprocess.run([*inside, "ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


@contextlib.contextmanager
def _dropping(sender: Node, host: str) -> Iterator[None]:
    # Packets to a hardware address that nobody has vanish silently. A blackhole route would tell the sender.
    _ip(f"neighbour replace {host} lladdr 02:00:00:00:00:00 dev eth0", inside=sender.wrapper)
    yield
    _ip(f"neighbour delete {host} dev eth0", inside=sender.wrapper)


class Network:
    """A bridge between the nodes and this process, which must be in a new network namespace."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        if _has_routes():
            raise RuntimeError("this test must run in a network namespace of its own; use its `run` script")
        self._nodes = nodes
        self._holders: list[subprocess.Popen[bytes]] = []
        _ip("link set lo up", "link add hub up type bridge", f"address add {CLIENT_HOST}/24 dev hub")
        for node in nodes:
            self._attach(node)

    def _attach(self, node: Node) -> None:
        # This process keeps the namespace alive while the node is down, and ends with our end of its pipe.
        command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
        holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._holders.append(holder)
        assert holder.stdout and holder.stdout.readline()
        node.host = f"{SUBNET}.{node.id}"
        node.wrapper = ["nsenter", f"--net=/proc/{holder.pid}/ns/net"]
        _ip(f"link add to{holder.pid} master hub up type veth peer name eth0 netns {holder.pid}")
        _ip("link set lo up", "link set eth0 up", f"address add {node.host}/24 dev eth0", inside=node.wrapper)

    @contextlib.contextmanager
    def cut_from_nodes(self, node: Node) -> Iterator[None]:
        with contextlib.ExitStack() as cuts:
            for other in self._nodes:
                if other is not node:
                    cuts.enter_context(_dropping(node, other.host))
                    cuts.enter_context(_dropping(other, node.host))
            yield

    def cut_from_clients(self, node: Node) -> contextlib.AbstractContextManager[None]:
        return _dropping(node, CLIENT_HOST)

    def close(self) -> None:
        for holder in self._holders:
            holder.communicate()
        _ip("link delete hub")


def _has_routes() -> bool:
    return bool(subprocess.check_output(["ip", "route"]))
