"""A learner: it finds out which value is chosen, and tells others ("Paxos Made Simple", 2.3).

A value is chosen when a quorum of acceptors has accepted it in one ballot, even if no one knows it yet.
"""

from __future__ import annotations

from collections.abc import Sequence

from zactor.sansio.effects import Effect, Note, Send

from .decree import Accepted, Chosen, Proposal, WhatAccepted
from .quorums import Quorums


class Learner:
    """One learner, which reports to `others`. `chosen`: the last proposal that it saw chosen."""

    def __init__(self, quorums: Quorums, others: Sequence[str]) -> None:
        self.quorums = quorums
        self.others = others
        self.chosen: Proposal | None = None
        self._accepted: dict[str, Proposal] = {}  # by acceptor, its last one

    def on_start(self) -> list[Effect]:
        """Ask for proposals that were accepted while the learner was not running."""
        return [Send(acceptor, WhatAccepted()) for acceptor in self.quorums.acceptors]

    def on_accepted(self, source: str, message: Accepted) -> list[Effect]:
        """Count the acceptors of that proposal. Report it each time that it is chosen: a proposer waits for that."""
        proposal = message.proposal
        known = self._accepted.get(source)
        if known is not None and proposal.ballot <= known.ballot:
            return []
        self._accepted[source] = proposal
        by = [acceptor for acceptor, accepted in self._accepted.items() if accepted == proposal]
        if proposal == self.chosen or not self.quorums.has_phase2(by):
            return []
        assert self.chosen is None or self.chosen.value == proposal.value, "P2: a value is chosen once"
        self.chosen = proposal
        because = f"{' and '.join(by)} have accepted it in ballot {proposal.ballot}"
        note = Note("value_chosen", {"value": proposal.value, "because": because, "rule": "Paxos 2.3"})
        return [note, *(Send(other, Chosen(value=proposal.value)) for other in self.others)]
