"""The outcome of a replay, and the exception with which it ends at a difference."""

from __future__ import annotations

from typing import Any

import msgspec

from zactor.debug.blame import batch_size, is_in_hook
from zactor.kernel.cell import Mail
from zactor.message import format_id

FAILURES_SHOWN = 3


class Difference(msgspec.Struct, frozen=True):
    """The first output that is not as it was recorded. Texts are for people."""

    output: str
    recorded: str
    replayed: str
    handling: str
    """The message or other input that was being handled."""
    where: str
    """File, line and name of the code that did it, or of the handler; empty when neither is known."""


class ReplayOutcome(msgspec.Struct, frozen=True):
    """The result of a replay: how much was fed and compared, and the first difference."""

    node: str
    inputs: int
    outputs: int
    """Outputs that were compared and were as recorded."""
    unknown: int
    """Messages and answers of which the recording does not know what they were: nobody had taken them."""
    difference: Difference | None = None
    unkept: str = ""
    """The first input of which not everything was kept: a difference after it may be due to that."""
    stopped_at: str = ""
    """The state before the message that it was to stop at."""
    failures: tuple[str, ...] = ()
    """The first exceptions of its handlers, each with its message."""
    failure_count: int = 0
    has_new_failure: bool = False
    """Whether a handler raised where the recording ends: in the run, its process may have ended by that."""


class Differs(BaseException):
    """Ends a replay at once; no handler catches it."""

    def __init__(self, output: str, recorded: str, replayed: str, cause: int = 0) -> None:
        super().__init__(output)
        self.parts = (output, recorded, replayed)
        self.cause = cause  # the id of the message that should have led to it, when it is not the one being handled


class Failures:
    """Counts the exceptions of handlers in a replay, and keeps the texts of the first ones."""

    def __init__(self) -> None:
        self.first: list[str] = []
        self.count = 0
        self.has_new = False

    def add(self, mail: Mail, event: str, fields: dict[str, Any], *, is_new: bool) -> None:
        """Add the event that reports one. `is_new`: the recording does not have it."""
        self.count += 1
        self.has_new |= is_new
        if len(self.first) < FAILURES_SHOWN:
            during = fields.get("where", event)
            if mail.id and not is_in_hook(fields):
                during = f"{type(mail.message).__name__} {format_id(mail.id)}"
            if batch_size(fields) > 1:
                during = f"the batch of {batch_size(fields)} that begins with {during}"
            self.first.append(f"{during}: {fields['error']}".partition("\n")[0])
