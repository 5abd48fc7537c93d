"""Finds out what the sockets of this system really do. Each probe runs once in a process.

gVisor, qemu-user and WSL 1 call themselves Linux, and lack parts of it. gVisor even accepts options that it ignores,
and reports zeros for counters that it does not keep. So neither the system's name nor the success of a call proves
anything: a probe checks the effect. A probe that fails returns False, and its callers then take their plainer way.

`sockets.py` has the two probes that it needs itself: `has_option` and `knows_peers`.
"""

from __future__ import annotations

import socket
import struct
from functools import cache

from zactor.system import libc
from zactor.system.sockets import counters_of, has_option
from zactor.system.support import IS_LINUX

PATIENCE_S = 2.0
"""The timeout of each step on loopback, in case a firewall drops its packets."""

_HOST_BYTES = 1025  # NI_MAXHOST of netdb.h


@cache
def has_tcp_counters() -> bool:
    """Return whether TCP counts the delivered and received bytes. If not, `tcp_counters` says nothing about a peer."""
    try:
        with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket() as client:
            listener.settimeout(PATIENCE_S)
            client.settimeout(PATIENCE_S)
            client.connect(listener.getsockname())
            server, _ = listener.accept()
            with server:
                server.settimeout(PATIENCE_S)
                server.send(b"?")
                client.recv(1)
                client.send(b"!")  # this packet also acknowledges the first byte
                server.recv(1)
                return all(counters_of(server))
    except OSError:
        return False


def has_udp_option(name: int, value: int) -> bool:
    """Return whether UDP sockets keep an option that only Linux has, such as SO_TIMESTAMPING."""
    return IS_LINUX and has_option(socket.SOCK_DGRAM, socket.SOL_SOCKET, name, value)


@cache
def names_unix_peers() -> bool:
    """Return whether `getnameinfo` accepts a Unix socket, as only that of glibc does.

    If not, libzmq does not say by which connection a message has come to an `ipc://` address (ZMQ_SRCFD).
    """
    if not IS_LINUX:
        return False
    address = struct.pack("H108x", socket.AF_UNIX)
    host = bytearray(_HOST_BYTES)
    try:
        return libc.call("getnameinfo", address, len(address), host, len(host), 0, 0, socket.NI_NUMERICHOST) == 0
    except OSError:
        return False
