"""Captures the logging of libraries and users' code, by `logging` and structlog. Each call becomes an event of a
node.

The user's configuration is left alone. No handler is added, so `logging.basicConfig` works, and structlog is neither
imported nor configured. An event replaces the text that would go to standard output or standard error. Files and
other handlers get the same records as without zactor.

`listeners.py` says where events go, `records.py` hooks into `logging`, `chains.py` hooks into structlog, and
`fields.py` builds the event. `async_methods.py` lets a handler await structlog's `ainfo`. The hooks stay in a process
for good, and capture nothing while there is no listener.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator

from zactor.kernel import events
from zactor.logs.capture import chains, handler_failures, listeners, records
from zactor.logs.capture.fields import Fields
from zactor.logs.capture.listeners import LogListener
from zactor.values.secrets import error_texts


class _Outlet:
    """The kernel's `LogOutlet` outside of simulations: passes `self.log` through the user's structlog processors.

    It also lets threads use `self.log`.
    """

    def __init__(self, listener: LogListener) -> None:
        is_test = isinstance(listener, listeners.InLoggingTest)
        self.beside = listener.beside
        self.processed = _processed_in_test if is_test else chains.processed
        self.processed_failure = handler_failures.processed_failure
        self.has_processors = is_test or "structlog" in sys.modules


def _processed_in_test(level: str, node: str, event: str, fields: Fields) -> tuple[str, Fields] | None:
    """Process an event of `self.log`, and show the result to `capture_logs` and `caplog`."""
    found = chains.processed(level, node, event, fields)
    if found is not None:
        chains.show_to_capture_logs(level, *found)
        records.show_to_handlers(level, node, *found)
    return found


def listen(listener: LogListener) -> None:
    """Hook into `logging` and structlog, and send the captured log events to `listener` from now on.

    The first listener also lowers the root logger's level to INFO, unless the user has configured logging.
    """
    records.hook()
    chains.hook()
    if listener not in listeners.present:
        if not listeners.present:  # only now: if the level is WARNING later, the user has chosen it
            records.lower_level(True)
        listeners.present.append(listener)
    _renew()


def leave(listener: LogListener) -> None:
    """Stop sending captured log events to `listener`. After the last listener, restore the root logger's level."""
    if listener in listeners.present:
        listeners.present.remove(listener)
    if not listeners.present:
        records.lower_level(False)
    _renew()


@contextlib.contextmanager
def listening(listener: LogListener) -> Iterator[None]:
    """Send captured log events to `listener` within a `with`."""
    listen(listener)
    try:
        yield
    finally:
        leave(listener)


def _renew() -> None:
    events.outlet = next((_Outlet(each) for each in listeners.present if not each.is_simulated), None)
    error_texts.redact = None if events.outlet is None else handler_failures.redacted
