"""Waits for many sockets at once: by epoll(7) on Linux, else by poll(2) beside the event loop's own selector."""

from __future__ import annotations

import asyncio
import select
import socket
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

from zactor.system.direct_selector import DirectSelector, Events

# The events of a socket. Epoll and poll have the same numbers.
IN = 0x01  # readable
OUT = 0x04  # writable
HUP = 0x10  # the peer has gone

_BETWEEN_ARRIVALS_S = 0.001
"""Poll reports a connection until another thread has accepted it. This pause gives that thread time to do so."""


def _original(name: str) -> Any:
    """Return an attribute of `select` as it was before gevent patched it, since a client runs in a real thread."""
    monkey = sys.modules.get("gevent.monkey")
    return getattr(select, name) if monkey is None else monkey.get_original("select", name)


def becomes_readable(descriptor: int, wait_s: float | None = None) -> bool:
    """Wait until a descriptor has bytes or has ended, and return whether it has. select(2) ends at descriptor 1023."""
    waiting = select.poll()
    waiting.register(descriptor, IN)
    return bool(waiting.poll(None if wait_s is None else max(0.0, wait_s) * 1000))


def _direct_selector() -> DirectSelector | None:
    """Return the selector of the running loop, if that is the loop of a process with nodes."""
    return getattr(asyncio.get_running_loop(), "direct_selector", None)


def add_reader(descriptor: int, read: Callable[[], object]) -> None:
    """Have the running loop call `read` while a descriptor is readable, by the shortest way that the loop has."""
    if (direct := _direct_selector()) is None:
        asyncio.get_running_loop().add_reader(descriptor, read)
    else:
        direct.add(descriptor, IN, direct.in_this_context(lambda _events: read()))


def remove_reader(loop: asyncio.AbstractEventLoop, descriptor: int) -> None:
    """Undo `add_reader`, if it was called for this descriptor."""
    if (direct := getattr(loop, "direct_selector", None)) is None:
        loop.remove_reader(descriptor)
    else:
        direct.remove(descriptor)


if sys.platform == "linux":

    class Poller:
        """A set of sockets. The running loop calls `on_ready` while any socket has events.

        It gets the events, perhaps with descriptors of others, or else None: then `poll` lists them.
        """

        def __init__(self, on_ready: Callable[[Events | None], object]) -> None:
            self._loop = asyncio.get_running_loop()
            self._epoll: select.epoll = _original("epoll")()
            self.poll = self._epoll.poll
            self._direct = _direct_selector()
            if self._direct is None:
                self._loop.add_reader(self._epoll.fileno(), on_ready, None)
            self._on_ready = DirectSelector.in_this_context(on_ready)

        def register(self, watched: socket.socket, events: int) -> None:
            """Watch a socket for these events."""
            self._epoll.register(watched, events)
            if self._direct is not None:
                self._direct.add(watched.fileno(), events, self._on_ready)

        def modify(self, watched: socket.socket, events: int) -> None:
            """Watch a socket for these events, and for no others."""
            self._epoll.modify(watched, events)
            if self._direct is not None:
                self._direct.epoll.modify(watched, events)

        def unregister(self, watched: socket.socket) -> None:
            """Stop watching a socket."""
            self._epoll.unregister(watched)
            if self._direct is not None:
                self._direct.remove(watched.fileno())

        def close(self) -> None:
            """Free the set, after its last socket was unregistered."""
            self._loop.remove_reader(self._epoll.fileno())
            self._epoll.close()

    def arrivals(listeners: Iterable[socket.socket], end: int, wait_s: Callable[[], float | None]) -> Iterator[None]:
        """Yield at each new connection or after `wait_s()`, until `end` is readable. Another thread accepts."""
        with select.epoll() as events:
            events.register(end, IN)
            for each in listeners:
                events.register(each, IN | select.EPOLLET)
            while end not in dict(events.poll(wait_s())):
                yield

else:

    class Poller:
        """A set of sockets. The running loop calls `on_ready(None)` while any socket has events; `poll` lists them."""

        def __init__(self, on_ready: Callable[[Events | None], object]) -> None:
            self._loop = asyncio.get_running_loop()
            self._on_ready = partial(on_ready, None)
            self._poll: select.poll = _original("poll")()

        def register(self, watched: socket.socket, events: int) -> None:
            """Watch a socket for these events, and for no others."""
            descriptor = watched.fileno()
            self._poll.register(descriptor, events)
            if events & IN:
                self._loop.add_reader(descriptor, self._on_ready)
            else:
                self._loop.remove_reader(descriptor)
            if events & OUT:
                self._loop.add_writer(descriptor, self._on_ready)
            else:
                self._loop.remove_writer(descriptor)

        modify = register

        def unregister(self, watched: socket.socket) -> None:
            """Stop watching a socket."""
            self.modify(watched, 0)
            self._poll.unregister(watched)

        def poll(self, wait_s: float) -> list[tuple[int, int]]:
            """Return the descriptors that have events, each with its events."""
            return self._poll.poll(wait_s * 1000)

        def close(self) -> None:
            """Do nothing, since a poll object has no descriptor to close."""

    def arrivals(listeners: Iterable[socket.socket], end: int, wait_s: Callable[[], float | None]) -> Iterator[None]:
        """Yield while connections wait or after `wait_s()`, until `end` is readable. Another thread accepts."""
        events = select.poll()
        events.register(end, IN)
        for each in listeners:
            events.register(each, IN)
        while True:
            timeout_s = wait_s()
            if end in dict(events.poll(None if timeout_s is None else timeout_s * 1000)):
                return
            yield
            time.sleep(_BETWEEN_ARRIVALS_S)
