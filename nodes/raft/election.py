"""An election: one attempt of a peer to become leader (paper 5.2; thesis 9.6, 3.10).

In the paper, a candidate increments its term, votes for itself, and asks the others. But a peer that is cut off does so
again and again, and comes back with a high term that deposes a healthy leader. So a *pre-vote* comes first: the peer
asks who would vote, and no term changes. Only after a majority has said yes does the real election begin.

The candidate's own vote counts only when it is durable. Else the candidate could win, crash, and vote for another peer
in the same term. The voters' side is `Raft._on_request_vote`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.replication.consensus.election_log import VoterReason
from zactor.replication.members.identity import node_of

from .messages import RequestVote, Vote

if TYPE_CHECKING:
    from .core import Raft


class VoteTally:
    """The votes of one election, or with `is_pre` of one pre-vote."""

    def __init__(self, raft: Raft, *, is_pre: bool, is_transfer: bool, because: str) -> None:
        self._raft = raft
        self.is_pre = is_pre
        self._is_transfer = is_transfer
        self._because = because
        self._votes: dict[str, bool] = {}
        self._own_number = 0  # the save that makes the candidate's own vote durable

    def begin(self) -> None:
        """Send RequestVote to all voters (Figure 2, "Candidates")."""
        raft = self._raft
        term = raft.term + 1
        if self.is_pre:
            rule = "Raft thesis 9.6"
        else:
            rule = "Raft thesis 3.10" if self._is_transfer else "Raft 5.2"
            raft.term = term
            raft.vote_for(raft.me)
            self._own_number = raft.next_number
        raft.note_candidate(is_pre=self.is_pre, because=self._because, rule=rule)
        message = RequestVote(
            term=term,
            last_index=raft.log.last_index,
            last_term=raft.log.last_term,
            is_pre=self.is_pre,
            is_transfer=self._is_transfer,
        )
        send = raft.send_now if self.is_pre else raft.send_after
        for name in raft.members.all:
            if name != raft.me and raft.members.is_voter(name):
                send(name, message)
        if self.is_pre:
            self._count(raft.me, is_granted=True)

    def on_vote(self, source: str, message: Vote) -> None:
        """Count the answer of the voter `source`."""
        raft = self._raft
        expected = raft.term + 1 if self.is_pre else raft.term
        if message.is_pre != self.is_pre or (message.is_granted and message.term != expected):
            return  # a late answer to an earlier attempt
        self._count(source, is_granted=message.is_granted)

    def on_persisted(self, number: int) -> None:
        """Count the candidate's own vote, if the save `number` has made it durable."""
        if self._own_number and number >= self._own_number:
            self._own_number = 0
            self._count(self._raft.me, is_granted=True)

    def has_counted(self, voter: str) -> bool:
        """Return whether a voter has granted or refused its vote."""
        return voter in self._votes

    def _count(self, voter: str, *, is_granted: bool) -> None:
        """Record an answer, and end the attempt once a majority is reached or has become impossible."""
        raft = self._raft
        votes = self._votes
        votes.setdefault(voter, is_granted)
        if raft.members.agree(lambda name: votes.get(name, False)):
            if self.is_pre:
                raft.election = VoteTally(raft, is_pre=False, is_transfer=False, because=self._because)
                raft.wait_for_leader()
                raft.election.begin()
            else:
                raft.lead()
        elif raft.members.refuse(lambda name: not votes.get(name, True)):
            raft.follow("", because="a majority refused its vote", rule="Raft 5.2")


def reason_for_vote(raft: Raft, request: RequestVote, *, is_free: bool, is_granted: bool) -> VoterReason:
    """Put the decision of `Raft._on_request_vote` into words."""
    if is_granted:
        return VoterReason(True, "its vote is free, and the candidate's log is up to date", "Raft 5.2, 5.4.1")
    if not is_free:
        return VoterReason(False, f"it has voted for {node_of(raft.voted_for)} in this term", "Raft 5.2")
    if raft.leadership is not None:
        return VoterReason(False, "it leads this term", "Raft 5.2")
    ends = f"the candidate's log ends at index {request.last_index} of term {request.last_term}"
    if raft.log.is_up_to_date(request.last_index, request.last_term):
        return VoterReason(False, f"{ends}, before entries that it has acknowledged and lost", "Raft 5.4.1")
    return VoterReason(False, f"{ends}, its own at {raft.log.last_index} of term {raft.log.last_term}", "Raft 5.4.1")
