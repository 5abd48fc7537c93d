"""The witness of a kernel decides what explains an exception or a dead letter, and makes records of the rest.

The decision needs the exception itself, which no other process has. So it is made here, and a record is plain data.
"""

from __future__ import annotations

import inspect
import traceback
from collections.abc import Callable, Mapping
from typing import Any, TypeAlias

import msgspec

from zactor.account.troubles import Trouble, detail_of, function_names, node_of, place_of
from zactor.errors import DiskFailed, Failure, Refused, is_own_file, is_own_module
from zactor.kernel.cell import Wait
from zactor.kernel.delivery.mailroom import TAKEN_BACK
from zactor.system.stacks import StackCall, users_calls
from zactor.values.secrets.masking import hide, hide_settings, masked_text
from zactor.values.secrets.secret import Secret

CAUSES_MAX = 100
"""The most causes of an exception that are followed. They may form a ring."""

RAISED_LOCALLY = frozenset({"TooLarge", "NotStorable"})
"""The failures of zactor that an actor also gets for a value of its own. The second is a class of the platform."""

EXPLAINED_REASONS = frozenset({"full", "expired", "failed", TAKEN_BACK})
"""The reasons of dead letters that faults and overload cause. The exception behind `failed` counts by itself."""

AWAY_REASONS = frozenset({"unknown", "stopped", "peer lost"})
"""The reasons that explain a dead letter only if its target has existed, and has not given up by itself."""


class Misaddressed(msgspec.Struct, frozen=True, tag=True):
    """Dead letters for an actor that was away. Only the whole run shows whether that is a `trouble`."""

    target: str
    trouble: Trouble


class Life(msgspec.Struct, frozen=True, tag=True):
    """An actor was created, a node has stopped by itself, or the run of a workflow was cancelled or ended."""

    actor: str
    has_quit: bool = False
    is_run: bool = False


class Deadlock(msgspec.Struct, frozen=True, tag=True):
    """The run of a workflow awaits nothing that could come. That is a `trouble` unless somebody ends the run."""

    trouble: Trouble


class Unexplained(msgspec.Struct, frozen=True, tag=True):
    """A trouble that is certain."""

    trouble: Trouble


Record: TypeAlias = Unexplained | Misaddressed | Deadlock | Life


class KernelWitness:
    """The `Witness` of any number of kernels. It gives its records to `note`, with all known secrets masked."""

    def __init__(
        self,
        note: Callable[[Record], None],
        now_s: Callable[[], float],
        note_unread: Callable[[Trouble, Callable[[], bool]], None] = lambda _trouble, _is_read: None,
    ) -> None:
        self._note = note
        self._note_unread = note_unread  # only simulated actors have such errors
        self._now_s = now_s
        Secret.on_reveal = hide  # `Secret.masked` would change the errors that actors get, and so a seed's hash

    def raised(self, actor: str, where: str, error: BaseException, text: str = "") -> None:
        """Note an exception that has left the code of an actor, unless it is explained."""
        has_timed_out = where == "step" and error.__traceback__ is None  # the step has raised nothing
        if not (has_timed_out or is_explained(error)):
            detail = detail_of(text or text_of(error))
            self._note(Unexplained(exception_trouble(actor, where, error, detail, self._now_s())))

    def raised_unread(self, actor: str, where: str, error: BaseException, is_read: Callable[[], bool]) -> None:
        """Note an exception that counts unless the actor reads it before the run ends."""
        if not is_explained(error):
            trouble = exception_trouble(actor, where, error, detail_of(text_of(error)), self._now_s())
            self._note_unread(trouble, is_read)

    def erred(self, actor: str, name: str, what: str, detail: str = "") -> None:
        """Note a mistake of an actor that is no exception."""
        trouble = Trouble(
            sort="mistake",
            kind=f"{node_of(actor)} {what}",
            what=f"{masked_text(actor)} {what}",
            allow=(name,),
            actor=actor,
            at_s=self._now_s(),
            detail=detail_of(detail),
        )
        self._note(Unexplained(trouble))

    def undelivered(self, reason: str, message: str, sender: str, target: str, count: int, detail: str = "") -> None:
        """Note dead letters, unless their reason explains them."""
        is_own_topic = target.startswith(f"{sender}.")  # a durable publisher has stopped before its commit
        if reason in EXPLAINED_REASONS or (reason in AWAY_REASONS and (target[:1] == "@" or is_own_topic)):
            return
        source = f" from {sender}" if sender else ""
        trouble = Trouble(
            sort="dead_letter",
            kind=f"{message} for {node_of(target)} is {'lost' if reason in AWAY_REASONS else reason}",
            what=masked_text(f"{message}{source} to {target} became a dead letter ({reason})"),
            allow=(message,),
            actor=target,
            count=count,
            at_s=self._now_s(),
            detail=detail_of(detail),
        )
        self._note(Misaddressed(target, trouble) if reason in AWAY_REASONS else Unexplained(trouble))

    def created(self, actor: str, settings: Mapping[str, Any]) -> None:
        """Note that an actor exists."""
        hide_settings(settings)
        self._note(Life(actor))

    def quit(self, node: str) -> None:
        """Note that a node has stopped by itself."""
        self._note(Life(node, has_quit=True))

    def run_waits(self, actor: str, signals: str | None, place: str) -> None:
        """Note that the run of a workflow waits, if nothing can wake it."""
        if signals == "":
            node = node_of(actor)
            trouble = Trouble(
                sort="straggler",
                kind=f"a run of {node} awaits nothing that could come",
                what=f"{masked_text(actor)} began to await nothing that could come",
                allow=(node,),
                actor=actor,
                at_s=self._now_s(),
                detail=f"its tasks wait at {place}",
            )
            self._note(Deadlock(trouble))

    def run_ended(self, actor: str) -> None:
        """Note that the run of a workflow has ended or was cancelled."""
        self._note(Life(actor, is_run=True))


