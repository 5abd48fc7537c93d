"""The plain facts that the measures of a profile take, and the lines that they give. Times count from 1970."""

from __future__ import annotations

from typing import Literal, TypeAlias

import msgspec

from zactor.debug.display.formatting import Contents
from zactor.debug.runs.run_message import RunMessage

SECOND_NS = 10**9

Measure: TypeAlias = Literal["traffic", "cpu", "slow", "errors", "size", "timers", "topics", "warnings"]


class ProfileSpan(msgspec.Struct, frozen=True):
    """The present lasts from `middle_ns` to `end_ns`, and the time before from `start_ns` to `middle_ns`."""

    start_ns: int
    middle_ns: int
    end_ns: int


class MessageStream(msgspec.Struct):
    """The messages of one name to one node, with its replicas and children, oldest first. Rates are per second."""

    node: str
    name: str
    now: list[RunMessage]
    before: list[RunMessage]
    rate: float
    rate_before: float | None  # None if that time was not read

    def __str__(self) -> str:
        return f"{self.name} at {self.node}"


class MessageWindow(msgspec.Struct):
    """The messages of a span, without those inside of zactor's own systems. The busiest stream comes first."""

    streams: list[MessageStream]
    by_id: dict[int, RunMessage]
    contents: Contents


class ProfileLine(msgspec.Struct, frozen=True):
    """One extreme of a measure, at the node or process `subject`. `now` is its size, in the unit that the text has."""

    measure: Measure
    subject: str
    text: str
    now: float
    before: float | None = None


class RunProfile(msgspec.Struct):
    """The profile of the `span_ns` up to `end_ns`. Of the lines of one measure, the most important comes first."""

    end_ns: int
    span_ns: int
    before_ns: int
    lines: list[ProfileLine]
    left_out: list[str]


def age_text(span_ns: int) -> str:
    """Return a long time roughly: `18 s`, `4 min`."""
    seconds = max(0, span_ns) / SECOND_NS
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"
