"""The sockets of the system below a ZeroMQ port: listening sockets that libzmq takes over, and its connections."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import stat
from pathlib import Path

from zactor.live.net import addresses
from zactor.live.net.openfiles import PLENTY, AcceptLimiter, is_full, listen, raise_limit
from zactor.system.sockets import abstract_address


class SocketFile:
    """A Unix socket that listens at a path. libzmq accepts connections by its `descriptor`.

    libzmq itself would take the path from another process, and delete any file of that name. This class replaces only
    the socket of a killed process. Raises OSError: EADDRINUSE if another socket listens at the path.
    """

    def __init__(self, path: str) -> None:
        self._path = Path(path)
        self._file: os.stat_result | None = None
        self._limiter: AcceptLimiter | None = None
        if path[0] == "@":  # libzmq's form of an abstract name, which is no file
            self.descriptor = listen(abstract_address(path[1:])).detach()
            return
        if _is_left_behind(path):
            self._path.unlink()
        listening = listen(path)
        self._file = os.lstat(path)
        if raise_limit() < PLENTY:
            self._limiter = AcceptLimiter(is_full)
            self.descriptor = self._limiter.guard(self._path, listening)
            self._limiter.start()
        else:
            self.descriptor = listening.detach()

    def leave(self) -> None:
        """Remove the socket's file, unless another file has replaced it. Stop the `AcceptLimiter`, if there is one."""
        if self._limiter is not None:
            self._limiter.close()
        if self._file is not None and self._path.exists() and os.path.samestat(self._path.lstat(), self._file):
            self._path.unlink()


def _is_left_behind(path: str) -> bool:
    """Return whether there is a socket at which no process listens any more. Raises OSError for other files."""
    try:
        mode = os.lstat(path).st_mode
    except FileNotFoundError:
        return False
    if not stat.S_ISSOCK(mode):
        raise FileExistsError(errno.EEXIST, "a file of that name exists, and is not a socket")
    with socket.socket(socket.AF_UNIX) as tried:
        tried.setblocking(False)
        return tried.connect_ex(path) == errno.ECONNREFUSED


def tcp_listener(address: str) -> socket.socket:
    """Return a socket that listens at `tcp://HOST:PORT`, in which `*` is all addresses, or any port. Raises OSError."""
    host, port_text = addresses.split(address)
    port = int(port_text.replace("*", "0"))
    if addresses.is_ipv6(address):
        listener = socket.create_server((host, port), family=socket.AF_INET6, dualstack_ipv6=host == "::")
    else:
        listener = socket.create_server((host.replace("*", ""), port))
    listener.setblocking(False)
    return listener


def shut_down(descriptor: int) -> None:
    """End a connection that libzmq owns. libzmq then notices the end, and closes the descriptor."""
    with contextlib.suppress(OSError), socket.socket(fileno=os.dup(descriptor)) as connection:
        connection.shutdown(socket.SHUT_RDWR)


def host_of(descriptor: int) -> str:
    """Return the host at the other end of a connection; "" if it has ended, or is no TCP connection."""
    with contextlib.suppress(OSError), socket.socket(fileno=os.dup(descriptor)) as connection:
        peer = connection.getpeername()
        return peer[0] if isinstance(peer, tuple) else ""
    return ""
