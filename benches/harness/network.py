"""Gives a run a network namespace with nothing but a loopback device.

A machine's firewall may track every loopback packet, and its congestion control may pace them (BBR does).
Both cost more than a broker's own work for a fetch, and both differ from machine to machine.
"""

import ctypes
import fcntl
import os
import socket
import struct
from pathlib import Path

CLONE_NEWUSER, CLONE_NEWNET = 0x10000000, 0x40000000
SIOCSIFFLAGS, IFF_UP, IFF_LOOPBACK, IFF_RUNNING = 0x8914, 0x1, 0x8, 0x40
CONGESTION_CONTROL = Path("/proc/sys/net/ipv4/tcp_congestion_control")
# Linux's default, and the fallback that every namespace may choose.
UNPACED = ("cubic", "reno")


def congestion_control() -> str:
    try:
        return CONGESTION_CONTROL.read_text().strip()
    except OSError:
        return "unknown"


def enter_own() -> str:
    """Moves this process into the namespace, and returns the network's description for the caption."""
    libc = ctypes.CDLL(None, use_errno=True)
    user, group = os.getuid(), os.getgid()
    if libc.unshare(CLONE_NEWNET) != 0:
        if libc.unshare(CLONE_NEWUSER | CLONE_NEWNET) != 0:
            return on_the_hosts()
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
        Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as device:
        fcntl.ioctl(device, SIOCSIFFLAGS, struct.pack("16sh22x", b"lo", IFF_UP | IFF_LOOPBACK | IFF_RUNNING))
    for name in UNPACED:
        try:
            CONGESTION_CONTROL.write_text(name)
            break
        except OSError:
            continue
    return f"loopback of a network namespace, {congestion_control()}"


def on_the_hosts() -> str:
    return f"the host's loopback, {congestion_control()}"
