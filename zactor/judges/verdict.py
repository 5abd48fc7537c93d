"""The verdict of a judge, and the text in which commands print a verdict."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Literal

import msgspec

from zactor.judges.history import Operation
from zactor.values.texts.widths import padded_to, width_of

Word = Literal["ok", "violation", "unknown"]

SHOWN_MAX = 20
"""The most operations of a counterexample that are printed."""


class Verdict(msgspec.Struct, frozen=True):
    """The result of a checker: `word` is "ok", "violation" or "unknown", and `because` gives the reason in a sentence.

    For a violation, `evidence` lists the operations that contradict each other, in the order in which they were
    invoked.
    """

    word: Word
    because: str
    evidence: tuple[Operation, ...] = ()


class VerdictWithTexts(Verdict, frozen=True):
    """A verdict with a text for each operation of the evidence. The report shows that text instead of the call."""

    call_texts: tuple[str, ...] = ()


def lines(verdict: Verdict) -> Iterator[str]:
    """Yield the lines that show a verdict: the reason, and a table of the evidence with a timeline."""
    yield f"{verdict.word}: {verdict.because}"
    if not verdict.evidence:
        return
    shown = verdict.evidence[:SHOWN_MAX]
    texts = verdict.call_texts if isinstance(verdict, VerdictWithTexts) else [str(each.call) for each in shown]
    rows = [("OPERATION", "CLIENT", "FROM", "TO", ""), *map(_row, shown, texts)]
    widths = [max(width_of(row[column]) for row in rows) for column in range(len(rows[0]))]
    for row, bar in zip(rows, ["", *_timeline(shown)], strict=True):
        yield "  ".join((*map(padded_to, row, widths), bar)).rstrip()
    if len(verdict.evidence) > SHOWN_MAX:
        yield f"... and {len(verdict.evidence) - SHOWN_MAX} more"


def _row(operation: Operation, call_text: str) -> tuple[str, ...]:
    to = "?" if operation.completed is None else _seconds(operation.ended_ns or 0)
    return str(operation.id), operation.client, _seconds(operation.invoked_ns), to, call_text


def _seconds(at_ns: int) -> str:
    return f"{at_ns / 1e9:.6f} s"


def _timeline(operations: Sequence[Operation]) -> list[str]:
    """Draw a bar for each operation, from invocation to answer. Each event has its own column, whatever its time is."""
    answers = [operation.completed for operation in operations if operation.completed is not None]
    events = sorted([operation.invoked for operation in operations] + answers)
    column = {event: 2 * index for index, event in enumerate(events)}
    bars = []
    for operation in operations:
        first = column[operation.invoked]
        last = 2 * len(events) if operation.completed is None else column[operation.completed]
        closing = "..." if operation.completed is None else "|"
        bars.append(" " * first + "|" + "-" * (last - first - 1) + closing)
    return bars
