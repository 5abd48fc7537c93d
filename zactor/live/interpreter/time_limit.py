"""Ends a command when its `--timeout` is over, wherever it waits: for a node, a launcher, an import or a pipe.

Each step of a command has the timeout, too, and reports its own, more exact failure. The limit here covers the sum of
the steps, and waits without a timeout. SIGALRM interrupts the command as Ctrl-C does, so the same cleanup runs.
"""

from __future__ import annotations

import contextlib
import signal
import threading
import time
from collections.abc import Iterator
from contextvars import ContextVar
from typing import NoReturn

from zactor.live.home.folders import Late
from zactor.units import format_duration

SPARE_S = 1.0
"""Seconds beyond a limit in which a step may report its own failure."""

AGAIN_S = 0.5
"""Seconds between two interruptions: the cleanup after the first may wait, too."""

_consequence: ContextVar[str] = ContextVar("consequence", default="")


class _TimeIsOver(SystemExit):
    """The exception by which the alarm of `time_limit` interrupts its block.

    It is a `SystemExit`, since asyncio passes on only that and `KeyboardInterrupt` from a callback.
    """


@contextlib.contextmanager
def time_limit(limit_s: float | None, consequence: str, began_s: float | None = None) -> Iterator[None]:
    """Raise `Late` if the block takes longer than `limit_s`. `consequence` ends the error, and says what is left
    undone.

    The time counts from `began_s` of the monotonic clock, by default from now. There is no limit if `limit_s` is None,
    if this is not the main thread, or if the program has set its own alarm.
    """
    is_free = threading.current_thread() is threading.main_thread() and not signal.getitimer(signal.ITIMER_REAL)[0]
    if limit_s is None or not is_free:
        yield
        return
    spent_s = 0.0 if began_s is None else time.monotonic() - began_s
    token = _consequence.set(consequence)
    before = signal.signal(signal.SIGALRM, _interrupt)
    try:
        try:
            signal.setitimer(signal.ITIMER_REAL, max(limit_s + SPARE_S - spent_s, AGAIN_S), AGAIN_S)
            yield
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
    except _TimeIsOver:
        raise Late(f"not done after {format_duration(round(limit_s * 1e9))}: {_consequence.get()}") from None
    finally:
        signal.signal(signal.SIGALRM, before)
        _consequence.reset(token)


def if_late(consequence: str) -> None:
    """Replace the `consequence` of the present `time_limit`, when the command goes on to its next step."""
    _consequence.set(consequence)


def left_s(limit_s: float, began_s: float) -> float:
    """Return the seconds left of `limit_s` for a command's last step. The first `SPARE_S` are not counted."""
    spent_s = max(time.monotonic() - began_s - SPARE_S, 0.0)
    return max(round(limit_s - spent_s, 1), min(limit_s, SPARE_S)) if spent_s else limit_s


def _interrupt(*_: object) -> NoReturn:
    raise _TimeIsOver
