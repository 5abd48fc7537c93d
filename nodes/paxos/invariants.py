"""The safety requirements of Made Simple, 2.1, as checks for the simulator (`zactor.judges.invariants`).

To compare the learners would not be enough: a value can be chosen, and wrongly replaced, before anybody learns it. So
the checks remember each durable acceptance, and count the quorums themselves.
"""

from __future__ import annotations

from collections.abc import Mapping

from zactor.actor import Actor
from zactor.judges.subjects import about
from zactor.replication.consensus.judging import EachLineage, groups, machine_trouble, members

from .ballots import ZERO, Ballot
from .core import MultiPaxos
from .member import PaxosMember
from .messages import PValue
from .quorums import Quorums

Actors = Mapping[str, Actor]


class _Look:
    """The state of a member when it was last checked."""

    def __init__(self, paxos: MultiPaxos) -> None:
        self.paxos = paxos
        self.ballot: Ballot = ZERO
        self.accepted = paxos.slots.collected
        self.chosen = paxos.slots.collected
        self.applied = -1


@about(PaxosMember)
class PaxosIsSafe:
    """No two values are chosen for a slot, learners learn no other value, and state machines agree."""

    is_local = True  # each check goes on from the state at the one before

    def __init__(self) -> None:
        self._logs = EachLineage(_Safety)

    def __call__(self, actors: Actors) -> str | None:
        """Describe the first violation, or return None."""
        for name, peer in members(actors, PaxosMember):
            if peer.has_group and (problem := self._logs.of(peer).check(name, peer)) is not None:
                return problem
        return None


class _Safety:
    """The history of one replicated log."""

    def __init__(self) -> None:
        self._looks: dict[str, _Look] = {}
        self._accepted: dict[tuple[int, Ballot], tuple[bytes, set[str]]] = {}  # the value, and its acceptors
        self._chosen: dict[int, PValue] = {}  # by slot
        self._digests: dict[int, tuple[int, str]] = {}  # by count of commands: a digest, and its peer
        self._quorums: dict[int, Quorums] = {}  # by their first slot

    def check(self, name: str, peer: PaxosMember) -> str | None:
        """Describe a violation by the changes of one member."""
        paxos = peer.core
        self._quorums.update([(each.first_slot, each.quorums) for each in paxos.configs.known])
        look = self._looks.get(name)
        if look is None or look.paxos is not paxos:
            look = _Look(paxos)
            self._looks[name] = look
        return self._acceptor(look) or self._learner(look) or self._machine(look, peer)

    def _acceptor(self, look: _Look) -> str | None:
        """P2: a value that a quorum has accepted is chosen, and no other value ever is."""
        paxos = look.paxos
        slots = look.paxos.slots
        if look.ballot != slots.promised:
            look.ballot = slots.promised
            look.accepted = slots.collected
        if not paxos.is_acceptor or paxos.durable_slot <= look.accepted:
            return None
        for each in slots.range(look.accepted + 1, paxos.durable_slot):
            value, names = self._accepted.setdefault((each.slot, each.ballot), (each.value, set()))
            if value != each.value:
                return f"two values were proposed for slot {each.slot} in ballot {each.ballot}"
            names.add(paxos.identity)
            first = max([first for first in self._quorums if first <= each.slot], default=0)
            if first and self._quorums[first].has_phase2(names):
                known = self._chosen.setdefault(each.slot, each)
                if known.value != value:
                    return f"two values are chosen for slot {each.slot}: in ballot {known.ballot}, and in {each.ballot}"
        look.accepted = paxos.durable_slot
        return None

    def _learner(self, look: _Look) -> str | None:
        """Made Simple 2.1: only a chosen value is learned."""
        slots = look.paxos.slots
        for each in slots.range(look.chosen + 1, slots.chosen):
            known = self._chosen.get(each.slot)
            if known is not None and known.value != each.value:
                return f"{look.paxos.me} learned another value for slot {each.slot} than ballot {known.ballot} chose"
        look.chosen = slots.chosen
        return None

    def _machine(self, look: _Look, peer: PaxosMember) -> str | None:
        """State machines that have applied equally many commands have equal states, and none has halted."""
        if trouble := machine_trouble(peer):
            return trouble
        if peer.applied == look.applied or not peer.is_replica:
            return None
        look.applied = peer.applied
        digest, who = self._digests.setdefault(peer.applied, (peer.hosted.digest(), look.paxos.me))
        if digest != peer.hosted.digest():
            return f"{who} and {look.paxos.me} differ after {peer.applied} commands"
        return None


@about(PaxosMember)
def agree(actors: Actors) -> str | None:
    """All replicas of each group know the same slots to be chosen, have applied them, and have the same state."""
    found = [_agree(group) for group in groups(actors, PaxosMember)] or [_agree({})]
    return next(filter(None, found), None)


def _agree(group: Mapping[str, PaxosMember]) -> str | None:
    peers = {name: peer for name, peer in group.items() if peer.is_replica}
    leaders = [name for name, peer in peers.items() if peer.is_serving]
    if len(leaders) != 1:
        return f"{len(leaders)} peers lead, of {len(peers)} that are running"
    [leader_name] = leaders
    leader = peers[leader_name]
    for name, peer in peers.items():
        if (peer.applied, peer.hosted.digest()) != (leader.applied, leader.hosted.digest()):
            return f"{name} has applied {peer.applied} commands, but the leader {leader_name} has {leader.applied}"
    return None
