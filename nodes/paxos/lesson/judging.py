"""Checks of the lesson: at most one value is chosen, and users are told no other one."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from zactor.actor import Actor
from zactor.judges.history import Operation
from zactor.judges.subjects import about
from zactor.judges.verdict import Verdict

from ..decree import Proposal
from ..quorums import Quorums
from .actors import LessonAcceptor, LessonLearner


@about(LessonLearner, LessonAcceptor)
class OneValue:
    """An invariant: at most one value is chosen. Quorums are counted from the acceptors' states alone."""

    def __init__(self) -> None:
        self._accepted: dict[Proposal, set[str]] = {}
        self._quorums: Quorums | None = None
        self._chosen: Proposal | None = None

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Describe two chosen values."""
        for name, actor in actors.items():
            if isinstance(actor, LessonLearner):
                self._quorums = actor.quorums
            if isinstance(actor, LessonAcceptor) and actor.memory.accepted is not None:
                self._accepted.setdefault(actor.memory.accepted, set()).add(name)
        if self._quorums is None:
            return None
        for proposal, names in self._accepted.items():
            if self._quorums.has_phase2(names):
                chosen = self._chosen or proposal
                self._chosen = chosen
                if proposal.value != chosen.value:
                    first = f"{chosen.value} in ballot {chosen.ballot}"
                    return f"P2: two values are chosen, {first} and {proposal.value} in ballot {proposal.ballot}"
        return None


def judge_answers(operations: Sequence[Operation]) -> Verdict:
    """Judge the answers to users: all name the same value, or say that none is known."""
    told = [each for each in operations if each.call.result is not None]
    if not told:
        return Verdict("unknown", "nobody was told of a value")
    first, *others = told
    for operation in others:
        if operation.call.result != first.call.result:
            return Verdict("violation", "users were told of two values", (first, operation))
    return Verdict("ok", f"{len(told)} answers name {first.call.result!r}, and none another")
