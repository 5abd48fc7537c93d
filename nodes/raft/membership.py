"""How peers come into a Raft group and leave it (thesis 4).

A new voter with an empty log raises the majority, but cannot acknowledge anything until it has caught up. One more
failure would then stop the group. So each newcomer joins as a learner, and the leader promotes the learner when it is
close behind (thesis 4.2.1).

`zactor.replication.members.bootstrap` asks the peers for their group, and calls `meet` with the answers.
"""

from __future__ import annotations

from collections.abc import Collection
from collections.abc import Set as AbstractSet
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from zactor.context import Later
from zactor.errors import DiskFull, Failure, Refused
from zactor.message import Message
from zactor.replication.members.bootstrap import LOOK_S, Founding
from zactor.replication.members.identity import AcknowledgedEntries, Heard, PeerMemory, SavedEnd, genesis
from zactor.replication.members.membership import KeptOut, MembershipPlan
from zactor.replication.messages import Deposed, NotLeader, Survived

from .actions import become_only_voter
from .core import HardState, Raft
from .members import NOT_NOW, Members, first_members, with_newcomer, without_node
from .messages import EntryType, Hello, Join, Joined, NotInvited
from .progress import ProgressState
from .storage import RaftDiskState, RaftStorage
from .transfers import Transfers

if TYPE_CHECKING:
    from zactor.replication.member_parts import MemberParts

    from .actor import RaftPeer

JOIN_S = 5.0
"""Seconds that a newcomer waits for the leader to commit its admission."""

BEHIND_MAX = 64
"""Most entries that a learner may lack when it becomes a voter (thesis 4.2.1)."""


class ClaimName(Message[None]):
    """A timer message: the group knows this node by another identity than its folder does."""


