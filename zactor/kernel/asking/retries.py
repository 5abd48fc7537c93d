"""Asks that are repeated while the target restarts or moves: `ask(..., retry=True)`.

A target that went away may have handled the message first. So only idempotent messages are repeated. To repeat after
every error would crash a faulty handler again and again; `is_passing` picks the errors that a pause can cure.

Each attempt is an ordinary ask, and each pause an ordinary sleep. So recordings and replays need no special case.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from zactor.backoff import Backoff
from zactor.context import Later
from zactor.errors import ActorFailed, ActorStopped, ConnectionLost, NotBegun
from zactor.kernel.actors.tasks import resume
from zactor.kernel.cell import WITHDRAWN, Cell, Mail, Wait
from zactor.message import Message, Ref, detached, is_idempotent

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

PAUSE_NS_MIN = 10_000_000
PAUSE_NS_MAX = 250_000_000
"""The first and the longest pause between two attempts. A process is back after some 100 ms."""

PAUSES_NS = Backoff(PAUSE_NS_MIN, PAUSE_NS_MAX)


def check_repeatable(message: Message[object]) -> None:
    """Raise TypeError for a message that must not be handled twice."""
    if not is_idempotent(message):
        name = type(message).__name__
        hint = f"if that does no harm, write: class {name}(Message[...], idempotent=True)"
        raise TypeError(f"with retry=True {name} may be handled twice; {hint}")


def is_passing(error: BaseException | None) -> bool:
    """Return whether an ask failed because the target was away.

    An `ActorFailed` with a traceback comes from the handler of this very message, which would fail again.
    """
    return isinstance(error, ConnectionLost | ActorStopped) or (isinstance(error, ActorFailed) and not error.detail)


def pauses_ns() -> Iterator[int]:
    """Return the pauses between attempts."""
    return iter(PAUSES_NS)


def ask_again(
    kernel: Kernel, cell: Cell, later: Later[Any] | None, target: Ref[Any], message: Message[object], timeout_ns: int
) -> Wait:
    """Make the first attempt, and return one `Wait` for the result of all attempts, which share one deadline."""
    check_repeatable(message)
    message = detached(message)
    before = kernel.current
    mail = before if later is None else later.mail
    kernel.current = mail
    deadline_ns = kernel.now_ns + timeout_ns
    if mail.ask is not None:
        deadline_ns = min(deadline_ns, mail.ask.deadline_ns)
    result = Wait(cell, 0, deadline_ns, target, mail.ask, message=message, mail=mail)
    try:
        _Attempts(kernel, result, mail).ask()
    finally:
        kernel.current = before
    return result


class _Attempts:
    """The attempts of one ask. `result` has the latest attempt's id, for a cancel and for the search for cycles."""

    def __init__(self, kernel: Kernel, result: Wait, mail: Mail) -> None:
        self._kernel = kernel
        self._result = result
        self._mail = mail
        self._pauses_ns = pauses_ns()

    def ask(self, _pause: Wait | None = None) -> None:
        kernel = self._kernel
        result = self._result
        if result.awaited and not result.is_awaited:
            return  # its handler was cancelled
        if result.flags & WITHDRAWN:
            result.done = True
            result.error = NotBegun("the ask was cancelled between two attempts")
            resume(kernel, result.cell, result)
            return
        assert result.target is not None
        assert result.message is not None
        attempt = kernel.ask(result.cell, result.target, result.message, result.deadline_ns - kernel.now_ns)
        attempt.notify = self._ended
        attempt.mail = self._mail
        result.id = attempt.id
        result.depth = attempt.depth
        result.chain = None

    def _ended(self, attempt: Wait) -> None:
        kernel = self._kernel
        result = self._result
        pause_ns = next(self._pauses_ns)
        if is_passing(attempt.error) and kernel.now_ns + pause_ns < result.deadline_ns:
            pause = kernel.waits.sleep(result.cell, pause_ns)
            pause.notify = self.ask
            pause.mail = self._mail
            return
        result.done = True
        result.value = attempt.value
        result.error = attempt.error
        resume(kernel, result.cell, result)
