"""The words for a request's outcome, for the reasons of its time, and for the fates of its messages."""

from __future__ import annotations

from collections.abc import Iterator

from zactor.debug.display.formatting import Contents
from zactor.debug.display.plain import decoded
from zactor.debug.request.delays import DOUBT_NS
from zactor.debug.request.model import (
    DelayReason,
    FoldSort,
    PartSort,
    TracedRequest,
)
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.verdicts import BAD_FATES, Fate
from zactor.logs.reading.blame import ROUTINE_ERRORS
from zactor.recording.values import LostValue
from zactor.values.texts.phrases import counted, cut_after, span_text
from zactor.values.texts.text import one_line

REASONS_MAX = 3

SORT_WORDS: dict[PartSort, str] = {
    "way": "on the way",
    "mailbox": "waiting",
    "busy": "busy process",
    "stalled": "process stood still",
    "queue": "balancer's queue",
    "code": "own code",
    "thread": "thread",
    "io": "I/O",
    "sleep": "sleep",
    "sync": "disk sync",
    "unknown": "unknown",
}

_MARKS: dict[Fate, str] = {
    "refused": "REFUSED",
    "failed": "FAILED",
    "lost": "LOST",
    "crashed": "CRASHED",
    "cancelled": "cancelled",
    "waiting": "still waiting",
    "running": "still running",
}

_ENDS: dict[Fate, str] = {
    "refused": "was refused",
    "failed": "failed",
    "lost": "was lost",
    "crashed": "was ended by a crash",
    "cancelled": "was cancelled",
    "waiting": "is still waiting",
    "running": "is still running",
}

_FOLDS: dict[FoldSort, tuple[str, str]] = {
    "inner": ("inner message of zactor's systems", "inner messages of zactor's systems"),
    "ticks": ("message of a repeating timer", "messages of repeating timers"),
    "alike": ("alike message", "alike messages"),
    "causes": ("earlier cause", "earlier causes"),
    "more": ("further message", "further messages"),
}


def message_text(message: RunMessage, contents: Contents, length_max: int = 60) -> str:
    """Return a message's name with the fields that the recording has."""
    if not message.wire:
        return "(in no recording)"
    if message.body is None or isinstance(decoded(message.body), LostValue):
        return message.name
    name, _, fields = contents.text(message.kind, message.body, (message.target, message.sender)).partition("(")
    return one_line(f"{name}({cut_after(fields[:-1], length_max)})")


def outcome_of(request: TracedRequest) -> str:
    """Return the words that follow the request's text: `took 769 ms, and answered 360`."""
    subject = request.subject
    span = span_text(request.end_ns - request.start_ns)
    if subject.fate in _ENDS:
        words = f"{_ENDS[subject.fate]} after {span}" if request.is_exact else _ENDS[subject.fate]
        return f"{words}: {subject.note}".partition("\n")[0] if subject.note else words
    took = f"took {span}" if request.is_exact else f"took at least {span}"
    if request.outcome == "failed":
        return f"{took}, and failed in an effect"
    if subject.fate == "unknown":
        return f"{took}, and its end is unknown{subject.note.removeprefix('not known')}"
    if request.outcome == "unanswered":
        return f"was handled, and its effects go on after {span}"
    if request.outcome == "unknown":
        return f"{took}, and was handled, but the end of an effect is unknown"
    if subject.answer is not None:
        return f"{took}, and answered {subject.answer}"
    return f"{took}, and was {subject.fate}{subject.note and f': {subject.note}'}"


def _effects(request: TracedRequest) -> list[RunMessage]:
    return [each for each in request.messages if each.depth > request.subject.depth]


def first_trouble(request: TracedRequest) -> RunMessage | None:
    """Return the effect at which things went wrong first: one that ended badly, while none of its own effects did."""
    bad = [each for each in _effects(request) if each.fate in BAD_FATES and not each.is_inner]
    causes = {each.cause for each in bad}
    origins = [each for each in bad if each.id not in causes]
    return min(origins, key=lambda each: (each.fate != "crashed", each.end_ns or 0), default=None)


def trouble_text(trouble: RunMessage) -> str:
    """Return where and how a message has ended badly: `Order at clerk/1 (shop.py:31) FAILED: KeyError`."""
    place = trouble.place and f" ({trouble.place})"
    return f"{trouble.name} at {trouble.target}{place} {note_of(trouble)}"


