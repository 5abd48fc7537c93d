"""Finds the user who owns the other end of a connection on this computer. Linux tells that by sock_diag(7)."""

from __future__ import annotations

import os
import socket
import struct
import sys
from contextlib import suppress
from functools import cache

from zactor.system.probes import PATIENCE_S
from zactor.system.sockets import knows_peers

_AF_NETLINK = 16
_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_NLM_F_REQUEST = 1
_TCP_LISTEN = 10
_ALL_STATES = 0xFFFFFFFF
_NO_COOKIE = b"\xff" * 8

_HEAD = struct.Struct("=IHHII")  # nlmsghdr: length, type, flags, sequence, port
_QUERY = struct.Struct("=BBxxI")  # the start of inet_diag_req_v2: family, protocol, states
_ENDS = struct.Struct("!HH16s16s4x8s")  # inet_diag_sockid: two ports, two addresses, any interface, cookie
_FOUND = struct.Struct("=xB2x48x12xII")  # of inet_diag_msg: state, user, inode
_CREDENTIALS = struct.Struct("=iII")  # ucred: process, user, group


def owner_of_peer(connection: socket.socket) -> int | None:
    """Return the user of a connection's other end. None if that end is closed or elsewhere, or the system is silent."""
    with suppress(OSError):
        if sys.platform == "linux":
            if connection.family != socket.AF_UNIX:
                return _owner(connection.family, connection.getpeername(), connection.getsockname())
            about = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
            _, user, _ = _CREDENTIALS.unpack(about)
            return user if knows_peers() else None
    return None


def _owner(family: int, source: tuple[str, int], target: tuple[str, int]) -> int | None:
    hosts = (socket.inet_pton(family, each[0]) for each in (source, target))
    query = _QUERY.pack(family, socket.IPPROTO_TCP, _ALL_STATES) + _ENDS.pack(source[1], target[1], *hosts, _NO_COOKIE)
    with socket.socket(_AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as netlink:
        netlink.send(_HEAD.pack(_HEAD.size + len(query), _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST, 0, 0) + query)
        answer = netlink.recv(4096, socket.MSG_DONTWAIT)  # the kernel answers within `send`
    _, kind, *_ = _HEAD.unpack_from(answer)
    if kind != _SOCK_DIAG_BY_FAMILY:  # an error: there is no such socket
        return None
    state, user, inode = _FOUND.unpack_from(answer, _HEAD.size)
    # Without the connection, Linux offers a listener at that port. A closed socket has no file, and may show user 0.
    return None if state == _TCP_LISTEN or not (user or inode) else user


@cache
def names_owners() -> bool:
    """Return whether `owner_of_peer` works on this system. It does not on macOS, or under gVisor."""
    try:
        with (
            socket.create_server(("127.0.0.1", 0)) as listener,
            socket.create_connection(listener.getsockname(), PATIENCE_S),
            listener.accept()[0] as connection,
        ):
            return owner_of_peer(connection) == os.geteuid()
    except OSError:
        return False
