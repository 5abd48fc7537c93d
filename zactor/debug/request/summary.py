"""Sums up a request from the stored fates of its messages. The list of requests and a trace both use `summary_of`.

An ask is as its asker has seen it. A tell lasts until its last effect has ended, and fails with any effect that nobody
awaits. Timers, and the chatter of zactor's own systems, do not count.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from zactor.debug.request.model import Outcome
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.verdicts import BAD_FATES, OPEN_FATES, Fate

OUTCOMES: dict[Fate, Outcome] = {
    "answered": "ok",
    "handled": "ok",
    "refused": "refused",
    "cancelled": "cancelled",
    "unknown": "unknown",
}
OUTCOMES |= dict.fromkeys(BAD_FATES, "failed")
OUTCOMES |= dict.fromkeys(OPEN_FATES, "unanswered")


class RequestSummary(NamedTuple):
    """The outcome and the times of a request. `last` is the message that has ended last."""

    outcome: Outcome
    start_ns: int
    end_ns: int
    last: RunMessage
    is_exact: bool
    """False if the recordings lack the request's end, so that it may have taken longer."""


def summary_of(subject: RunMessage) -> RequestSummary:
    """Return the summary of a message whose `effects` are linked."""
    outcome = OUTCOMES[subject.fate]
    is_exact = subject.end_ns is not None and subject.fate != "unknown"
    last = subject
    start_ns = subject.start_ns or min(filter(None, (each.start_ns for each in _counted(subject))), default=0)
    end_ns = subject.end_ns or start_ns
    is_over = subject.is_awaited and subject.end_ns is not None
    outcomes = set()
    for effect in () if is_over else _counted(subject):
        if (effect.end_ns or effect.handled_ns or 0) > end_ns:
            last = effect
            end_ns = effect.end_ns or effect.handled_ns or 0
        if not (effect.is_awaited and effect.fate in BAD_FATES):
            outcomes.add(OUTCOMES[effect.fate])
    if outcome in ("ok", "unanswered", "unknown"):
        outcome = next((each for each in ("failed", "unanswered", "unknown") if each in (outcome, *outcomes)), outcome)
    return RequestSummary(outcome, start_ns, end_ns, last, is_exact and "unknown" not in outcomes)


def _counted(subject: RunMessage) -> Iterator[RunMessage]:
    waiting = [subject]
    for cause in waiting:
        for effect in cause.effects:
            is_for_client = effect.fate == "unknown" and effect.target[:1] == "@"
            if not (effect.is_timer or effect.is_inner or effect.fate == "cancelled" or is_for_client):
                waiting.append(effect)
                yield effect
