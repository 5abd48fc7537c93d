"""The members of a group follow the replicas of its topology, and no change costs the group its quorum.

`membership.py` has the rules that say who belongs to the group. The leader applies them at each `look`, and for each
request of an operator. All that the rules need is in the log, so any later leader can finish a change.

A configuration whose quorum is down can commit nothing, not even its own reversal. So each removal passes `check`, and
`zactor up` asks before it stops a node (`resizing.py`). A subclass says how Raft or Paxos changes its members.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING, Generic, TypeVar

import msgspec
from msgspec.structs import replace

from zactor.message import Message
from zactor.replication.members.followed import followed_by, kept_out_by
from zactor.replication.members.identity import PeerIdentity, PeerMemory, without_number
from zactor.replication.members.membership import KeptOut, MembershipPlan, plan
from zactor.replication.members.resizing import ResizeVerdict

if TYPE_CHECKING:
    from zactor.replication.member import Member
    from zactor.replication.protocols import Core

SILENT_TIMEOUTS = 10
"""Election timeouts after which a silent member counts as down. Before that, the member may only be busy."""

LEAVING_NS = 10 * 10**9
"""The time for which a node counts as leaving after `up` has last said so. `up` may have been killed."""

A = TypeVar("A", bound="Member[Core]")


class FollowNodes(Message[None]):
    """A timer message: write down the nodes that the group has followed (`followed.py`)."""

    nodes: tuple[str, ...]
    since: dict[str, int] = {}  # noqa: RUF012 - msgspec copies it


class CompareFollowed(Message[None]):
    """A timer message: ask the peers which nodes the group has followed."""


class Contact(msgspec.Struct, frozen=True):
    """The leader's last contact with a node. Until the node answers, `heard_ns` is the time of the first request."""

    node: str
    heard_ns: int
    has_answered: bool


