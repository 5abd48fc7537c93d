"""Listening sockets that outlive the process that serves them, so that clients wait while it restarts.

Whoever starts processes has `Listeners`. A process borrows a socket from it over a Unix socket, and keeps that
connection open. The listening socket is closed when nobody has borrowed it for `KEEP_S`.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import secrets
import socket
import struct
from collections.abc import AsyncIterator

import msgspec

KEEP_S = 15.0
"""Longer than the longest usual pause before a restart."""

BACKLOG = 4096
LINE_BYTES_MAX = 1024

_CREDENTIALS = struct.Struct("iII")  # struct ucred: process, user, group

Place = tuple[str, int, str]
"""Host and port, and for port 0 the node: each gets a port of its own, and the same one again."""


def listen(host: str, port: int) -> socket.socket:
    """Return a listening socket. Raises OSError."""
    family, _, _, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
    made = socket.create_server(address, family=family, backlog=BACKLOG)
    made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # connections inherit it
    return made


class Listeners:
    """Keeps listening sockets for processes of the same user, until `close` or the end of the loop."""

    def __init__(self) -> None:
        self.address = f"zactor-listeners-{secrets.token_hex(8)}"
        self._idle: dict[Place, socket.socket] = {}
        own = socket.create_server(f"\0{self.address}", family=socket.AF_UNIX)
        own.setblocking(False)
        self._task = asyncio.create_task(self._serve(own))
        self._task.add_done_callback(lambda _task: own.close())

    async def close(self) -> None:
        """Close all sockets."""
        self._task.cancel()
        await asyncio.wait((self._task,))

    async def _serve(self, own: socket.socket) -> None:
        async with asyncio.TaskGroup() as loans:
            while True:
                connection, _ = await asyncio.get_running_loop().sock_accept(own)
                peer = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
                if _CREDENTIALS.unpack(peer)[1] == os.geteuid():
                    loans.create_task(self._lend(connection))
                else:
                    connection.close()

    async def _lend(self, connection: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        with connection, contextlib.suppress(ConnectionError, msgspec.MsgspecError):  # the borrower has died
            place = msgspec.json.decode(await loop.sock_recv(connection, LINE_BYTES_MAX), type=Place)
            try:
                lent = (
                    socket.socket(fileno=self._idle.pop(place).detach()) if place in self._idle else listen(*place[:2])
                )
            except OSError as problem:
                connection.send(b"%d" % (problem.errno or errno.EINVAL))
                return
            with lent:
                socket.send_fds(connection, [b"0"], [lent.fileno()])
                await loop.sock_recv(connection, 1)
                self._idle[place] = lent
                await asyncio.sleep(KEEP_S)
                if self._idle.get(place) is lent:
                    del self._idle[place]


@contextlib.asynccontextmanager
async def borrowed(lender: str, host: str, port: int, node: str) -> AsyncIterator[socket.socket]:
    """Yield a listening socket from the `Listeners` at that address, or without one a new socket. Raises OSError."""
    if not lender:
        with listen(host, port) as made:
            yield made
        return
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(KEEP_S)
        connection.connect(f"\0{lender}")
        connection.sendall(msgspec.json.encode((host, port, "" if port else node)))
        answer, handles, _, _ = await asyncio.to_thread(socket.recv_fds, connection, LINE_BYTES_MAX, 1)
        if not handles:
            number = int(answer or errno.EPIPE)
            raise OSError(number, os.strerror(number))
        with socket.socket(fileno=handles[0]) as lent:
            lent.set_inheritable(False)
            yield lent
