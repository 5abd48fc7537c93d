"""The signal by which a launcher wakes the clients of its computer when the address book has changed.

A client must learn at once of a restarted process. Reading the book again and again keeps an idle client busy. Watching
the file differs between systems, and does not show a launcher that was killed. So a client connects to a socket of the
launcher, and the signal is the end of that connection, which the system also sends when the launcher dies.

No change is missed, because a client connects first and then reads the book, and a launcher writes the book first and
then ends the connections. A client that cannot connect reads the book at intervals.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable
from pathlib import Path

from zactor.system.sockets import reachable

SOCKET = "book"

ACCEPTED_MAX = 64
"""The most connections that a launcher accepts. Further clients wait in the backlog, and are woken, too."""


class BookSignal:
    """Wakes the local clients of a launcher when the address book has changed, by a socket in the folder `sockets`.

    `on_client` is called for each connection. After an error of the system, the socket closes, and clients poll.
    """

    def __init__(self, sockets: Path, on_client: Callable[[], None] = lambda: None) -> None:
        self._loop = asyncio.get_running_loop()
        self._on_client = on_client
        self._path = sockets / SOCKET
        self._clients: set[socket.socket] = set()
        self._listener: socket.socket | None = None
        try:
            self._listener = socket.socket(socket.AF_UNIX)
            self._listener.setblocking(False)
            self._listener.bind(reachable(self._path))
            self._listener.listen(socket.SOMAXCONN)
        except OSError:
            self.close()
        else:
            self._loop.add_reader(self._listener, self._on_connection)

    def send(self) -> None:
        """Wake all clients, by closing their connections."""
        for client in list(self._clients):
            self._release(client)
        while (waiting := self._accept()) is not None:
            waiting.close()

    def close(self) -> None:
        """Wake all clients, and stop listening."""
        if self._listener is not None:
            with contextlib.suppress(OSError):
                self._path.unlink()
            self._loop.remove_reader(self._listener)
            self._listener.close()
            self._listener = None
        self.send()

    def _accept(self) -> socket.socket | None:
        while self._listener is not None:
            try:
                client, _address = self._listener.accept()
            except BlockingIOError:
                break
            except ConnectionAbortedError:  # this client has left, and others may wait behind it
                continue
            except OSError:
                self.close()
            else:
                return client
        return None

    def _on_connection(self) -> None:
        if (client := self._accept()) is not None:
            self._clients.add(client)
            self._loop.add_reader(client, self._release, client)  # readable only when the client has left
        if self._listener is not None and len(self._clients) >= ACCEPTED_MAX:
            self._loop.remove_reader(self._listener)
        self._on_client()

    def _release(self, client: socket.socket) -> None:
        if self._listener is not None and len(self._clients) == ACCEPTED_MAX:
            self._loop.add_reader(self._listener, self._on_connection)
        self._clients.remove(client)
        self._loop.remove_reader(client)
        with client, contextlib.suppress(OSError):
            client.shutdown(socket.SHUT_RDWR)  # closing is not enough if a forked process has the socket, too


class BookSignalReceiver:
    """Sets `received` once, at the next new address book. Raises OSError if no launcher listens in `sockets`."""

    def __init__(self, sockets: Path) -> None:
        self._loop = asyncio.get_running_loop()
        self.received = asyncio.Event()
        self._socket = socket.socket(socket.AF_UNIX)
        try:
            self._socket.setblocking(False)
            self._socket.connect(reachable(sockets / SOCKET))
        except OSError:
            self._socket.close()
            raise
        self._loop.add_reader(self._socket, self.close)

    def close(self) -> None:
        """Disconnect, and set `received`."""
        if not self.received.is_set():
            self.received.set()
            self._loop.remove_reader(self._socket)
            self._socket.close()


def knock(sockets: Path, is_done: Callable[[], bool], timeout_s: float) -> bool:
    """Connect to the launcher, which then writes its run's missing files again. Unless `is_done`, wait for that.

    Return whether a launcher listens.
    """
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(timeout_s)
        try:
            connection.connect(reachable(sockets / SOCKET))
        except OSError:
            return False
        with contextlib.suppress(OSError):
            if not is_done():
                connection.recv(1)
    return True
