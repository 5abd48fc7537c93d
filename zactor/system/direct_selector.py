"""A selector for asyncio that calls the readers of a process's own sockets itself, and then goes on waiting.

An iteration of asyncio's loop costs an ask a tenth of its time, and does nothing for it. So this selector returns to
the loop only when the loop has work: a socket of a library is ready, a timer is due, or a reader has scheduled a
callback. To see the last, it looks at three private attributes of the loop. `tests/live/test_direct_selector.py`
checks them on each Python. Linux only, since it needs epoll(7).
"""

from __future__ import annotations

import contextvars
import selectors
import time
from collections.abc import Callable
from functools import partial
from typing import Any, TypeAlias

Events: TypeAlias = list[tuple[int, int]]
"""Descriptors, each with the events of epoll."""

HAS_EPOLL = selectors.DefaultSelector.__name__ == "EpollSelector"
"""False on macOS, and where gevent has replaced the selector."""

_IN = 0x01
_OUT = 0x04


class DirectSelector(selectors.DefaultSelector):
    """The selector of one `loop`. A *direct reader* gets all events of one wait, also those of other descriptors."""

    loop: Any = None

    def __init__(self) -> None:
        super().__init__()
        self.epoll: Any = vars(self)["_selector"]
        self._readers: dict[int, Callable[[Events], object]] = {}

    @staticmethod
    def in_this_context(reader: Callable[[Events], object]) -> Callable[[Events], object]:
        """Return a reader that runs with the present context variables, as a reader of the loop does."""
        run: Callable[..., object] = contextvars.copy_context().run
        return partial(run, reader)

    def add(self, descriptor: int, events: int, reader: Callable[[Events], object]) -> None:
        """Call a reader while a descriptor has these events. A reader of several ready descriptors is called once."""
        self.epoll.register(descriptor, events)
        self._readers[descriptor] = reader

    def remove(self, descriptor: int) -> None:
        """Stop watching a descriptor, if it is watched."""
        if self._readers.pop(descriptor, None) is not None and not self.epoll.closed:
            self.epoll.unregister(descriptor)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Serve the direct readers until the loop has work. Return the loop's own ready descriptors."""
        loop = self.loop
        readers = self._readers
        timers = loop._scheduled
        first_timer = timers[0] if timers else None
        until_s = None if timeout is None else time.monotonic() + timeout
        while True:
            events = self.epoll.poll(timeout)
            called = []
            others = []
            for descriptor, mask in events:
                reader = readers.get(descriptor)
                if reader is None:
                    others.append((descriptor, mask))
                elif reader not in called:
                    called.append(reader)
                    try:
                        reader(events)
                    except Exception as error:
                        loop.call_soon(_raise, error)  # the loop reports it as the error of any callback
            if others or not events or loop._ready or loop._stopping or (timers and timers[0] is not first_timer):
                return self._keys_of(others)
            if until_s is not None and (timeout := until_s - time.monotonic()) <= 0:
                return []

    def _keys_of(self, events: Events) -> list[tuple[selectors.SelectorKey, int]]:
        """Return events as a selector does. An error or a hang-up counts for reading and for writing."""
        ready = []
        for descriptor, mask in events:
            key = self.get_map().get(descriptor)
            if key is not None:  # else a direct reader has removed the descriptor
                can_read = selectors.EVENT_READ if mask & ~_OUT else 0
                can_write = selectors.EVENT_WRITE if mask & ~_IN else 0
                ready.append((key, (can_read | can_write) & key.events))
        return ready


def _raise(error: Exception) -> None:
    raise error
