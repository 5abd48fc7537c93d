"""Services for a coroutine that runs beside an actor, by `self.call`: a server of another protocol, for instance.

Nothing that it does here passes the actor's mailbox or its recording.
"""

from __future__ import annotations

import socket
from contextlib import AbstractAsyncContextManager
from pathlib import Path

from zactor.clients.aio import AsyncClient
from zactor.live import stdout
from zactor.live.listeners import BACKLOG as BACKLOG
from zactor.live.listeners import borrowed
from zactor.live.world import Book, LiveWorld


def client() -> AsyncClient:
    """Return a new client of the actor's own topology, for `async with`."""
    return AsyncClient(_OwnBooks(*_caller()))


def listening(host: str, port: int) -> AbstractAsyncContextManager[socket.socket]:
    """Return a listening TCP socket, for `async with`. Its clients wait while the process restarts. Raises OSError."""
    world, node = _caller()
    return borrowed(world.listeners, host, port, node)


def folder() -> Path:
    """Return the folder of the topology's file, to which paths in its settings are relative."""
    return _caller()[0].folder


def _caller() -> tuple[LiveWorld, str]:
    found = stdout.speaker()
    if found is None:
        raise RuntimeError("this is for a coroutine that an actor runs by self.call")
    return found


class _OwnBooks:
    """The books that the actor's process gets: see `zactor.home.address_books.Books`."""

    def __init__(self, world: LiveWorld, node: str) -> None:
        self.name = node
        self._world = world
        self._seen: Book | None = None

    def look(self) -> tuple[str, Book | None]:
        before, self._seen = self._seen, self._world.book
        return self.name, None if self._seen is before else self._seen

    def close(self) -> None:
        pass