class Regrouping(Generic[A]):
    """The changes of members at one peer. `leaving` has the nodes that `up` is about to stop.

    A subclass defines the hooks at the end, and may use `_actor` and `_roster`. In the questions of `zactor up`, the
    argument `trouble` is the reason that a member gives if it is not the leader.
    """

    def __init__(self, actor: A) -> None:
        self._actor = actor
        parts = actor._member_parts
        self._roster = parts.roster
        self._identity_file = parts.identity_file
        self._disk_space = parts.disk_space
        self._down_ns: dict[str, int] = {}
        self._leaving_ns = 0
        self._is_asking = False  # a `CompareFollowed` is on its way, or `ask_who_is_out` runs
        self.leaving: set[str] = set()  # changed only here, and in place: the core of Paxos holds it, too

    # --- questions of `zactor up`
    def may_go(self, going: Sequence[str], coming: Sequence[str], trouble: str = "") -> ResizeVerdict:
        """Say whether the group has a live quorum without the nodes `going`."""
        return self._undecided(trouble) or self.check(going, coming)

    def let_go(self, going: Sequence[str], trouble: str = "") -> ResizeVerdict:
        """Remove these nodes. The verdict is yes when the group needs them no more."""
        peers = self._roster.nodes.intersection(going)
        self.leaving |= peers
        self._leaving_ns = self._actor.now_ns() + LEAVING_NS
        verdict = self._undecided(trouble) or self.check(going)
        if verdict.word != "yes" or not self._actor.is_serving or not peers:
            return verdict
        self._follow(self.plan(going=peers))
        rest = self._rest_of_leaving(peers)
        if not rest and not self.kept_out >= peers & self._roster.eligible:
            rest = "the members are being changed"
        return ResizeVerdict("wait", rest) if rest else verdict

    def welcome(self, coming: Sequence[str], trouble: str = "") -> ResizeVerdict:
        """Add these nodes. The verdict is yes when the nodes count in quorums."""
        self.keep(coming)
        if (verdict := self._undecided(trouble)) is not None:
            return verdict
        self._follow(self.plan(coming=self._roster.eligible.intersection(coming)))
        alike = filter(self._is_alike, coming)
        late = [node for node in alike if node not in self.voters or self._lack(node)]
        if late or not self._is_settled:
            return ResizeVerdict("wait", "; ".join(map(self._progress, late)) or "the members are being changed")
        return ResizeVerdict("yes")

    def keep(self, nodes: Iterable[str]) -> None:
        """Note that an operator wants these nodes in the group, whatever `up` has said before."""
        self.leaving.difference_update(nodes)

    def _undecided(self, trouble: str) -> ResizeVerdict | None:
        """Return the verdict of a member that does not decide for the group, else None."""
        actor = self._actor
        if not actor.is_proposer:
            # No replica of this node ever leads, so "pass" would never end. The leader's node is asked, too.
            return ResizeVerdict("yes")
        if actor.is_serving:
            return None
        return ResizeVerdict("pass", trouble or str(actor.not_leader()))

    def _is_alike(self, node: str) -> bool:
        """Return whether `node` is another replica of an eligible node. The topology need not link `node` yet."""
        return without_number(node) in map(without_number, self._roster.eligible)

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
    def has_quorum(self, alive: set[str]) -> bool:
        """Return whether the present voters can elect a leader and commit with only the nodes `alive`."""
        return self._is_quorum(self.voters, alive)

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
        return found.difference(self._disk_space.full_nodes)

    def answering(self, timeouts: int) -> set[str]:
        """At the leader: return the other nodes that have answered within so many election timeouts, full or not."""
        since_ns = self._actor.now_ns() - timeouts * self._actor.election_timeout
        recent = [each for each in self._heard() if each.has_answered and each.heard_ns > since_ns]
        return {each.node for each in recent if each.heard_ns > self._down_ns.get(each.node, 0)}

    # --- the topology
    @property
    def eligible(self) -> set[str]:
        """The nodes of the topology that may count in quorums."""
        return self._roster.eligible

    @property
    def kept_out(self) -> set[str]:
        """The nodes that the latest configuration keeps out."""
        return set(map(self._roster.node_of, (self._logged or KeptOut()).nodes))

    @property
    def awaited(self) -> set[str]:
        """The nodes that are to become members."""
        out = self.followed if self._logged is None else self.kept_out
        return self._roster.eligible - self.members - out - self.leaving

    @property
    def is_alone(self) -> bool:
        """Whether this peer serves as the only node of both group and topology, and `look` has nothing left to do."""
        actor = self._actor
        if self._roster.refs or self.leaving or not actor.is_serving or self.kept_out:
            return False
        return self.members == self.followed == {actor.own_name} and self._is_settled and not self._lack(actor.own_name)

    def may_found(self, founders: Collection[str]) -> bool:
        """Return whether these nodes are enough to begin the group: a majority of its voters, with valid quorums."""
        voters = self._roster.eligible.intersection(founders)
        return 2 * len(voters) > len(self._roster.eligible) and self._is_quorum(voters, voters)

    def look(self) -> None:
        """At the leader, begin the next change. At each member, bring the list of followed nodes up to date."""
        actor = self._actor
        if actor.now_ns() >= self._leaving_ns:
            self.leaving.clear()
        self.leaving &= self._roster.nodes
        if self._is_settled:
            out = self.followed & self._roster.eligible if self._logged is None else self.kept_out
            self.follow_nodes(self.members | out)
        if actor.is_serving:
            is_whole = self.members == self._roster.eligible and not self.kept_out
            self._follow(None if is_whole else self.plan())

    def plan(
        self, *, going: AbstractSet[str] = frozenset(), coming: AbstractSet[str] = frozenset()
    ) -> MembershipPlan | None:
        """At the leader: return the next change, with an operator's wish for the nodes `going` or `coming`.

        Return None, and ask the peers, if the log does not say why a node is out.
        """
        if self._logged is None and self._roster.eligible - self.members - going - coming:
            if not self._is_asking:
                self._is_asking = True
                self._actor.after(0.0, CompareFollowed())
            return None
        return self._plan_from(self._logged or KeptOut(), going, coming)

    def _plan_from(self, logged: KeptOut, going: AbstractSet[str], coming: AbstractSet[str]) -> MembershipPlan:
        stamp = self._roster.topology_stamp
        if stamp is not None and not logged.series:  # removals without a number count from now on
            logged = KeptOut(logged.nodes, stamp.series, stamp.number)
        logged = replace(logged, nodes=tuple(sorted(map(self._roster.node_of, logged.nodes))))
        return plan(self.members, logged, self._roster.eligible, stamp, going=going, coming=coming)

    def _follow(self, planned: MembershipPlan | None) -> None:
        """At the leader: propose the next step of a plan. No node is added that `up` is about to stop."""
        if planned is None:
            self._change((), (), None)
        else:
            self._change(planned.adding - self.leaving, planned.removing, planned.kept_out)

    def is_news(self, kept_out: KeptOut | None) -> bool:
        """Return whether `kept_out` needs an entry even if the members stay the same."""
        if kept_out is None:
            return False
        if self._logged is None:
            return not self._roster.eligible <= self.members
        return kept_out.needs_entry(self._logged)

    def latecomers(self) -> dict[str, str]:
        """At the leader: return a sentence for each node that should count in quorums, and does not yet."""
        late = (self.awaited - self.voters) | {node for node in self.members if self._is_behind(node)}
        return {node: self._progress(node) for node in late}

    # --- the followed nodes (`followed.py`)
    @property
    def followed(self) -> set[str]:
        """The members and the nodes that are kept out, as this peer has last written them down."""
        return set(followed_by(self._identity_file.known, self._roster.node_of).nodes)

    def follow_nodes(self, nodes: Iterable[str]) -> None:
        """Write down soon that the group has followed the topology to these nodes."""
        before = followed_by(self._identity_file.known, self._roster.node_of)
        after = before.changed_to(nodes, self._logged_index, is_sure=self._logged is not None)
        if after != before:
            self._actor.after(0.0, FollowNodes(nodes=tuple(sorted(after.nodes)), since=dict(after.since)))

    async def ask_who_is_out(self, ask_group: Callable[[set[str]], Awaitable[dict[str, PeerIdentity]]]) -> None:
        """At the leader: find out from the lists of a quorum which nodes are kept out, and put that into the log.

        `ask_group` returns the answers of the peers to `Hello`, and leaves out the nodes that it gets.
        """
        actor = self._actor
        try:
            if not actor.is_serving:
                return
            leadership = actor.core.leadership
            peers = await ask_group(self._roster.eligible - self.members)
        finally:
            self._is_asking = False
        if not actor.is_serving or actor.core.leadership is not leadership or self._logged is not None:
            return
        if self._is_quorum(self.voters, {actor.own_name, *peers}):  # else the next look asks again
            known: list[PeerMemory | PeerIdentity] = [self._identity_file.known, *peers.values()]
            lists = [followed_by(each, self._roster.node_of) for each in known]
            found = KeptOut().plus(kept_out_by(lists, self._roster.eligible - self.members))
            self._follow(self._plan_from(found, frozenset(), frozenset()))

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
    def _logged(self) -> KeptOut | None:
        """The nodes that the latest configuration keeps out; None if that configuration does not say."""
        raise NotImplementedError

    @property
    def _logged_index(self) -> int:
        """The index of the log from which the latest configuration holds."""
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

    def _change(self, adding: Collection[str], removing: Collection[str], kept_out: KeptOut | None) -> None:
        """Propose the next configuration towards these changes, if that is possible now and leaves a live quorum.

        The configuration gets `kept_out`, less its own members. With None, it keeps out the same nodes as the last one.
        """
        raise NotImplementedError

    def _rest_of_leaving(self, going: set[str]) -> str:
        """Return what has to happen before these nodes can be stopped, or "". Paxos also proposes what it takes."""
        raise NotImplementedError
