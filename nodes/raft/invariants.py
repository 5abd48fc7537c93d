"""The safety properties of Figure 3, as checks for the simulator (`zactor.judges.invariants`).

A look at the peers at the end of a simulation would miss a violation that was overwritten or compacted since. So the
checks remember each leader, entry and commit that any peer has ever shown, and compare each change with that history.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from zactor.actor import Actor
from zactor.judges.subjects import about
from zactor.replication.consensus.judging import EachLineage, groups, machine_trouble, members

from .actor import RaftPeer
from .core import Raft
from .messages import LogEntry

Actors = Mapping[str, Actor]


class _Look:
    """The state of a peer when it was last checked."""

    def __init__(self, raft: Raft) -> None:
        self.raft = raft
        self.last_index = raft.log.first_index - 1
        self.last: LogEntry | None = None  # the entry there
        self.commit_index = raft.log.first_index - 1
        self.applied = -1


class _Committed(msgspec.Struct, frozen=True):
    """The first report of a commit: the peer `by`, while in `term`, called an entry of `entry_term` committed."""

    entry_term: int
    term: int
    by: str


class _SeenEntry(msgspec.Struct, frozen=True):
    """An entry as first seen, at the peer `by`, with the term of the preceding entry."""

    entry: LogEntry
    previous_term: int | None
    by: str


@about(RaftPeer)
class RaftIsSafe:
    """Election safety, log matching, leader completeness and state-machine safety, throughout a simulation."""

    is_local = True

    def __init__(self) -> None:
        self._logs = EachLineage(_Safety)

    def __call__(self, actors: Actors) -> str | None:
        """Describe the first violation, or return None."""
        for name, peer in members(actors, RaftPeer):
            if peer.raft is not None and (problem := self._logs.of(peer).check(name, peer, peer.raft)) is not None:
                return problem
        return None


class _Safety:
    """The history of one replicated log."""

    def __init__(self) -> None:
        self._looks: dict[str, _Look] = {}
        self._leaders: dict[int, str] = {}  # by term
        self._entries: dict[tuple[int, int], _SeenEntry] = {}  # by index and term
        self._committed: dict[int, _Committed] = {}  # by index
        self._last_committed = 0
        self._digests: dict[int, tuple[int, str]] = {}  # by count of commands: a digest, and its peer

    def check(self, name: str, peer: RaftPeer, raft: Raft) -> str | None:
        """Describe a violation by the changes of one peer."""
        look = self._looks.get(name)
        if look is None or look.raft is not raft:
            look = _Look(raft)
            self._looks[name] = look
        return self._elections(raft) or self._logs(look) or self._commits(look) or self._states(look, peer)

    def _elections(self, raft: Raft) -> str | None:
        """Check that a term has at most one leader, which has all entries committed in earlier terms."""
        if raft.leadership is None or self._leaders.get(raft.term) == raft.me:
            return None
        other = self._leaders.setdefault(raft.term, raft.me)
        if other != raft.me:
            return f"election safety (5.2): {other} and {raft.me} both lead in term {raft.term}"
        index = self._last_committed
        while index and (index not in self._committed or self._committed[index].term >= raft.term):
            index -= 1
        if index < raft.log.first_index:
            return None
        known = self._committed[index]
        if raft.log.term(index) != known.entry_term:
            what = f"entry {index} of term {known.entry_term}, which {known.by} called committed in term {known.term}"
            return f"leader completeness (5.4): {raft.me} leads in term {raft.term} without {what}"
        return None

    def _logs(self, look: _Look) -> str | None:
        """Entries with equal index and term are equal everywhere, and so are all entries before them."""
        log = look.raft.log
        me = look.raft.me
        has_only_grown = (
            log.first_index <= look.last_index <= log.last_index and log.entry(look.last_index) is look.last
        )
        if has_only_grown and look.last_index == log.last_index:
            return None
        first = look.last_index + 1 if has_only_grown else log.first_index
        for index in range(first, log.last_index + 1):
            entry = log.entry(index)
            previous_term = log.term(index - 1)
            seen = self._entries.setdefault((index, entry.term), _SeenEntry(entry, previous_term, me))
            if seen.entry is not entry and (seen.entry != entry or seen.previous_term != previous_term):
                where = f"entry {index} of term {entry.term}"
                return f"log matching (5.3): {seen.by} and {me} have different logs up to {where}"
        look.last_index = log.last_index
        look.last = log.entry(log.last_index) if log.last_index >= log.first_index else None
        return None

    def _commits(self, look: _Look) -> str | None:
        """An entry that is committed at an index is committed there everywhere and for ever."""
        raft = look.raft
        if raft.commit_index <= look.commit_index:
            return None
        for index in range(max(look.commit_index + 1, raft.log.first_index), raft.commit_index + 1):
            term = raft.log.term(index)
            if term is None:
                return f"{raft.me} calls entry {index} committed, and does not have it"
            known = self._committed.get(index)
            if known is None:
                known = _Committed(term, raft.term, raft.me)
                self._committed[index] = known
            if known.entry_term != term:
                terms = f"of term {known.entry_term} at {known.by}, of term {term} at {raft.me}"
                return f"state-machine safety (5.4.3): two entries are committed at {index}, {terms}"
        look.commit_index = raft.commit_index
        self._last_committed = max(self._last_committed, raft.commit_index)
        return None

    def _states(self, look: _Look, peer: RaftPeer) -> str | None:
        """State machines that have applied equally many commands have equal states, and none has halted."""
        if trouble := machine_trouble(peer):
            return trouble
        if peer.applied == look.applied:
            return None
        look.applied = peer.applied
        digest, who = self._digests.setdefault(peer.applied, (peer.hosted.digest(), look.raft.me))
        if digest != peer.hosted.digest():
            return f"state-machine safety: {who} and {look.raft.me} differ after {peer.applied} commands"
        return None


@about(RaftPeer)
def agree(actors: Actors) -> str | None:
    """All members of each group have the same committed log, have applied it, and have the same state."""
    found = [_agree(group) for group in groups(actors, RaftPeer)] or [_agree({})]
    return next(filter(None, found), None)


def _agree(group: Mapping[str, RaftPeer]) -> str | None:
    peers = {peer.raft.me: peer for peer in group.values() if peer.raft is not None}
    leaders = [peer for peer in peers.values() if peer.is_serving]
    if len(leaders) != 1:
        return f"{len(leaders)} peers lead, of {len(peers)} that are running"
    [leader] = leaders
    raft = leader.core
    for name in raft.members.all:
        peer = peers.get(name)
        if peer is None:
            return f"{name} is a member, but is not running"
        if (peer.applied, peer.hosted.digest()) != (leader.applied, leader.hosted.digest()):
            return f"{name} has applied {peer.applied} commands, but the leader {raft.me} has {leader.applied}"
    return None
