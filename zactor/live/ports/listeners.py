"""Listening sockets that outlive the process that serves them, so that clients wait while the process restarts.

The launcher or agent that starts processes owns a `Listeners`. A process borrows a socket over a Unix connection, and
keeps this connection open. A listening socket is closed when nobody has borrowed it for `KEEP_S`. The replicas of a
node borrow the same socket, and the system gives each new connection to one replica.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import secrets
import socket
from collections.abc import AsyncIterator

import msgspec

from zactor.system.sockets import close_private, is_own_user, private_address
from zactor.system.support import IS_LINUX, needs_linux
from zactor.units import is_loopback

KEEP_S = 15.0
"""Seconds for which a socket stays open without a borrower: longer than the longest usual pause before a restart."""

BACKLOG = 4096
LINE_BYTES_MAX = 1024

Place = tuple[str, int, str]
"""The request for a socket: host, port and a name.

For port 0 the name is the borrowing instance, which gets its own port, and the same port after a restart. For a fixed
port, a replica gives the name of its node, and any other borrower gives "".
"""


class _KeptSocket(msgspec.Struct):
    """A listening socket that is lent out. `node` is the node whose replicas share the socket, or ""."""

    listener: socket.socket
    node: str = ""
    borrowers_count: int = 0
    loans_count: int = 0  # includes loans that have ended less than `KEEP_S` ago


def listen(host: str, port: int) -> socket.socket:
    """Return a listening socket. Raises OSError."""
    family, _, _, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
    made = socket.create_server(address, family=family, backlog=BACKLOG)
    made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # connections inherit it
    return made


class Listeners:
    """Lends listening sockets to processes of the same user, and keeps the sockets open between loans."""

    def __init__(self) -> None:
        self.address = f"zactor-listeners-{secrets.token_hex(8)}"
        self._kept: dict[Place, _KeptSocket] = {}
        own = socket.create_server(private_address(self.address), family=socket.AF_UNIX)
        own.setblocking(False)
        self._task = asyncio.create_task(self._serve(own))
        self._task.add_done_callback(lambda _task: close_private(own))

    async def close(self) -> None:
        self._task.cancel()
        await asyncio.wait((self._task,))

    async def _serve(self, own: socket.socket) -> None:
        async with asyncio.TaskGroup() as loans:
            while True:
                connection, _ = await asyncio.get_running_loop().sock_accept(own)
                if is_own_user(connection):
                    loans.create_task(self._lend(connection))
                else:
                    connection.close()

    async def _lend(self, connection: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        with connection, contextlib.suppress(ConnectionError, msgspec.MsgspecError):  # the borrower has died
            host, port, node = msgspec.json.decode(await loop.sock_recv(connection, LINE_BYTES_MAX), type=Place)
            place = host, port, "" if port else node
            kept = self._kept.get(place)
            try:
                if kept is None or (kept.borrowers_count and not (port and node and node == kept.node)):
                    kept = self._kept[place] = _KeptSocket(listen(host, port))
            except OSError as problem:
                connection.send(b"%d" % (problem.errno or errno.EINVAL))
                return
            kept.node = node
            await self._keep(place, kept, connection)

    async def _keep(self, place: Place, kept: _KeptSocket, connection: socket.socket) -> None:
        """Lend a socket until its borrower ends. Close the socket if nobody borrows it within `KEEP_S` afterwards."""
        kept.borrowers_count += 1
        kept.loans_count += 1
        try:
            try:
                with contextlib.suppress(ConnectionError):  # the borrower has died
                    socket.send_fds(connection, [b"0"], [kept.listener.fileno()])
                    await asyncio.get_running_loop().sock_recv(connection, 1)
            finally:
                kept.borrowers_count -= 1
            await asyncio.sleep(KEEP_S)
        finally:
            kept.loans_count -= 1
            if not kept.loans_count:
                kept.listener.close()
                if self._kept.get(place) is kept:
                    del self._kept[place]


@contextlib.asynccontextmanager
async def borrowed(lender: str, host: str, port: int, node: str) -> AsyncIterator[socket.socket]:
    """Borrow a listening socket from the `Listeners` at `lender`; with "", open a new socket. Raises OSError."""
    if not IS_LINUX and not is_loopback(host):  # the guards against slow and unknown peers rely on Linux's TCP
        raise OSError(errno.ENOTSUP, needs_linux("serving other computers", "listen on 127.0.0.1"))
    if not lender:
        with listen(host, port) as made:
            yield made
        return
    shared_by, _, _ = node.rpartition("/")
    with contextlib.ExitStack() as stack:
        lent = await _borrow(stack, lender, (host, port, shared_by if port else node))
        yield lent


async def _borrow(stack: contextlib.ExitStack, lender: str, place: Place) -> socket.socket:
    """Return a listening socket that is borrowed until the stack is closed. Raises OSError."""
    connection = stack.enter_context(socket.socket(socket.AF_UNIX))
    connection.settimeout(KEEP_S)
    connection.connect(private_address(lender))
    connection.sendall(msgspec.json.encode(place))
    answer, handles, _, _ = await asyncio.to_thread(socket.recv_fds, connection, LINE_BYTES_MAX, 1)
    if not handles:
        number = int(answer or errno.EPIPE)
        raise OSError(number, os.strerror(number))
    lent = stack.enter_context(socket.socket(fileno=handles[0]))
    lent.set_inheritable(False)
    return lent
