"""Turns the messages of a run, or the rows of a trace, into the steps of a diagram, which `view/diagram.py` draws."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from zactor.debug.request.folding import shared_answer, shared_text
from zactor.debug.request.model import Waterfall
from zactor.debug.request.sentences import mark_of, note_of
from zactor.debug.runs.run import PROGRAMS, RunFolder
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.spans import Span
from zactor.debug.runs.verdicts import BAD_FATES
from zactor.logs.reading.blame import TIMEOUTS
from zactor.message import format_id
from zactor.values.texts.phrases import shortened
from zactor.values.texts.text import harmless

MESSAGES_MAX = 200
"""The most messages in a diagram. Nobody reads more, and Mermaid refuses long texts."""

LABEL_LENGTH_MAX = 64


class DiagramStep(NamedTuple):
    """A row of a diagram. `sort` is "message", "answer", "lost", or "note" for a text on the target's lifeline."""

    at_ns: int
    clock: str
    sort: str
    sender: str
    target: str
    text: str
    id: str = ""
    is_bad: bool = False


class _Arrow(NamedTuple):
    """A message to draw, with the texts for itself and for its answer. `depth` is its depth in a trace."""

    message: RunMessage
    text: str
    answer: str | None
    depth: int = 0


def steps_of(run: RunFolder, rows: Iterable[int]) -> list[DiagramStep]:
    """Return the diagram's steps for these messages: sends, answers, fates, and roles and faults that began."""
    messages = run.messages
    joined = messages.joined(sorted(rows))
    return _steps(run, [_Arrow(each, messages.text(row), messages.answer(row)) for row, each in joined.items()])


def steps_of_request(run: RunFolder, waterfall: Waterfall) -> list[DiagramStep]:
    """Return the steps for the rows of a trace, with the times that they have in `steps_of`."""
    messages = run.messages
    shown = [(row, messages.find(row.message.id, row.message.target)[:1]) for row in waterfall.rows if row.message.kind]
    joined = messages.joined(each for _, found in shown for each in found)
    arrows = []
    for row, found in shown:
        message = joined[found[0]] if found else row.message
        text = messages.text(found[0]) if found else message.name
        text = f"{row.times:,} x {shared_text(row, text)}" if row.times > 1 else text
        is_error = message.error and message.fate in ("answered", "refused")
        arrows.append(_Arrow(message, text, note_of(message) if is_error else shared_answer(row), row.depth))
    return _steps(run, arrows)


def _steps(run: RunFolder, arrows: list[_Arrow]) -> list[DiagramStep]:
    """Return the steps by their times, with a note for each role and fault that began meanwhile."""
    steps: list[DiagramStep] = []
    endings: list[tuple[int, list[DiagramStep]]] = []  # by depth: at one time, an answer follows those of its effects
    at_ns = run.first_ns
    sent_ns: dict[int, int] = {}
    for arrow in arrows:
        while endings and endings[-1][0] >= arrow.depth:
            steps += endings.pop()[1]
        at_ns = sent_ns[arrow.message.id] = max(arrow.message.start_ns or at_ns, sent_ns.get(arrow.message.cause, 0))
        sending, *ending = _steps_of_arrow(run, arrow, at_ns)
        steps.append(sending)
        endings.append((arrow.depth, ending))
    steps += (step for _, ending in reversed(endings) for step in ending)
    actors = {name for step in steps for name in (step.sender, step.target)}
    times = sorted(step.at_ns for step in steps)
    for span in run.spans:
        if span.node in actors and times[0] <= span.at_ns <= times[-1]:
            causes = (arrow.message.end_ns or 0 for arrow in arrows if _has_caused(run, arrow.message, span))
            note = _step_at(run, max([span.at_ns, *causes]), "note", [span.node] * 2, span.text)
            steps.append(note._replace(is_bad=span.sort not in ("lead", "role")))
    return sorted(steps, key=lambda step: step.at_ns)


def _has_caused(run: RunFolder, message: RunMessage, span: Span) -> bool:
    """Return whether a span follows from a message's failure. The stamp of its log event may be older than that."""
    if span.sort != "down" or message.error in TIMEOUTS:
        return False
    is_victim = message.fate == "crashed" and span.node in run.members.get(message.process, ())
    return (is_victim and (message.start_ns or 0) <= span.at_ns) or format_id(message.id) == span.cause


def _steps_of_arrow(run: RunFolder, arrow: _Arrow, at_ns: int) -> Iterator[DiagramStep]:
    """Yield the sending of a message, a note if its answer does not tell its fate, and its answer."""
    message = arrow.message
    ends = [message.sender, message.target]
    end_ns = message.end_ns or at_ns
    is_bad = message.fate in BAD_FATES
    text = f"timer {arrow.text}" if message.is_timer else arrow.text
    sending = _step_at(run, at_ns, "lost" if message.fate == "lost" else "message", ends, text)
    yield sending._replace(id=format_id(message.id), is_bad=is_bad)
    if is_bad or message.fate == "unknown" or (mark_of(message) and arrow.answer is None):
        yield _step_at(run, end_ns, "note", ends[1:] * 2, note_of(message))._replace(is_bad=is_bad)
    if arrow.answer is not None:
        yield _step_at(run, end_ns, "answer", ends[::-1], arrow.answer)._replace(is_bad=is_bad)


def _step_at(run: RunFolder, at_ns: int, sort: str, ends: list[str], text: str) -> DiagramStep:
    """Return a step from the first of two actors to the second, with texts that are safe to print."""
    sender, target = (PROGRAMS if run.track(name) == PROGRAMS else _line(name) for name in ends)
    return DiagramStep(at_ns, run.clock(at_ns), sort, sender, target, _line(shortened(text, LABEL_LENGTH_MAX)))


def _line(text: str) -> str:
    """Return a text in one line, without characters that a terminal obeys or that XML lacks."""
    return re.sub("[\n\t\ufffe\uffff]", lambda found: ascii(found[0])[1:-1], harmless(text))
