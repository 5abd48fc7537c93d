"""The watches of a client: `AsyncWatch` tells a program when a node goes down and is up again."""

from __future__ import annotations

import asyncio
import contextlib
import weakref
from collections import deque
from collections.abc import Callable
from typing import Self

from zactor.actor import Down, Up

NOTICES_MAX = 100
"""The most unread notices of one watch. The oldest are dropped, so the present state of the node is never lost."""


class AsyncWatch:
    """An async iterator that tells you when a node goes down (`Down`) and when it is up again (`Up`).

    A `Down` is normally followed by an `Up`, once the node has restarted. If it turns out that the node will not
    restart, you can get a second `Down` instead, with `final=True`.

    If too many notices are unread, the oldest are dropped, and counted in the attribute `missed`. The iteration ends
    when the client is closed.
    """

    def __init__(self) -> None:
        self.missed = 0
        self._notices: deque[Down | Up] = deque()
        self._news = asyncio.Event()
        self._is_down = False
        self._has_ended = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Down | Up:
        while not self._notices:
            if self._has_ended:
                raise StopAsyncIteration
            self._news.clear()
            await self._news.wait()
        return self._notices.popleft()

    def _hear(self, notice: Down | Up) -> None:
        is_down = isinstance(notice, Down)
        if is_down == self._is_down and not (isinstance(notice, Down) and notice.final):
            return
        self._is_down = is_down
        if len(self._notices) == NOTICES_MAX:
            self._notices.popleft()
            self.missed += 1
        self._notices.append(notice)
        self._news.set()

    def _end(self) -> None:
        self._has_ended = True
        self._news.set()


class NodeWatches:
    """The watches of one client, held weakly. `unwatch(node)` is called when a node's last watch has been freed."""

    def __init__(self, unwatch: Callable[[str], None]) -> None:
        self.by_node: dict[str, list[weakref.ref[AsyncWatch]]] = {}
        self._unwatch = unwatch

    def add(self, node: str, loop: asyncio.AbstractEventLoop) -> AsyncWatch:
        """Return a new watch of a node."""

        def on_freed(_watch: object) -> None:  # the collector may call this in any thread
            with contextlib.suppress(RuntimeError):  # the loop is closed, and so is the client
                loop.call_soon_threadsafe(self._prune, node)

        watch = AsyncWatch()
        self.by_node.setdefault(node, []).append(weakref.ref(watch, on_freed))
        return watch

    def nodes(self) -> list[str]:
        """Return the nodes that the program still watches. Call `unwatch` for nodes whose watches were all freed."""
        return [node for node in list(self.by_node) if self._prune(node)]

    def notify(self, notice: Down | Up) -> None:
        """Pass a notice to each watch of its node."""
        for watch in self._prune(notice.ref.name):
            watch._hear(notice)

    def end_all(self) -> None:
        """End the loop over each watch, after its unread notices."""
        for node in list(self.by_node):
            for watch in self._prune(node):
                watch._end()

    def _prune(self, node: str) -> list[AsyncWatch]:
        """Forget the freed watches of a node, and return the others. Stop watching the node if none is left."""
        held = [(ref, watch) for ref in self.by_node.get(node, ()) if (watch := ref()) is not None]
        if held:
            self.by_node[node] = [ref for ref, _ in held]
        elif self.by_node.pop(node, None) is not None:
            self._unwatch(node)
        return [watch for _, watch in held]
