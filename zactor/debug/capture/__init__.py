"""Captures what libraries and users' code log by `logging` and by structlog: each call becomes one event of a node.

Users' configuration stays theirs. No handler is added, so `logging.basicConfig` works, and structlog is neither
imported nor configured. An event takes the place of what they would write to standard output or standard error; their
files and other handlers get all that they would get without zactor.

`listeners.py` says where events go, `records.py` hooks into `logging`, `chains.py` into structlog, and `fields.py`
makes the event. The hooks stay in a process once they are set, and do nothing while nobody listens.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator

from zactor.debug.capture import chains, listeners, records
from zactor.debug.capture.listeners import LogListener
from zactor.kernel import events


class _Outlet:
    """The `zactor.kernel.events.LogOutlet` of a process in which a listener takes the events of real threads."""

    def __init__(self, listener: LogListener) -> None:
        self.beside = listener.beside
        self.processed = chains.processed
        self.has_processors = "structlog" in sys.modules


def listen(listener: LogListener) -> None:
    """Give events to a listener from now on."""
    records.hook()
    chains.hook()
    if listener not in listeners.present:
        if not listeners.present:  # a later WARNING is the choice of users
            records.lower_level(True)
        listeners.present.append(listener)
    _renew()


def leave(listener: LogListener) -> None:
    """Undo `listen`."""
    if listener in listeners.present:
        listeners.present.remove(listener)
    if not listeners.present:
        records.lower_level(False)
    _renew()


@contextlib.contextmanager
def listening(listener: LogListener) -> Iterator[None]:
    """Give events to a listener within a `with`."""
    listen(listener)
    try:
        yield
    finally:
        leave(listener)


def _renew() -> None:
    events.outlet = next((_Outlet(each) for each in listeners.present if not each.is_simulated), None)
