"""The members of a group follow the replicas of its topology, and no change costs the group its quorum.

The leader could simply make the members equal to its links. But then the leader would add again each node that an
operator has removed. So each member remembers the nodes of the last topology that the group has *followed*, and the
leader adds only the links that are new. It removes each member that it does not link. Any later leader can finish the
change. After a change, and while a linked node is not in the group, the members compare what they remember
(`followed.py`).

A configuration whose quorum is down can commit nothing, not even its own reversal. So each removal passes `check`, and
`zactor up` asks before it stops a node (`resizing.py`). A subclass says how Raft or Paxos changes its members.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING, ClassVar, Generic, TypeVar

import msgspec

from zactor.message import Message
from zactor.replication.resizing import ResizeVerdict

from .followed import UNCONFIRMED, Followed
from .identity import PeerIdentity, PeerMemory, without_number

if TYPE_CHECKING:
    from .member import Member
    from .protocols import Core

SILENT_TIMEOUTS = 10
"""Election timeouts after which a silent member counts as down. Before that, the member may only be busy."""

LEAVING_NS = 10 * 10**9
"""The time for which a node counts as leaving after `up` has last said so. `up` may have been killed."""

COMPARE_NS = 5 * 10**9
"""The time after which a member compares `followed` with its peers, and between two comparisons."""

A = TypeVar("A", bound="Member[Core]")


class FollowNodes(Message[None]):
    """A timer message: write down the nodes of the topology that the group has followed."""

    nodes: tuple[str, ...]
    since: dict[str, int] = {}  # noqa: RUF012 - msgspec copies it

    _former_mark: ClassVar[str] = "#c108839b"  # without `since`, for recordings of 0.5.0 and earlier


class CompareFollowed(Message[None]):
    """A timer message: ask the peers which nodes the group has followed."""


class Contact(msgspec.Struct, frozen=True):
    """The leader's last contact with a node. Until the node answers, `heard_ns` is the time of the first request."""

    node: str
    heard_ns: int
    has_answered: bool


