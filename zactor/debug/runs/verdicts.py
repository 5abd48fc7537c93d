"""Decides the fate of a message: `verdict_of`. `join.py` gathers the facts and stores the verdict, and no tool judges.

The asker's view comes first: a request whose asker has stopped waiting has failed, whatever its handler did later.
"""

from __future__ import annotations

from typing import Literal, NamedTuple, TypeAlias

import msgspec

from zactor.debug.display.formatting import short_name
from zactor.errors import ActorFailed
from zactor.logs.reading.blame import CANCELLATIONS, ROUTINE_ERRORS, TIMEOUTS, is_refusal

Fate: TypeAlias = Literal[
    "answered", "handled", "refused", "failed", "cancelled", "lost", "waiting", "running", "crashed", "unknown"
]
"""How a message has ended. A tell is `handled` where an ask is `answered`. A redirection is an answer."""

BAD_FATES: tuple[Fate, ...] = ("failed", "lost", "crashed")
OPEN_FATES: tuple[Fate, ...] = ("waiting", "running")

OLDER = "an older zactor did not record the ends of turns"

EXPIRED = "no answer before its deadline"

Stage: TypeAlias = Literal[
    "unsent", "leaderless", "sent", "queued", "begun", "dropped", "cancelled", "abandoned", "returned", "answered"
]
"""How far a message is seen to have got. A `leaderless` one waits for a shard, and a restart has `abandoned` one."""

_WAITING: dict[Stage, str] = {
    "unsent": "not sent: the connection is not open",
    "sent": "not seen to arrive so far",
    "queued": "in the mailbox",
}

_CUT_SHORT: dict[Stage, str] = _WAITING | {
    "sent": "in flight when the run ended",
    "queued": "in the mailbox when the run ended",
}

_LOST: dict[Stage, str] = {
    "sent": "it was not seen to arrive",
    "queued": "it was still waiting when the recording ended",
    "dropped": "it came, and was dropped",
    "abandoned": "a restart of its actor has ended its handler",
}


class MessageFacts(msgspec.Struct, gc=False):
    """What the recordings and the logs have of a message."""

    stage: Stage
    is_ask: bool = False
    is_kept: bool = False
    """Whether this is a tell between durable actors, which is repeated if this attempt fails."""
    error: str = ""
    """The wire name of the error that the asker got, or else of the one that was sent to the asker."""
    failure: str = ""
    """The text of that error, or of the exception that the handler has raised."""
    refusal: str = ""
    """The text of a `Refused` that no asker got."""
    dead_letter: str = ""
    """The reason for which the log calls the message lost."""
    has_expired: bool = False
    """Whether the deadline of an asker that is not recorded has passed without an answer."""
    may_have_expired: bool = False
    """Whether that deadline has passed by the asker's own clock, which no recording confirms."""
    crash: str = ""
    """How the process died before the message had ended."""
    goes_on: bool = False
    """Whether the message may still get further, since its run goes on, or a simulation has simply ended."""
    is_simulated: bool = False
    """Whether the run is a simulation. That has always ended when somebody reads it."""
    gap: str = ""
    """Why the recordings do not show what followed `stage`."""


class Verdict(NamedTuple):
    """A fate, and the error or the other words that explain it."""

    fate: Fate
    note: str = ""


def verdict_of(facts: MessageFacts) -> Verdict:
    """Return the fate of a message."""
    verdict = _by_error(facts) or _by_stage(facts)
    if facts.is_kept and verdict.fate == "lost":
        return Verdict("waiting", "not delivered yet: its sender keeps it")
    if facts.may_have_expired and not facts.has_expired and verdict.fate in ("answered", "refused"):
        return Verdict("unknown", "not known: by its sender's clock, the answer came after the deadline")
    if not facts.has_expired or facts.is_kept or facts.error in TIMEOUTS:
        return verdict
    later = ""
    if verdict.fate in ("failed", "crashed"):
        later = f"; then {verdict.note}"
    elif verdict.fate in OPEN_FATES:
        later = f"; it is still {verdict.fate}"
    return Verdict("failed", EXPIRED + later)


def _by_error(facts: MessageFacts) -> Verdict | None:
    error = facts.error
    failure = facts.failure
    if not (error or failure or facts.crash or facts.dead_letter or facts.refusal):
        return None
    has_raised = bool(failure) and error in ("", ActorFailed.wire)
    if error in TIMEOUTS:
        return Verdict("failed", f"{short_name(error)}: no answer in time")
    if facts.crash and not has_raised:
        return Verdict("crashed", facts.crash)
    if error in CANCELLATIONS:
        return Verdict("cancelled")
    if facts.dead_letter and (error or facts.stage != "answered"):
        return Verdict("lost", facts.dead_letter)
    if error in ROUTINE_ERRORS:
        return Verdict("answered", f"{ROUTINE_ERRORS[error]}: {failure}")
    if is_refusal(error) or (facts.refusal and failure in ("", facts.refusal)):
        return Verdict("refused", facts.refusal or failure)
    if error or failure:
        return Verdict("failed", failure if has_raised else f"{short_name(error)}: {failure}")
    return None


def _by_stage(facts: MessageFacts) -> Verdict:
    stage = facts.stage
    if stage == "answered":
        return Verdict("answered" if facts.is_ask and not facts.is_kept else "handled")
    if stage == "cancelled":
        return Verdict("cancelled")
    if stage == "leaderless":
        return Verdict("waiting", "not delivered: its shard had no leader")
    if stage in ("dropped", "abandoned"):
        return Verdict("lost", _LOST[stage])
    if facts.gap:
        return Verdict("unknown", f"not known: {facts.gap}")
    if stage == "returned":
        return Verdict("handled")
    if facts.goes_on:
        notes = _CUT_SHORT if facts.is_simulated else _WAITING
        return Verdict("running") if stage == "begun" else Verdict("waiting", notes[stage])
    if stage == "begun":
        return Verdict("unknown", "not known: the recording does not show its end")
    return Verdict("lost", _LOST[stage]) if stage in _LOST else Verdict("unknown", _WAITING[stage])
