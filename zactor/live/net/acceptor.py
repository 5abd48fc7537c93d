"""Accepts the connections of a listening socket for asyncio, and pauses while the process has no descriptor left.

asyncio's own server logs a traceback for each failed `accept`, which makes thousands of lines within seconds.
"""

from __future__ import annotations

import asyncio
import math
import socket
from collections.abc import Callable

from zactor.live.net.openfiles import CLOSED_S
from zactor.live.ports.listeners import BACKLOG

SHORTAGE_S = 60.0
"""Failures that follow each other within so many seconds are one shortage."""


class Acceptor:
    """Gives each connection to a new protocol, until `close`. `on_shortage` is called when a shortage begins."""

    def __init__(
        self,
        listener: socket.socket,
        new_protocol: Callable[[], asyncio.Protocol],
        accepts_at_once: int,
        on_shortage: Callable[[OSError], None] = lambda _problem: None,
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._listener = listener
        self._new_protocol = new_protocol
        self._accepts_at_once = accepts_at_once
        self._on_shortage = on_shortage
        self._failed_s = -math.inf
        self._beginning: set[asyncio.Task[object]] = set()
        listener.listen(BACKLOG)  # the socket may be only bound
        listener.setblocking(False)
        self._pause = self._loop.call_soon(self._loop.add_reader, listener, self._accept)

    def close(self) -> None:
        """Stop accepting, and close the listening socket."""
        self._pause.cancel()
        self._loop.remove_reader(self._listener)
        self._listener.close()

    def _accept(self) -> None:
        for _ in range(self._accepts_at_once):
            try:
                connection, _ = self._listener.accept()
            except (BlockingIOError, ConnectionAbortedError):
                return
            except OSError as problem:
                self._loop.remove_reader(self._listener)  # the listener stays readable, and would spin the loop
                self._pause = self._loop.call_later(CLOSED_S, self._loop.add_reader, self._listener, self._accept)
                if self._loop.time() - self._failed_s > SHORTAGE_S:
                    self._on_shortage(problem)
                self._failed_s = self._loop.time()
                return
            task = self._loop.create_task(self._loop.connect_accepted_socket(self._new_protocol, connection))
            self._beginning.add(task)
            task.add_done_callback(self._beginning.discard)
