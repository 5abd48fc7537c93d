"""The outcome of a replay, and the exception that ends a replay at a difference."""

from __future__ import annotations

from typing import Any, NamedTuple

import msgspec

from zactor.kernel.cell import Mail
from zactor.logs.reading.blame import batch_size, is_in_hook
from zactor.message import format_id

FAILURES_SHOWN = 3

AN_INPUT = "an input"
"""The `output` of a difference at which a recorded input could not be fed to the actor."""


class Difference(msgspec.Struct, frozen=True):
    """The first output of a replay that differs from the recording, described for people."""

    output: str
    recorded: str
    replayed: str
    handling: str
    """The message or other input that was being handled."""
    where: str
    """File, line and name of the code that made the output, or else of the handler. Empty if neither is known."""


class ReplayOutcome(msgspec.Struct, frozen=True):
    """The result of a replay: how much was fed and compared, and the first difference."""

    node: str
    inputs: int
    outputs: int
    """How many outputs were compared and matched the recording."""
    unknown: int
    """How many outputs could not be compared, for example messages that no receiver had taken yet."""
    difference: Difference | None = None
    unkept: str = ""
    """Describes the first input that was not recorded in full. That gap may explain a later difference."""
    stopped_at: str = ""
    """The actor's state as text, if the replay stopped before a message."""
    failures: tuple[str, ...] = ()
    """The first exceptions that handlers raised, each with the message that was being handled."""
    failure_count: int = 0
    has_new_failure: bool = False
    """Whether a handler raised after the last recorded output. That exception may have ended the real process."""


class _Parts(NamedTuple):
    output: str
    recorded: str
    replayed: str


class Differs(BaseException):
    """Raised when an output differs from the recording. A `BaseException`, so that handlers do not catch it."""

    def __init__(self, output: str, recorded: str, replayed: str, cause: int = 0) -> None:
        super().__init__(output)
        self.parts = _Parts(output, recorded, replayed)
        # the id of the message that should have caused the output, if that is not the current message
        self.cause = cause


class Stopped(BaseException):
    """Raised to end a replay where the user wants to stop."""


class Failures:
    """Counts the exceptions of handlers in a replay, and keeps the texts of the first few."""

    def __init__(self) -> None:
        self.first: list[str] = []
        self.count = 0
        self.has_new = False
        self._last = ""

    def add(self, mail: Mail, event: str, fields: dict[str, Any], *, is_new: bool) -> None:
        """Count a failure that a replayed actor has logged, and keep a line about it if it is among the first few.

        `is_new` means that the recording lacks this log event, and sets `has_new`.
        """
        self.count += 1
        self._last = str(fields["error"]).partition("\n")[0]
        self.has_new |= is_new
        if len(self.first) < FAILURES_SHOWN:
            during = fields.get("where", event)
            if mail.id and not is_in_hook(fields):
                during = f"{type(mail.message).__name__} {format_id(mail.id)}"
            if batch_size(fields) > 1:
                during = f"the batch of {batch_size(fields)} that begins with {during}"
            self.first.append(f"{during}: {fields['error']}".partition("\n")[0])

    def take_last(self) -> str:
        """Return the first line of the last failure since the last call, or ""."""
        last = self._last
        self._last = ""
        return last
