"""The values between the owner of a step and the runner: the options, an attempt, and the messages about its end."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from contextvars import Context
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.backoff import Backoff
from zactor.errors import Refused
from zactor.kernel.cell import NOTHING, Mail, Wait
from zactor.message import BUILT_IN, Message
from zactor.stateful.durable.attempts import Attempt
from zactor.stateful.durable.stored_errors import error_text
from zactor.stateful.feeds.emitter import RecordedBatches
from zactor.stateful.limits.link import StepLimit
from zactor.units import TimeSpan, to_ns
from zactor.values.secrets.secret import hidden
from zactor.values.storing.stored import loads

if TYPE_CHECKING:
    from zactor.telemetry.spans import OpenSpan

PAUSE_NS_MAX = 60_000_000_000
"""Pauses between attempts double up to this time, unless the first pause is longer."""

SPAN_NS_MAX = 1 << 61

_IS_FINAL = "_zactor_is_final"


class StepEnded(Message[None], wire=f"{BUILT_IN}StepEnded"):
    """An attempt has ended. `body` is the result, or with `has_failed` the exception. `step` is a name, for traces."""

    step: str
    key: str
    attempt: int
    body: bytes
    has_failed: bool = False
    is_final: bool = False

    def __repr__(self) -> str:
        """Show the result or the error as a value: the log of a failed handler has this text."""
        try:
            if self.has_failed:
                outcome = f"error={error_text(self.body)!r}"
            else:
                outcome = f"result={loads(self.body, lambda plain: plain, for_people=True)!r}"
        except (ValueError, TypeError):  # a stranger has sent it
            outcome = "..."
        return f"StepEnded(step={self.step!r}, {hidden(outcome)}, key={self.key!r}, attempt={self.attempt})"


class StepsInterrupted(Message[None], wire=f"{BUILT_IN}StepsInterrupted"):
    """A stop has left these attempts without an end, or they have given up. `attempts` has their numbers by key."""

    attempts: dict[str, int]


class StepOptions(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The options of `self.step`."""

    retries: int
    pause_ns: int
    timeout_ns: int

    def pause_after(self, attempt: int) -> int:
        """Return the nanoseconds between a failed attempt and the next one."""
        return Backoff(self.pause_ns, max(self.pause_ns, PAUSE_NS_MAX)).at(attempt - 1)


@functools.lru_cache(256, typed=True)
def step_options(retries: int, pause_s: TimeSpan, timeout_s: TimeSpan) -> StepOptions:
    """Check the options of `self.step`. Raises TypeError and ValueError."""
    if retries.__class__ is not int or not 0 <= retries < 1 << 62:
        raise ValueError(f"self.step has retries={retries!r}; expected a whole number from 0 on")
    timeout_ns = span_ns("timeout_s", timeout_s)
    if not timeout_ns:
        raise ValueError(f"self.step has timeout_s={timeout_s!r}; expected seconds above 0")
    return StepOptions(retries, span_ns("pause_s", pause_s), timeout_ns)


def span_ns(name: str, span: Any) -> int:
    """Return a time between 0 and 73 years. Raises TypeError and ValueError."""
    if isinstance(span, str | bytes) or span != span:
        raise TypeError(f"{name} is {span!r}; expected seconds as a number, a timedelta or a Duration setting")
    return SPAN_NS_MAX if span == float("inf") else max(0, min(to_ns(span), SPAN_NS_MAX))


def mark_as_final(error: Exception) -> None:
    """Let an error end its step without retries, and keep its class. A library knows which of its errors will recur."""
    vars(error)[_IS_FINAL] = True


def is_final_error(error: BaseException) -> bool:
    """Return whether no attempt follows on this error."""
    return isinstance(error, Refused) or _IS_FINAL in vars(error)


def step_name(function: Any) -> str:
    """Return the name of a step's function. Raises TypeError for any other value."""
    if not callable(function):
        if inspect.iscoroutine(function):
            function.close()
        hint = "write self.step(function, arguments), and do not call the function yourself"
        raise TypeError(f"self.step takes a function, and got a {type(function).__name__}: {hint}")
    while isinstance(function, functools.partial):
        function = function.func
    return getattr(function, "__name__", None) or type(function).__name__


class StepJob(msgspec.Struct, eq=False):
    """An attempt of a step of `owner`. With `target` the job is a workflow's ask, and `function` is the message.

    An ask without a message is from before a crash. `deadline_ns` is 0 until the function is called. `since_ns` is the
    place of a queued step in the line of its `limit`. The actor has the `wait` for the result. A function that has
    passed the gate has a second wait, `gated_call`, which ends only when the function does.
    """

    owner: str
    post: Callable[[Message[Any]], None]
    name: str
    key: str
    attempt: int
    function: Any
    values: tuple[Any, ...] = ()
    named: dict[str, Any] = {}
    timeout_ns: int = 0
    target: str = ""
    limit: StepLimit | None = None
    since_ns: int = 0
    tried_ns: int = 0  # by the wall clock: when an earlier attempt may have begun, or 0
    is_alone: bool = False  # the step outlives the entity `owner`, so an erasure does not cancel the step
    mail: Mail = msgspec.field(default_factory=lambda: NOTHING)  # the cause, from the commit on
    wait: Wait | None = None
    gated_call: Wait | None = None
    deadline_ns: int = 0
    signals: Attempt | None = None
    ended: Message[None] | None = None
    batches: RecordedBatches | None = None
    admitted_ns: int | None = None  # when the turn that gave the attempt was committed
    has_emitted: bool = False  # the feed has items of this attempt
    variables: Context | None = None  # what the owner's `on_start` has left; without one, those of the program
    is_last: bool = False  # no attempt follows if this one fails
    # For `step_traces.py`:
    span: OpenSpan | None = None  # while the function runs
    trace: bytes | None = None  # the context of that span
    has_outcome: bool = False  # the step has ended, with `error` or with a result
    error: BaseException | None = None
    is_failure_wanted: bool = False

    def take_failure(self) -> bool:
        """Return whether the `error` is still to be reported. The caller then reports it, and nobody else does."""
        is_wanted = self.is_failure_wanted
        self.is_failure_wanted = False
        return is_wanted