def is_explained(error: BaseException, causes_left: int = CAUSES_MAX) -> bool:
    """Return whether an exception or its cause is a refusal, a failed ask, or an error that a fault has injected."""
    if isinstance(error, Refused | DiskFailed) or inspect.getattr_static(error, "_is_refusal", False):
        return True
    if isinstance(error, Failure) and _is_failed_ask(error):
        return True
    if not causes_left:
        return False
    if isinstance(error, BaseExceptionGroup) and all(is_explained(each, causes_left - 1) for each in error.exceptions):
        return True
    return error.__cause__ is not None and is_explained(error.__cause__, causes_left - 1)


def _is_failed_ask(error: Failure) -> bool:
    """Return whether a failure is the outcome of an ask. Some classes, such as a user's, have other sources, too."""
    if is_own_module(type(error).__module__) and type(error).__name__ not in RAISED_LOCALLY:
        return True
    return any(frame.f_code is Wait.__await__.__code__ for frame, _ in traceback.walk_tb(error.__traceback__))


def exception_trouble(actor: str, where: str, error: BaseException, detail: str, at_s: float | None) -> Trouble:
    """Describe an exception. Exceptions of one class from one function are of one kind, whatever its line is now."""
    stack = [
        StackCall(frame.f_code.co_filename, line, frame.f_code.co_qualname)
        for frame, line in traceback.walk_tb(error.__traceback__)
    ]
    calls = users_calls(reversed(stack)) or _shipped_calls(stack)
    names = _class_names(type(error))
    if calls:
        file, _, _ = calls[0].rpartition(":")
        origin = f"{function_names(calls[:1])[-1]} ({file})"
        place = _library_place(stack, calls[0]) + place_of(calls[0])
    else:
        origin = f"{where} of {node_of(actor)}"
        place = "a handler" if where == "handler" else where.removesuffix("_parked")
    return Trouble(
        sort="exception",
        kind=f"{names[0]} in {origin}",
        what=f"{actor} raised {names[0]}",
        allow=(*names, *(function_names(calls) or [f"{where}()"])),
        actor=actor,
        at_s=at_s,
        place=place,
        detail=detail,
    )


def _library_place(stack: list[StackCall], users_call: str) -> str:
    """Name the line of a library that has raised on an event loop of zactor, as in an `AsyncioActor`."""
    if not any(is_own_file(each.file) and "/zactor/sansio/loop/" in each.file for each in stack):
        return ""
    innermost = next(call for each in reversed(stack) for call in users_calls([each]))
    return "" if innermost == users_call else f"{place_of(innermost)}, called from "


def _shipped_calls(stack: list[StackCall]) -> list[str]:
    """Describe the last call as `users_calls` would, if that is in one of the shipped kinds."""
    shipped = [each for each in stack[-1:] if is_own_file(each.file) and "/nodes/" in each.file]
    return [f"{each.file.rpartition('/')[2]}:{each.line} in {each.function}" for each in shipped]


def _class_names(kind: type[BaseException]) -> list[str]:
    """Return the names of a class and its bases. A name such as `struct.error` says nothing without its module."""
    names = []
    for each in kind.__mro__[:-1]:
        whole = f"{str(each.__module__).removeprefix('_')}.{each.__name__}"
        if each.__name__ in ("error", "Error"):
            names += [whole, each.__name__]
        else:
            names += [each.__name__] if each.__module__ == "builtins" else [each.__name__, whole]
    return names


def text_of(error: BaseException) -> str:
    """Return the text of an exception, also if its `__str__` raises."""
    try:
        return str(error)
    except Exception:  # its `__str__` is people's code
        return "<exception str() failed>"