def notable_ns(request: TracedRequest) -> int:
    """Return the least time of the critical path that gets a sentence, and keeps its message from being folded."""
    return max(DOUBT_NS, (request.end_ns - request.start_ns) // 6)


def main_reasons(request: TracedRequest) -> list[DelayReason]:
    """Return the largest reason, and the next ones if they matter."""
    least_ns = notable_ns(request)
    others = [*request.reasons[1:REASONS_MAX], request.uncounted]
    return request.reasons[:1] + [each for each in others if each is not None and each.span_ns >= least_ns]


def with_causes(reason: DelayReason) -> Iterator[tuple[str, DelayReason]]:
    """Yield a reason and the reasons behind it, each with the words that join it to the one before."""
    yield "", reason
    while reason.because is not None:
        yield "which spent " if reason.count == 1 else "of which one spent ", reason.because
        reason = reason.because


def reason_text(reason: DelayReason, length_max: int = 60) -> str:
    """Return a reason as `748 ms waiting at pricer, behind report() (shop.py:60)`. `length_max` limits the message."""
    part = reason.part
    message = part.message
    node = part.node
    what = ""
    if message is not None:
        what = call_cut(message.text, length_max) if reason.count == 1 else f"{reason.count:,} x {message.name}"
        if message.is_batched and reason.count == 1:  # any other message of that batch may be the slow one
            what = f"the batch with {what}"
        if part.sort == "busy":
            what += f" of {message.node}"
        elif part.sort == "code":
            node = message.node
        if place := part.line or message.place:
            what += f" ({place})"
    detail = part.detail and f", {part.detail}"
    serving = what and f", for {what}"
    if part.sort in ("mailbox", "busy"):
        words = f"waiting at {node}" if part.sort == "mailbox" else f"waiting for the process of {node}"
        if message is not None and reason.count > 1:  # a short turn names only its last message, so no count is sure
            what = what.replace(f"{reason.count:,} x", f"at least {reason.count:,} x", 1)
        words += f", behind {what}{reason.sender and f', most from {reason.sender}'}" if what else detail
    elif part.sort == "way":
        words = "on the way between actors" if reason.count > 1 else f"on the way to {node}{detail}"
        if reason.count == 1 and not detail and part.end_ns - part.start_ns > DOUBT_NS:
            words += ": in the network, or a process did not get to run"
    else:
        behind = f"behind work like {what}" if what else "waiting for a worker"
        meanwhile = "outside of any handler"
        if part.detail:
            meanwhile = f"while {part.detail} ran{part.line and f' ({part.line})'}"
        words = {
            "stalled": f"waiting for the process of {node}, which stood still {meanwhile}",
            "queue": f"in the queue of the balancer {node}, {behind}",
            "code": f"in own code at {node}, in {what or part.detail or 'a handler'}",
            "thread": f"in a thread at {node}, running {part.detail}{serving}",
            "io": f"in I/O at {node}{detail or ', with a file'}{serving}",
            "sleep": f"in a sleep at {node}{detail}{what and f', in {what}'}",
            "sync": f"in a disk sync at {node}{detail}{serving}",
            "unknown": f"unknown{node and f', at {node}'}{part.detail and f': {part.detail}'}",
        }[part.sort]
    return f"{span_text(reason.span_ns)} {words}"


def call_cut(text: str, length_max: int) -> str:
    """Shorten the fields in the text of a message. Its name stays whole."""
    if len(text) <= length_max or "(" not in text or text.endswith("()"):
        return text
    return f"{text[: max(text.index('(') + 1, length_max - 4)]}...)"


def mark_of(message: RunMessage) -> str:
    """Return the fate of a message in a word or two, or "" if nothing is unusual."""
    return _MARKS.get(message.fate) or ROUTINE_ERRORS.get(message.error, "")


def note_of(message: RunMessage) -> str:
    """Return the fate of a message in one line, or "" if nothing is unusual."""
    mark = _MARKS.get(message.fate, "")
    return ": ".join(filter(None, (mark, message.note))).partition("\n")[0]


def folds_text(folds: dict[FoldSort, int]) -> str:
    """Return what was folded: `31 inner messages of zactor's systems`."""
    return ", ".join(counted(count, *_FOLDS[sort]) for sort, count in folds.items())