class Regrouping(Generic[A]):
    """The changes of members at one peer. `leaving`: the nodes that `up` is about to stop."""

    def __init__(self, actor: A) -> None:
        self._actor = actor
        self._parts = actor._member_parts
        self._down_ns: dict[str, int] = {}
        self._leaving_ns = 0
        self._compare_ns = 0  # when to compare `followed` with the peers; 0 while there is no reason to
        self._welcomed: set[str] = set()  # nodes that are to be added, even if `followed` has them
        self.leaving: set[str] = set()

    # --- questions of `zactor up`
    def may_go(self, going: Sequence[str], coming: Sequence[str]) -> ResizeVerdict:
        """Say whether the group has a live quorum without the nodes `going`."""
        return self._undecided() or self.check(going, coming)

    def let_go(self, going: Sequence[str]) -> ResizeVerdict:
        """Remove these nodes. The verdict is yes when the group needs them no more."""
        peers = self._parts.roster.nodes.intersection(going)
        self.leaving |= peers
        self._leaving_ns = self._actor.now_ns() + LEAVING_NS
        self._welcomed -= peers
        verdict = self._undecided() or self.check(going)
        if verdict.word != "yes" or not self._actor.is_serving or not peers:
            return verdict
        self._change((), peers)
        rest = self._rest_of_leaving(peers)
        return ResizeVerdict("wait", rest) if rest else verdict

    def welcome(self, coming: Sequence[str]) -> ResizeVerdict:
        """Add these nodes. The verdict is yes when the nodes count in quorums."""
        self.leaving.difference_update(coming)
        if self._actor.has_group:
            self._welcomed |= self.eligible.intersection(coming) - self.members
            self.look()
        if (verdict := self._undecided()) is not None:
            return verdict
        alike = filter(self._is_alike, coming)
        late = [node for node in alike if node not in self.voters or self._lack(node)]
        if late or not self._is_settled:
            return ResizeVerdict("wait", "; ".join(map(self._progress, late)) or "the members are being changed")
        return ResizeVerdict("yes")

    def _undecided(self) -> ResizeVerdict | None:
        """Return the verdict of a member that does not decide for the group, else None."""
        actor = self._actor
        if not actor.is_proposer:
            # No replica of this node ever leads, so "pass" would never end. The leader's node is asked, too.
            return ResizeVerdict("yes")
        if actor.is_serving:
            return None
        return ResizeVerdict("pass", self._parts.group_health.trouble or str(actor.not_leader()))

    def _is_alike(self, node: str) -> bool:
        """Return whether `node` is another replica of an eligible node. The topology need not link `node` yet."""
        return without_number(node) in map(without_number, self.eligible)

    def _progress(self, node: str) -> str:
        return f"{node} {self._lack(node) or 'is being added'}"

    def check(self, going: Collection[str], coming: Collection[str] = ()) -> ResizeVerdict:
        """At the leader: say whether a quorum of the voters that stay is alive. Nodes in `coming` count as alive."""
        if self.voters.isdisjoint(going):
            return ResizeVerdict("yes")
        new = {node for node in coming if self._is_alike(node)}
        staying = (self.voters | new).difference(going)
        if self._is_quorum(staying, new | self.alive()):
            return ResizeVerdict("yes")
        hoped = self.alive(SILENT_TIMEOUTS)
        may_promote = not staying and (self.members & hoped).difference(going)  # a learner may yet get a vote
        if may_promote or self._is_quorum(staying, new | hoped):
            return ResizeVerdict("wait", "it is not known yet whether a majority of the peers that stay is alive")
        without = f"without {', '.join(sorted(self.voters.intersection(going)))}"
        if not staying:
            return ResizeVerdict("no", f"{without} the group has no voter, and so no majority; add another peer first")
        away = ", ".join(sorted(staying - hoped - new))
        fix = f"{away} cannot vote now; start or remove {away} first" if away else "they are too few for the quorums"
        return ResizeVerdict("no", f"{without} no majority of {', '.join(sorted(staying))} is alive: {fix}")

    # --- liveness
    def on_down(self, node: str) -> None:
        """Note that a node has ended. The node counts as alive again after answering the leader."""
        self._down_ns[node] = self._actor.now_ns()

    def alive(self, timeouts: int = 1) -> set[str]:
        """At the leader: return the nodes that have answered within so many election timeouts, and have free space.

        With more than one timeout, a node counts that this leader has only just begun to ask.
        """
        actor = self._actor
        since_ns = actor.now_ns() - timeouts * actor.election_timeout
        found = {actor.own_name}
        for contact in self._heard():
            is_recent = contact.heard_ns > max(since_ns, self._down_ns.get(contact.node, since_ns))
            if is_recent and (contact.has_answered or timeouts > 1):
                found.add(contact.node)
        return found.difference(self._parts.disk_space.full_nodes)

    def answering(self, timeouts: int) -> set[str]:
        """At the leader: return the other nodes that have answered within so many election timeouts, full or not."""
        since_ns = self._actor.now_ns() - timeouts * self._actor.election_timeout
        recent = [each for each in self._heard() if each.has_answered and each.heard_ns > since_ns]
        return {each.node for each in recent if each.heard_ns > self._down_ns.get(each.node, 0)}

    # --- the topology
    @property
    def eligible(self) -> set[str]:
        """The nodes of the topology that may count in quorums."""
        return {node for node in self._parts.roster.nodes if self._actor.may_accept(node)}

    @property
    def followed(self) -> set[str]:
        """The nodes of the last topology that the group has followed."""
        return set(self._followed_by(self._parts.founding.known).nodes)

    def _followed_by(self, member: PeerMemory | PeerIdentity) -> Followed:
        """Return what a member remembers, with today's names of the nodes."""
        node_of = self._parts.roster.node_of
        since = {node_of(node): index for node, index in member.followed_since.items()}
        return Followed(frozenset(map(node_of, member.followed or member.genesis)), since)

    def follow_nodes(self, nodes: Iterable[str]) -> None:
        """Write down soon that the group has followed the topology to these nodes."""
        followed = self._followed_by(self._parts.founding.known).changed_to(nodes, self._commit_index)
        self._write_down(followed.confirmed(self._commit_index) if self._actor.is_serving else followed)

    def on_peers_heard(self, peers: Iterable[PeerIdentity]) -> None:
        """Take over the changes of `followed` that these members of the group have seen, and this member has missed."""
        followed = self._followed_by(self._parts.founding.known)
        for peer in peers:
            followed = followed.updated_by(self._followed_by(peer), self.eligible)
        self._write_down(followed)

    def _write_down(self, followed: Followed) -> None:
        if followed != self._followed_by(self._parts.founding.known):
            self._actor.after(0.0, FollowNodes(nodes=tuple(sorted(followed.nodes)), since=dict(followed.since)))

    def on_linked(self, nodes: set[str]) -> None:
        """Note new nodes of the topology. A node is awaited even if still in `followed` after a brief absence."""
        if returned := (nodes & self.eligible & self.followed) - self.members:
            self._welcomed |= returned  # in case the disk is full
            self.follow_nodes(self.followed - returned)

    def keep_out(self, nodes: set[str]) -> None:
        """Note that an operator removes these members. They may have joined only since the last look."""
        self._welcomed -= nodes
        if not nodes <= self.followed:
            self.follow_nodes(self.followed | nodes)

    @property
    def awaited(self) -> set[str]:
        """The nodes that are to become members."""
        return ((self.eligible - self.followed) | self._welcomed) - self.leaving

    @property
    def is_alone(self) -> bool:
        """Whether this peer serves as the only node of both group and topology, and `look` has nothing left to do."""
        actor = self._actor
        if self._parts.roster.refs or self.leaving or not actor.is_serving:
            return False
        return self.members == self.followed == {actor.own_name} and self._is_settled and not self._lack(actor.own_name)

    def may_found(self, founders: Collection[str]) -> bool:
        """Return whether these nodes are enough to begin the group: a majority of its voters, with valid quorums."""
        voters = self.eligible.intersection(founders)
        return 2 * len(voters) > len(self.eligible) and self._is_quorum(voters, voters)

    def look(self) -> None:
        """Write down how far the group has followed the topology. At the leader, begin the next change."""
        actor = self._actor
        members = self.members
        followed = self.followed
        eligible = self.eligible
        if actor.now_ns() >= self._leaving_ns:
            self.leaving.clear()
        self.leaving &= self._parts.roster.nodes
        self._welcomed &= eligible - members
        dropped = members - eligible
        carried_out = (eligible & (followed | members)) | (followed & dropped)
        known = self._parts.founding.known
        can_confirm = actor.is_serving and UNCONFIRMED in known.followed_since.values()
        was_settled = self._is_settled
        if actor.is_serving:
            self._change(self.awaited - members, dropped)
        if was_settled and dropped and not self._is_settled:
            # The leader has just proposed the removal. It may no longer lead at its next look, so it writes at once.
            self._write_down(self._followed_by(known).confirmed(self._change_index, removing=dropped))
        elif was_settled and (carried_out != followed or can_confirm):
            self.follow_nodes(carried_out)
        self._compare_in_time(has_reason=carried_out != followed or eligible != members)

    def _compare_in_time(self, *, has_reason: bool) -> None:
        """Ask the peers `COMPARE_NS` after there was a reason. They may know better who belongs in the group."""
        now_ns = self._actor.now_ns()
        if self._compare_ns and now_ns >= self._compare_ns:
            self._compare_ns = 0
            self._actor.after(0.0, CompareFollowed())
        if has_reason and not self._compare_ns:
            self._compare_ns = now_ns + COMPARE_NS

    def warnings(self) -> dict[str, str]:
        """At the leader: name the nodes that should count in quorums, and do not yet, and those that stay behind."""
        late = (self.awaited - self.voters) | {node for node in self.members if self._is_behind(node)}
        texts = {node: self._progress(node) for node in late}
        texts |= {node: f"{node} {lack}" for node, lack in self._parts.group_health.laggards.behind.items()}
        return {"member_behind": "; ".join(texts[node] for node in sorted(texts))} if texts else {}

    # --- hooks of Raft and Paxos
    @property
    def voters(self) -> set[str]:
        """The nodes that count in quorums, as far as this peer knows."""
        raise NotImplementedError

    @property
    def members(self) -> set[str]:
        """The voters, and the nodes that become voters by themselves."""
        return self.voters

    def lack_of_candidates(self) -> str:
        """At a member that never leads: return a sentence if nobody else seems to run for leader, else ""."""
        return ""

    @property
    def _is_settled(self) -> bool:
        """Whether no change of the members is in progress."""
        raise NotImplementedError

    @property
    def _commit_index(self) -> int:
        """The last index of the log that this peer knows to be committed."""
        raise NotImplementedError

    @property
    def _change_index(self) -> int:
        """At a leader with a change in progress: the index from which on no peer is settled with the former members."""
        raise NotImplementedError

    def _heard(self) -> list[Contact]:
        """Return the leader's last contact with each other node."""
        raise NotImplementedError

    def _is_quorum(self, voters: set[str], alive: set[str]) -> bool:
        """Return whether a group of these voters can go on with only the voters in `alive`."""
        return 2 * len(voters & alive) > len(voters)

    def _lack(self, node: str) -> str:
        """Return what a node lacks to count in quorums, as the end of a sentence; "" if nothing."""
        raise NotImplementedError

    def _is_behind(self, node: str) -> bool:
        """Return whether a member that answers the leader cannot count in quorums yet."""
        raise NotImplementedError

    def _change(self, adding: Collection[str], removing: Collection[str]) -> None:
        """Propose the next configuration towards these changes, if that is possible now and leaves a live quorum."""
        raise NotImplementedError

    def _rest_of_leaving(self, going: set[str]) -> str:
        """Return what has to happen before these nodes can be stopped, or "". Paxos also proposes what it takes."""
        raise NotImplementedError
