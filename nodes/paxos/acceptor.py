"""An acceptor, the memory of Paxos. Read it beside "Paxos Made Simple", 2.2, phases 1 (b) and 2 (b).

A proposer has to know which values were accepted in lower ballots, and which values will still be. An acceptor can
report the past, but not predict the future. So the acceptor *promises* to accept no lower ballot any more.

The promise and the accepted proposal are saved before they are sent (2.5). If a crash could undo either, two values
could be chosen. Each method returns its effects in order, so the `Save` stands before the `Send`.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from zactor.sansio.effects import Effect, Save, Send

from .ballots import ZERO, Ballot
from .decree import Accept, Accepted, Preempted, Prepare, Promise, Proposal, WhatAccepted


class AcceptorState(msgspec.Struct, frozen=True, array_like=True):
    """The state that an acceptor must never forget."""

    promised: Ballot = ZERO
    accepted: Proposal | None = None


class Acceptor:
    """One acceptor, which reports to `learners` each proposal that it accepts."""

    def __init__(self, learners: Sequence[str], memory: AcceptorState) -> None:
        self.learners = learners
        self.promised = memory.promised
        self.accepted = memory.accepted

    def on_prepare(self, source: str, message: Prepare) -> list[Effect]:
        """Phase 1 (b): promise, unless that ballot or a higher one was promised before."""
        if message.ballot <= self.promised:
            return [Send(source, Preempted(promised=self.promised))]
        self.promised = message.ballot
        return [self._save(), Send(source, Promise(ballot=self.promised, accepted=self.accepted))]

    def on_accept(self, source: str, message: Accept) -> list[Effect]:
        """Phase 2 (b): accept, unless a higher ballot was promised (P1a)."""
        proposal = message.proposal
        if proposal.ballot < self.promised:
            return [Send(source, Preempted(promised=self.promised))]
        self.promised = proposal.ballot  # so no lower proposal can replace this one
        self.accepted = proposal
        return [self._save(), *(Send(learner, Accepted(proposal=proposal)) for learner in self.learners)]

    def on_what_accepted(self, source: str, message: WhatAccepted) -> list[Effect]:  # noqa: ARG002 - it has no fields
        """Repeat for a learner which proposal was accepted (2.3)."""
        return [] if self.accepted is None else [Send(source, Accepted(proposal=self.accepted))]

    def _save(self) -> Effect:
        return Save(AcceptorState(self.promised, self.accepted))
