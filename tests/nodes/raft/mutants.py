"""Mistakes that somebody could make in the core, each as a change to one function, for those who must find them."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import NamedTuple

from nodes.raft.core import Raft
from nodes.raft.election import VoteTally
from nodes.raft.leader import RaftLeadership
from nodes.raft.log import RaftLog
from tests.support.mutants import mistaken


class Mutant(NamedTuple):
    """`before` stands once in the function of that name; with `after` in its place the core is wrong.

    `scope`: what the explorer finds it in, if three peers that stay members suffice.
    """

    name: str
    owner: type
    function: str
    before: str
    after: str
    scope: str = ""


MUTANTS = {
    mutant.name: mutant
    for mutant in (
        Mutant(
            "entries of earlier terms are committed by counting (5.4.2)",
            RaftLeadership,
            "_advance_commit",
            " or raft.log.term(reached) != raft.term",
            "",
            "figure 8",
        ),
        Mutant(
            "a vote leaves before it is durable",
            Raft,
            "_on_request_vote",
            "self.send_after(source, Vote(term=self.term",
            "self.send_now(source, Vote(term=self.term",
            "one term, a kill",
        ),
        Mutant(
            "a candidate asks and counts its own vote before that is durable",
            VoteTally,
            "begin",
            """if self.is_pre else raft.send_after
        for name in raft.members.all:
            if name != raft.me and raft.members.is_voter(name):
                send(name, message)
        if self.is_pre:
""",
            """
        for name in raft.members.all:
            if name != raft.me and raft.members.is_voter(name):
                send(name, message)
        if raft.members:
""",
            "one term, a kill",
        ),
        Mutant(
            "votes are not saved (PySyncObj)",
            Raft,
            "_save",
            "hard_state = self.hard_state",
            'hard_state = HardState(self.term, "")',
            "one term, a kill",
        ),
        Mutant(
            "a leader's own log counts before it is durable",
            RaftLeadership,
            "_match_index",
            "return self._raft.durable_index",
            "return self._raft.log.last_index",
            "one term, a kill",
        ),
        Mutant(
            "entries are acknowledged before they are durable",
            Raft,
            "_on_append_entries",
            "        self.send_after(source, Appended(term=self.term, index=last))",
            "        self.send_now(source, Appended(term=self.term, index=last))",
            "one term, a kill",
        ),
        Mutant(
            "who voted votes again for another",
            Raft,
            "_on_request_vote",
            'self.voted_for in ("", source)',
            "True",
            "led: one term",
        ),
        Mutant(
            "a follower cuts its log without a conflict (PySyncObj)",
            RaftLog,
            "merge",
            "            if known == each.term:\n                continue\n",
            "",
            "led: one term",
        ),
        Mutant(
            "a heartbeat commits beyond what is known to agree",
            RaftLeadership,
            "_beat",
            "min(raft.commit_index, progress.match_index)",
            "raft.commit_index",
            "figure 8",
        ),
        Mutant(
            "entries are taken without a look at those before",
            Raft,
            "_on_append_entries",
            "if self.log.term(previous) != term:",
            "if self.log.last_index < previous:",
            "figure 7",
        ),
        Mutant(
            "whoever has a longer log gets a vote, whatever its term (5.4.1)",
            RaftLog,
            "is_up_to_date",
            "(last_term, last_index) >= (self.last_term, self.last_index)",
            "last_index >= self.last_index",
            "figure 8",
        ),
        Mutant(
            "anyone gets a vote, however short its log (5.4.1)",
            Raft,
            "_on_request_vote",
            " and self.log.is_up_to_date(message.last_index, message.last_term)",
            "",
            "led: two terms",
        ),
        Mutant(
            "what one peer has is committed",
            RaftLeadership,
            "_advance_commit",
            "raft.members.agreed(self._match_index)",
            "max(map(self._match_index, raft.members.voters))",
            "led: one term",
        ),
        Mutant(
            "an answer stands for all that was sent since",
            RaftLeadership,
            "_on_appended",
            "if progress.appended(index):",
            "if progress.appended(self._raft.log.last_index):",
            "led: one term",
        ),
        Mutant(
            "a read is answered by whoever led when it was last heard (6.4)",
            RaftLeadership,
            "_beat",
            "self._barriers.append(ReadBarrier(self._round, ",
            "self._barriers.append(ReadBarrier(self._round - 1, ",
            "read",
        ),
        Mutant(
            "a read is answered as of what was known committed before the leader's own first entry was (6.4)",
            RaftLeadership,
            "_confirm",
            "max(barrier.commit_index, self._first_index)",
            "barrier.commit_index",
            "read",
        ),
        Mutant(
            "a pre-vote counts as a vote (canonical/raft 196)",
            VoteTally,
            "on_vote",
            "message.is_pre != self.is_pre or ",
            "",
            "one term, a kill",
        ),
        Mutant(
            "members change before an entry of the leader's term is committed (Ongaro 2015)",
            RaftLeadership,
            "change_members",
            "if not self._has_committed:",
            "if not self._first_index:",
        ),
    )
}


def broken(name: str) -> AbstractContextManager[None]:
    """The core with that mistake in it."""
    mutant = MUTANTS[name]
    return mistaken(mutant.owner, mutant.function, mutant.before, mutant.after)