class Joining(Founding["RaftPeer", RaftDiskState]):
    """Membership of one Raft peer: finds or forms its group, adds and removes nodes."""

    hello = Hello()

    def __init__(self, actor: RaftPeer, storage: RaftStorage, parts: MemberParts) -> None:
        super().__init__(actor)
        self._parts = parts  # for the parts of the present log
        self._storage = storage
        self.transfers = Transfers(actor)
        self._is_claiming_name = False
        self._refusal = ""  # the last refusal that was logged, so that a retry does not log it again
        self._waiting: list[tuple[str, Later[Any]]] = []  # with the identity that joins; "" for an operator

    # --- a peer that starts
    def take_part(self, found: RaftDiskState, known: PeerMemory) -> None:
        """Start the actor with the state from the disk."""
        self._actor.begin(known.identity, found)

    async def meet(self, heard: Heard) -> None:
        """Form the group together with the peers that were `heard`, or ask to join their group."""
        tokens = genesis(self._actor.ref.name, self.known.token, heard)
        has_gone_back = bool(self._joined.genesis and self._joined.lineage)  # then the first members are void
        if tokens is not None and not has_gone_back:
            await self.begin(self._actor.ref.name, tokens, partial(self._write, first_members(tokens), 0))
        else:
            await self._join(heard)

    async def _join(self, heard: Heard) -> None:
        """Ask one peer after another that has a group, until the leader takes this peer in."""
        actor = self._actor
        identity = self.identity
        request = Join(identity=identity, lineage=self._joined.lineage)
        for name, peer in heard.items():
            if peer is None or not peer.genesis:
                continue
            try:
                joined = await actor.ask(self._roster.ref_of(name), request, timeout_s=JOIN_S)
            except NotLeader:
                continue
            except Failure as error:
                if str(error) != self._refusal:
                    self._refusal = str(error)
                    actor.log.info("not_taken_in", by=name, because=self._refusal)
                continue
            await self.begin(identity, peer.genesis, partial(self._write, Members(()), joined.term))
            actor.log.info("taken_in", by=name, identity=identity, term=joined.term)
            return

    async def _write(self, members: Members, term: int) -> RaftDiskState:
        """Create the first journal. A newcomer has no `members` until the leader's log arrives."""
        hard_state = HardState(term)
        await self._storage.begin(members, hard_state)
        return RaftDiskState(hard_state, self._storage.head(members=members), [], 0, [])

    def is_misnamed(self, raft: Raft) -> bool:
        """Return whether the group knows this node by another identity than the node's folder does.

        That happens when an operator adds a node by its plain name, or puts back a folder from before a loss.
        """
        has_caught_up = bool(raft.leader) and raft.log.last_term == raft.term
        if not has_caught_up or raft.log.members_index > raft.commit_index:
            return False  # the configuration in this log may not be the group's
        return raft.me not in raft.members.all and self._actor.own_name in self._actor.regrouping.members

    def check_name(self, raft: Raft) -> None:
        """Begin to claim the folder's identity, if the group knows this node by another."""
        if not self._is_claiming_name and self.is_misnamed(raft):
            self._is_claiming_name = True
            self._actor.after(0.0, ClaimName())

    async def claim_name(self) -> None:
        """Ask the leader to know this node by the identity that its folder has."""
        actor = self._actor
        if (raft := actor.raft) is not None:
            try:
                leader = self._roster.ref_of(self._roster.node_of(raft.leader))
                await actor.ask(leader, Join(identity=raft.me, lineage=actor.lineage), timeout_s=JOIN_S)
            except Failure as error:
                actor.log.info("not_taken_in", by=raft.leader, because=str(error))
        self._is_claiming_name = False

    # --- a peer whose folder was restored
    def saved_end(self, found: RaftDiskState, floor: int) -> SavedEnd | None:
        """Return the last entries of the peer's term, and of the term before.

        A majority with an entry of an earlier term proves nothing: a leader of a term in between may lack that entry,
        and may be elected again (paper 5.4.2, Figure 8).
        """
        if not self._actor.sessions.renumbers:
            return None
        last_by_term = {entry.term: index for index, entry in enumerate(found.entries, found.head.index + 1)}
        terms = [term for term in last_by_term if term >= found.hard_state.term - 1]
        recent = tuple([AcknowledgedEntries(str(term), 1, last_by_term[term]) for term in terms])  # log matching
        return SavedEnd(self.known.identity, floor, found.head.index, recent)

    def is_quorum_at(self, index: int, identities: Collection[str]) -> bool:
        """Return whether these peers are a majority of the voters as of `index`."""
        log = self._actor.core.log
        node_of = self._roster.node_of
        nodes = set(map(node_of, identities))
        return log.term(index) is not None and log.members_at(index).agree(lambda name: node_of(name) in nodes)

    # --- a peer that has lost its majority
    async def go_on_alone(self) -> Survived:
        """Become the only member of a new lineage. Raises `Refused`, `DiskFull`."""
        return await self.recover(self._stand_alone)

    async def _stand_alone(self) -> Survived:
        actor = self._actor
        log = actor.core.log
        restored_log = self._parts.log_service.restored_log
        end = log.slice(actor.applied_index + 1, log.last_index)  # it may never have been committed
        commands = [entry.body for entry in end if entry.kind is EntryType.COMMAND]
        survived = Survived(log.last_index, restored_log.time_of_day_after(commands))
        body = restored_log.body_of_recovery(commands)
        await become_only_voter(actor, body)
        if body:
            actor.core.commit(log.last_index)  # the only voter has the entries durably
            self._parts.core_driver.go_on()
            while self._parts.snapshotter.is_active:
                await actor.sleep(LOOK_S)
            with suppress(DiskFull, Refused):  # the log is valid without this snapshot: see `Recovered`
                await self._parts.snapshotter.take_now(keeps_entries=False)
        return survived

    # --- at the leader
    def join(self, message: Join) -> Later[Joined]:
        """Add a newcomer in the place of its node's former identity. Raises `NotLeader`, `NotInvited`, `Refused`."""
        raft = self._actor.leading()
        node = self._roster.node_of(message.identity)
        if message.identity not in raft.members.all:
            kept_out = self._invite(node)
            self._check_removal(node)
            self._timer.end_rest()
            self._change(raft, *with_newcomer(raft.members, message.identity, self._roster.node_of), kept_out)
            self._actor.log.info("peer_replaced", identity=message.identity, because="its folder is new to the group")
        later: Later[Joined] = self._actor.later()
        self._waiting.append((message.identity, later))
        return later

    def _invite(self, node: str) -> KeptOut | None:
        """Return the `kept_out` of the entry that admits a newcomer. Raises `NotInvited`, `Refused`."""
        regrouping = self._actor.regrouping
        if node not in regrouping.leaving:
            if node in regrouping.members:
                return None
            planned = self._plan(coming={node}) if self._actor.takes_in_all else self._plan()
            if node in planned.adding:
                return planned.kept_out
        raise NotInvited(f"{node} is not a member of this group; add it with: zactor raft add {node}")

    def add(self, node: str) -> Later[Members]:
        """Add a node as a learner, for an operator. Raises `NotLeader`, `Refused`."""
        raft = self._actor.leading()
        self._actor.regrouping.keep([node])
        if node not in self._actor.regrouping.members:
            self._roster.ref_of(node)  # refuses a node that the topology does not have
            self._change(raft, raft.members.voters, (*raft.members.learners, node), self._plan(coming={node}).kept_out)
        return self._when_settled()

    def remove(self, node: str) -> Later[Members]:
        """Remove a node, and keep it out, for an operator. Raises `NotLeader`, `Refused`."""
        raft = self._actor.leading()
        regrouping = self._actor.regrouping
        if node in regrouping.members:
            self._check_removal(node)
        else:
            self._roster.ref_of(node)  # refuses a node that the topology does not have
        kept_out = self._plan(going={node}).kept_out
        if node in regrouping.members or regrouping.is_news(kept_out):
            self._change(raft, *without_node(raft.members, node, self._roster.node_of), kept_out)
        return self._when_settled()

    def _plan(self, *, going: AbstractSet[str] = frozenset(), coming: AbstractSet[str] = frozenset()) -> MembershipPlan:
        planned = self._actor.regrouping.plan(going=going, coming=coming)
        if planned is None:
            raise Refused(
                f"{NOT_NOW}: the leader must first learn from its peers which members were removed earlier. "
                "Try again shortly"
            )
        return planned

    def _check_removal(self, node: str) -> None:
        """Raise `Refused` unless a majority of the other voters is alive."""
        verdict = self._actor.regrouping.check((node,))
        if verdict.word != "yes":
            raise Refused(f"{NOT_NOW}: {verdict.text}" if verdict.word == "wait" else verdict.text)

    def _when_settled(self) -> Later[Members]:
        later: Later[Members] = self._actor.later()
        self._waiting.append(("", later))
        return later

    @staticmethod
    def _change(raft: Raft, voters: tuple[str, ...], learners: tuple[str, ...], kept_out: KeptOut | None) -> None:
        outcome = raft.change_members(voters, learners, kept_out)
        if isinstance(outcome, str):
            raise Refused(f"{NOT_NOW}: {outcome}")

    def look(self, raft: Raft) -> None:
        """At the end of a turn: answer the changes that are committed, and promote a learner that has caught up."""
        if self._waiting:
            self._answer(raft)
        if raft.leadership is not None and raft.members.learners and self._actor.is_serving:
            self._promote(raft)

    def _answer(self, raft: Raft) -> None:
        members = raft.members
        if members.is_joint or raft.log.members_index > raft.commit_index:
            return
        waiting = self._waiting
        self._waiting = []
        for identity, later in waiting:
            later.reply(Joined(raft.term, members) if identity else members)

    def _promote(self, raft: Raft) -> None:
        assert raft.leadership is not None, "only a leader promotes"
        for name in raft.members.learners:
            progress = raft.leadership.progress.get(name)
            if progress is None or progress.state is not ProgressState.REPLICATE:
                continue
            if progress.match_index + BEHIND_MAX < raft.log.last_index:
                continue
            regrouping = self._actor.regrouping
            if self._roster.node_of(name) not in regrouping.alive() - regrouping.leaving:
                continue  # the majority might grow, and this voter would not help to reach it
            learners = tuple([each for each in raft.members.learners if each != name])
            if isinstance(raft.change_members((*raft.members.voters, name), learners), int):
                self._actor.log.info("peer_promoted", peer=name, because="it has caught up", rule="Raft thesis 4.2.1")
            return

    def give_up(self, error: Failure) -> None:
        """Fail all requests, since this peer no longer leads. Their changes are in its log."""
        waiting = self._waiting
        self._waiting = []
        for _, later in waiting:
            later.fail(Deposed(str(error), error.detail))
