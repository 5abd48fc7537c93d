"""The names of the fields in a recording's rows. `file.py` has the entries that hold these rows.

A row is a plain list on disk. The recorder writes plain tuples, since a named tuple would cost a Python call for each
message. A reader gives a row its names with `named`. Fields are only ever added at the end of a row.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple, TypeVar

Row = TypeVar("Row", bound=NamedTuple)


def named(kind: type[Row], values: Sequence[Any]) -> Row:
    """Return a row with the names of its fields, without the fields of later versions. Raises TypeError if short."""
    make: Any = kind
    row: Row = make(*values[: len(kind._fields)])
    return row


class TurnStart(NamedTuple):
    """The counters and clocks of the kernel when a turn begins."""

    sequence: int  # the last id that the process has used
    token: int  # the last number of a timer or an operation
    stamp: int  # the hybrid logical clock
    now_ns: int


class MailRow(NamedTuple):
    """A message from the same process. `ask` is an `AskRow`, or None for a tell."""

    id: int
    cause: int
    root: int
    sender: str | None
    wire: str
    body: Any
    ask: Any = None
    pieces: Sequence[bytes] = ()


class AskRow(NamedTuple):
    """The part of a `MailRow` that only an ask has. `chain` ends with the asker."""

    deadline_ns: int
    chain: Any
    is_idempotent: bool = False
    flags: int = 0
    is_stream: bool = False


class RoutedRow(NamedTuple):
    """A message that the router has taken, with the counters of the kernel afterwards."""

    sequence: int
    token: int
    mail: list[Any]  # a `MailRow`

    @classmethod
    def of(cls, values: list[Any]) -> RoutedRow:
        """Name the values of a `ROUTED` input, in which the fields of the message simply follow the counters."""
        sequence, token, *mail = values
        return cls(sequence, token, mail)


class TimerRow(NamedTuple):
    """A timer or a notice. For a durable actor, `due` has wire name and body of the `Due` that woke the actor."""

    cause: int
    root: int
    sender: str | None
    wire: str
    body: Any
    id: int
    due: Any = None


class BootRow(NamedTuple):
    """The making of an actor's object. Only a restart has an `rng_state`, and only a ring a `mailbox`."""

    module: str
    kind: str
    generation: int
    given: Any  # the settings and links
    rng_state: Any
    mailbox: list[Any] | None


class ResultRow(NamedTuple):
    """The result of the ask or the operation with the number `id`.

    `how` is "error", "value" for an operation, "reply" for an answer in a frame, "answer" for a local answer, or
    "opaque" for a local answer that stayed undecoded.
    """

    id: int
    how: str
    content: Any = None
    pieces: Sequence[bytes] = ()


class SyncRow(NamedTuple):
    """The end of a sync of the disk, with the ids of the message whose handler has asked for the sync."""

    write_id: int | None
    error: Any
    id: int
    cause: int
    root: int


class RefusalRow(NamedTuple):
    """The reason why the message with this id found its target full, or could not be sent."""

    id: int
    reason: Any
