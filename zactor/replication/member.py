"""The common part of Raft and Paxos peers: an actor that is a member of a group with a replicated log.

It connects a pure core with messages, disk and time. During a turn, all messages are given to the core, or kept for the
end of the turn. Then the core returns once what to send, save and apply. Requests of clients are in the `Service`,
saves in progress in `Saving`, snapshots in `Snapshots`, `Founding` finds the group, and `Regrouping` changes its
members. Only a leader that has applied all that was committed before it led answers clients (Raft thesis 6.4).

A `Member` says what its messages are, and what a `CoreReady` of its core means; a `ServingMember` also answers clients.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from contextlib import suppress
from typing import Any, ClassVar, Generic, TypeVar

from msgspec.structs import replace

from zactor.actor import Actor, Down, NodeConfig, Up, on
from zactor.context import Later
from zactor.errors import DiskFull, Refused, UserError
from zactor.message import Envelope, Message, Ref
from zactor.replication.resizing import LetGo, MayGo, ResizeVerdict, Welcome
from zactor.replication.statemachine import StateMachine
from zactor.units import ByteSize, Duration

from .bootstrap import LOOK_S, Founding, Inquire, Seek
from .doubts import ElectionDoubt
from .health import trouble_of, warnings_of, wrong_settings
from .identity import node_of, renamed
from .lineage import Lineage, Superseded
from .messages import EndSession, NoSpace, NotLeader, OpenSession, Query, Renew, Rewind, Submit, Watch
from .protocols import Core as Core
from .protocols import CoreReady as CoreReady
from .protocols import InstalledHead as InstalledHead
from .protocols import MemberFiles as MemberFiles
from .reads import NEVER_NS, FetchIndex
from .regrouping import SILENT_TIMEOUTS, Regrouping
from .replica import Beat
from .saving import FULL_NS, Full, Retry, Saving
from .service import Service
from .sessions import Sessions
from .snapshot_transfer import Cutting, SendSnapshot, Snapshots, TakeSnapshot

MS_NS = 10**6

BULK_SIZE = 64 << 10
"""The size of replicated data from which on it uses the bulk lane."""

TICK_NS = MS_NS
"""The shortest time between two ticks."""

READS_NS = 500 * MS_NS
"""The time between two checks for queries and watches that have waited too long."""


class Tick(Message[None]):
    """A timer message: time for the core."""


class FollowNodes(Message[None]):
    """A timer message: remember the nodes of the topology that the group has followed."""

    nodes: tuple[str, ...]


C = TypeVar("C", bound=Core)
M = TypeVar("M", bound=Message[Any])


class Member(Actor, Generic[C]):
    """A member of a group. In `on_start` it calls `set_up`, and awaits `find_group`."""

    turn_messages: ClassVar[int] = 1_024
    inherits_state = True
    repairs_itself: ClassVar[bool] = True
    is_proposer: ClassVar[bool] = True
    _is_shard: ClassVar[bool] = False

    heartbeat: Duration = 30 * MS_NS
    election_timeout: Duration = 200 * MS_NS
    snapshot_bytes: ByteSize = 64 << 20
    keep_bytes: ByteSize = 16 << 20

    _core: C | None
    _refs: dict[str, Ref[Any]]
    _own_name: str
    _full: dict[str, int]
    _service: Service
    _saving: Saving
    _snapshots: Snapshots[Any]
    _founding: Founding[Any, Any]
    _regrouping: Regrouping[Any]
    _files: tuple[MemberFiles, Cutting[Any]]
    _lineage: Lineage | None
    _floor: int
    _led_ns: int
    _is_leaderless: bool
    _served: object | None
    _timer: int
    _timer_ns: int
    _reads_ns: int
    _is_late: bool
    _is_patient: bool
    _ticked_ns: int

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Find times and sizes with which no group can work."""
        yield from wrong_settings(lambda name: placed.settings.get(name, 1))

    def set_up(self, others: Iterable[Ref[Any]], service: Service, storage: MemberFiles, cut: Cutting[Any]) -> None:
        """Begin with these parts. Raises `UserError`."""
        for setting, expected in wrong_settings(lambda name: getattr(self, name, 1)):
            raise UserError(f"{setting}: {expected}")
        self._refs = {}
        self._own_name = self.ref.name
        self._full = {}  # whose disks are full, and until when that is taken to be so
        self._timer = self._timer_ns = self._reads_ns = self._ticked_ns = 0
        self._is_late = self._is_patient = False
        self._files = storage, cut
        self._begin_empty(service)
        self.relink(others)

    def _begin_empty(self, service: Service) -> None:
        self._core = self._served = self._lineage = None
        self._floor = 0
        self._is_leaderless = False
        self._service = service
        self._saving = Saving(self, self._files[0], self.send_to, self.go_on)
        self._snapshots = Snapshots(self, *self._files)

    async def find_group(self, founding: Founding[Any, Any], found: Any) -> None:
        """Go on with the state from the disk, or join again. Raises `Corrupt`."""
        self._founding = founding
        await founding.start(found)
        self._service.replica.start_beating()

    # --- what its parts and others may see
    @property
    def core(self) -> C:
        """The core of a member that is in a group."""
        assert self._core is not None, "it takes part"
        return self._core

    @property
    def has_group(self) -> bool:
        """Whether it is in a group."""
        return self._core is not None

    @property
    def lineage(self) -> Lineage:
        """The identity of its group."""
        return self._founding.known.lineage

    @property
    def floor(self) -> int:
        """The count of commands at which its lineage begins."""
        return self._floor

    @property
    def progress(self) -> tuple[int, ...]:
        """How far its log has come, as in `Here`."""
        raise NotImplementedError

    @property
    def others(self) -> list[Ref[Any]]:
        """The other members."""
        return list(self._refs.values())

    @property
    def hosted(self) -> StateMachine:
        """The state machine, with all entries applied that are applied here. For reading only."""
        return self._service.machine

    @property
    def sessions(self) -> Sessions:
        """The machine with its sessions."""
        return self._service.sessions

    @property
    def applied(self) -> int:
        """The number of commands that it has applied."""
        return self._service.applied

    @property
    def applied_index(self) -> int:
        """The index of the log up to which all is applied."""
        return self._service.applied_index

    @property
    def time_ns(self) -> int:
        """The time of the last command that was applied."""
        return self._service.time_ns

    @property
    def saving(self) -> Saving:
        """The saves that are in progress to the disk."""
        return self._saving

    @property
    def log_files(self) -> MemberFiles:
        """Its journals and snapshots."""
        return self._files[0]

    def restored(self, head: InstalledHead) -> None:
        """Note that the state is that of a snapshot now."""
        self._service.restored(head.index, head.applied, head.time_ns)

    def ref_of(self, node: str) -> Ref[Any]:
        """Return the ref of a member in this topology. Raises `Refused`."""
        ref = self.ref if node == self.ref.name else self._refs.get(node)
        if ref is None:
            raise Refused(f"{node} is no peer here; there are {', '.join(sorted((self.ref.name, *self._refs)))}")
        return ref

    # --- the others
    def send_to(self, target: str, message: Message[None]) -> None:
        """Send a message to another member, or drop it if its mailbox is full."""
        raise NotImplementedError

    @on
    def down(self, message: Down) -> None:
        """Handle the loss of another member: if it leads, no election timeout is needed."""
        self._regrouping.on_down(message.ref.name)
        if self._core is not None and message.ref.name == self.node_of(self._core.leader):
            self._core.leader_lost(self.now_ns())

    @on
    def up(self, message: Up) -> None:
        """Note that a peer is back. Its further messages bring the rest."""

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:
        """Warn when the group has no quorum, would have none after one more failure, or this member is not in it."""
        return warnings_of(self, self._founding, down)

    @property
    def trouble(self) -> str:
        """The reason why this member has been without a leader for long, or keeps out of elections; else ""."""
        return trouble_of(self, self._founding, is_leaderless=self._is_leaderless)

    # --- its lineage
    @on(interleave=True)
    async def seek(self, message: Seek) -> None:  # noqa: ARG002
        """Look for the group."""
        await self._founding.seek()

    @on(interleave=True)
    async def inquire(self, message: Inquire) -> None:  # noqa: ARG002
        """Ask the peers whether the log here still counts."""
        await self._founding.inquire()

    def enter(self, lineage: Lineage) -> None:
        """Begin to work with the peers of that lineage."""
        self._lineage, self._led_ns = lineage, self.now_ns()
        self._floor = self._service.floor = lineage[0] if lineage else 0

    async def leave(self) -> None:
        """Stop working with the peers, and wait until nothing is in progress on the disk."""
        self._lineage, self._founding.doubt = None, self._founding.doubt or ElectionDoubt()
        self.core.follow("", because="its group is given up", rule="a log counts in one lineage only")
        self.go_on()
        while self._saving.is_writing or self._snapshots.is_active:
            await self.sleep(LOOK_S)

    def forget_log(self) -> None:
        """Go on without a log and with an empty machine, after `leave`."""
        self._service.reads.expire(NEVER_NS, NEVER_NS)
        self._files[0].forget()
        self._begin_empty(self.service())

    def service(self) -> Service:
        """Return a service that hosts a new, empty state machine. Raises `UserError`."""
        raise NotImplementedError

    def stamped(self, message: M) -> M:
        """Return a message for a peer with the lineage of this member."""
        return replace(message, lineage=self.lineage) if self._floor else message  # type: ignore[type-var]

    def meet_other_lineage(self, lineage: Lineage, sender: Ref[Any] | None) -> None:
        """Handle a message of another lineage, which is ignored: the peer with the earlier one has to learn it."""
        if self._lineage is None:
            return
        if lineage > self._lineage:
            self._founding.suspect()
        elif sender is not None and sender.name in self._refs:
            self.tell(self._refs[sender.name], Superseded(lineage=self._lineage))

    def check_lineage(self, lineage: Lineage, sender: Ref[Any] | None) -> None:
        """Raise `NotLeader` for a request of a peer of another lineage."""
        if lineage != self._lineage:
            self.meet_other_lineage(lineage, sender)
            raise NotLeader(f"{self.ref.name} is not in the same group", "")

    @on
    def superseded(self, message: Superseded) -> None:
        """Check whether the group was replaced, as a peer says."""
        self.meet_other_lineage(message.lineage, None)

    def may_help(self, candidate: str) -> bool:
        """Return whether this member may give a vote or a promise to that node."""
        doubt = self._founding.doubt
        if doubt is None or candidate in doubt.favoured:
            return True
        # A proposer that is no acceptor asks the favoured acceptors, too.
        return bool(doubt.favoured and doubt.because) and not self.may_accept(candidate)

    # --- the nodes of its group
    @property
    def own_name(self) -> str:
        """The name of its node."""
        return self._own_name

    @property
    def nodes(self) -> set[str]:
        """The names of its node and of all peers in the topology."""
        return {self._own_name, *self._refs}

    @property
    def regrouping(self) -> Regrouping[Any]:
        """The changes of its group's members."""
        return self._regrouping

    @property
    def voters(self) -> set[str]:
        """The nodes that count in quorums, as far as it knows."""
        return self._regrouping.voters

    @property
    def followed(self) -> set[str]:
        """The nodes of the topology that its group has followed."""
        known = self._founding.known
        return set(map(self.node_of, known.followed or known.genesis))

    def may_accept(self, node: str) -> bool:
        """Return whether a node can count in quorums."""
        return node == self._own_name or node in self._refs

    def node_of(self, identity: str) -> str:
        """Return the node of a member. The node may have been renamed since the member got its name."""
        node = node_of(identity)
        if not node or node in self._refs or node == self._own_name:
            return node
        return renamed(node, self._founding.known.genesis, self._regrouping.eligible)

    def relink(self, others: Iterable[Ref[Any]]) -> None:
        """Take these as the peers in the topology."""
        before = self._refs
        self._refs = {other.name: other for other in others}
        for name, other in self._refs.items():
            if name not in before:
                self.watch(other)
        for name, other in before.items():
            if name not in self._refs:
                self.unwatch(other)
        if self.has_group:
            self._regrouping.on_linked(self._refs.keys() - before.keys())

    def follow_nodes(self, nodes: Iterable[str]) -> None:
        """Remember soon that the group has followed the topology to these nodes."""
        self.after(0.0, FollowNodes(nodes=tuple(sorted(nodes))))

    @on(interleave=True)
    async def remember_nodes(self, message: FollowNodes) -> None:
        """Write the nodes down. If the disk is full, the next look at the group tries it again."""
        with suppress(DiskFull):
            await self._founding.remember_followed(message.nodes)

    @on
    def may_go(self, message: MayGo) -> ResizeVerdict:
        """Say whether the group can do without some nodes."""
        return self._regrouping.may_go(message.going, message.coming)

    @on
    def let_go(self, message: LetGo) -> ResizeVerdict:
        """Remove nodes from the group."""
        return self._regrouping.let_go(message.going)

    @on
    def welcome(self, message: Welcome) -> ResizeVerdict:
        """Add nodes to the group."""
        return self._regrouping.welcome(message.coming)

    # --- time
    @on
    def tick(self, message: Tick) -> None:  # noqa: ARG002 - it has no fields
        """Tell the core the time."""
        self._timer = 0
        if self._core is None or self._snapshots.is_installing:
            return
        now_ns = self.now_ns()
        if now_ns > self._timer_ns + self.heartbeat and not self._is_late:
            # This process slept: what came meanwhile is looked at before anybody is called silent.
            self._is_late = True
            self._timer = self.after(0.0, Tick())
            return
        was_late = self._is_late
        self._is_late = False
        self._is_patient = self.allow_for_delays(now_ns, was_late=was_late)
        step_ns = min(now_ns - self._ticked_ns, self.heartbeat)
        self._ticked_ns = now_ns
        if self._core.leadership is not None and not was_late and self._saving.pace.should_hand_over(now_ns, step_ns):
            self.leave_to_faster_disks(f"its disk is {self._saving.pace.trouble(now_ns) or 'slow'}, and others are not")
        if self._may_tick:
            if self._core.leadership is None and now_ns >= self._core.deadline_ns:
                self._saving.pace.on_election(now_ns)
            self._core.tick(now_ns)
        if now_ns >= self._reads_ns:
            self._reads_ns = now_ns + READS_NS
            self._service.reads.beat()
            self.look_at_the_group(now_ns)
        self._service.keep_time()

    def allow_for_delays(self, now_ns: int, *, was_late: bool) -> bool:  # noqa: ARG002
        """Return whether to begin no election before the next tick. `was_late`: this process has slept."""
        return self._saving.pace.delays_election(now_ns)

    def look_at_the_group(self, now_ns: int) -> None:
        """Note whether the group has a leader, and let its members follow the topology."""
        if self.hears_leader:
            self._led_ns = now_ns
            self._founding.on_leader_heard()
        self._is_leaderless = now_ns - self._led_ns > SILENT_TIMEOUTS * self.election_timeout
        if self._lineage is not None:
            self._regrouping.look()

    @property
    def _may_tick(self) -> bool:
        """Return whether to tell the core the time. A member without room for a vote or a promise must not run for
        leader, nor one that doubts its log or waits for a slow disk.
        """
        return self.core.leadership is not None or not (
            self._saving.is_full or self._founding.doubt or self._is_patient
        )

    def _arm(self) -> None:
        due_ns = self.core.deadline_ns if self._may_tick else self.now_ns() + self.heartbeat
        if self._timer and self._timer_ns <= due_ns:
            return  # it fires before, and looks again
        if self._timer:
            self.cancel(self._timer)
        self._timer_ns = due_ns
        self._timer = self.after(max(TICK_NS, due_ns - self.now_ns()) / 1e9, Tick())

    # --- the disk
    def on_synced(self, write_id: int) -> None:
        """Send the messages that waited for durable saves. The rest is done at the end of this turn."""
        number = self._saving.on_synced(write_id, is_electing=self._core is None or not self._core.leader)
        if number and self._core is not None:
            self._core.persisted(number)

    def on_disk_failed(self, error: Exception) -> None:
        """Keep a save for which the disk is too full: a peer with free space will lead. Raises any other error."""
        saving = self._saving
        if not isinstance(error, DiskFull) or not (saving.is_writing or saving.is_full):
            raise error
        if not saving.is_writing:
            return  # it was in progress with the first one, and is kept with it
        is_still_full = saving.on_full(error)
        for other in self._refs.values():
            self.tell(other, Full())
        if is_still_full and self._core is not None and self._core.leadership is not None:
            self.let_another_lead()  # not sooner: by now one knows who else has no free space

    def let_another_lead(self) -> None:
        """Hand over to another leader, if one can lead: the disk of this one is full or slow."""
        raise NotImplementedError

    def leave_to_faster_disks(self, because: str) -> None:
        """Hand over to another leader: the others commit much faster than this one saves."""
        self.log.warning("leader_too_slow", because=because, rule="a leader that cannot write hands over")
        self.let_another_lead()

    @property
    def is_outrun(self) -> bool:
        """Whether entries are committed that are not durable here."""
        return False

    def send_while_held(self) -> None:
        """Send the messages of the core that wait for no save, such as heartbeats."""

    @on
    def full(self, message: Full, envelope: Envelope) -> None:  # noqa: ARG002
        """Note that another member has no free space on its disk."""
        if envelope.sender is not None:
            self._full[envelope.sender.name] = self.now_ns() + FULL_NS

    @property
    def without_free_space(self) -> list[str]:
        """Return the members whose disks are full, as far as is known."""
        full = [name for name, until_ns in self._full.items() if until_ns > self.now_ns()]
        return [*full, self.ref.name] if self._saving.is_full else full

    def can_commit_without(self, nodes: Container[str]) -> bool:
        """Return whether entries can be committed without saves on these nodes."""
        raise NotImplementedError

    @property
    def no_space(self) -> NoSpace | None:
        """Return the reason why nothing can be changed, if so many disks are full that no quorum has free space."""
        full = self.without_free_space
        if not full or self.can_commit_without(full):
            return None
        return NoSpace(
            f"there is no free space on the disk of {' and '.join(sorted(full))}: nothing can be changed; free some"
        )

    @on
    def retry(self, message: Retry) -> None:  # noqa: ARG002
        """Check whether there is free space again."""
        self._saving.retry()

    # --- the end of a turn
    def on_turn_end(self) -> None:
        """Carry out the core's actions, after all messages of the turn."""
        if self._core is not None:
            self._flush()

    def go_on(self) -> None:
        """Save again after a hold."""
        if self._core is not None:
            self._flush()

    def _flush(self) -> None:
        """Carry out the core's actions, until there are none."""
        saving = self._saving
        if saving.is_writing and self.is_outrun:
            saving.pace.on_quorum(self.now_ns())
        if saving.is_held:
            # A snapshot waits for a sync. That is no reason for an election, unless this disk is the only slow one.
            if saving.pace.is_usual(self.now_ns()):
                self.send_while_held()
                self._arm()
            return
        core = self.core
        service = self._service
        reads = service.reads
        reads.ask()
        has_more = True
        while has_more:
            if service.is_serving and not self._saving.is_writing:
                service.propose(self.order, self.no_space)
            ready = core.ready()
            self.note()
            for target, message in ready.send_now:
                self.send_to(target, message)
            self.save(ready)
            self._saving.send_after(ready.send_after)
            has_more = self.apply(ready)
            for name in ready.snapshots:
                self._snapshots.send(name)
            reads.answer(ready.reads)
            reads.refuse(ready.refused_reads)
        self.look_around()
        self._arm()

    def order(self, body: bytes) -> tuple[int, object] | None:
        """Put a batch into the log. Return its index, and the term or ballot; None: not possible now."""
        raise NotImplementedError

    def note(self) -> None:
        """Log the events of the core."""
        raise NotImplementedError

    def save(self, ready: Any) -> None:
        """Begin to make the core's saves durable."""
        raise NotImplementedError

    def apply(self, ready: Any) -> bool:
        """Apply committed entries. Return whether there were any, since the core may go on then."""
        raise NotImplementedError

    def look_around(self) -> None:
        """Finish the turn, after all actions of the core."""

    # --- who leads
    @property
    def is_serving(self) -> bool:
        """Whether it leads, and knows all committed entries."""
        return self._service.is_serving

    @property
    def is_outdated(self) -> bool:
        """Whether a node outside the group knows a later state than this leader, so that `recover` is allowed."""
        return False

    @property
    def hears_leader(self) -> bool:
        """Whether it leads, or has had a message from a leader within two election timeouts."""
        core = self._core
        if core is None or core.leadership is not None:
            return core is not None
        return self.now_ns() - core.leader_heard_ns < 2 * self.election_timeout

    def serve(self) -> None:
        """Begin to answer clients: all is applied that was committed before this member led."""
        self._served = self.core.leadership
        self._service.begin()

    def has_stopped_serving(self) -> bool:
        """Check whether it still leads in the same term. If not, end the service and tell its clients."""
        if not self._service.is_serving or self.core.leadership is self._served:
            return False
        self._service.end()
        return True

    def not_leader(self) -> NotLeader:
        """Return the error for a member that does not answer for the group, with the leader's name if known."""
        if self._core is None:
            return NotLeader(f"{self.ref.name} {self._founding.lack}", "")
        leader = self.node_of(self._core.leader)
        if leader == self.ref.name:
            return NotLeader(f"{leader} was just elected, and does not know yet what is committed", leader)
        return NotLeader(f"{self.ref.name} does not lead; {leader or 'nobody that it knows'} does", leader)

    def leading(self) -> C:
        """Return the core of a member that answers for the group. Raises `NotLeader`."""
        if not self._service.is_serving:
            raise self.not_leader()
        return self.core

    def check_writable(self) -> None:
        """Raise `NotLeader` or `NoSpace` if no change can be made here."""
        self.leading()
        if (error := self.no_space) is not None:
            raise error

    def on_events(self, events: list[Any]) -> None:
        """Handle events of the machine, answers to watches included, after it has applied entries."""

    # --- queries and leases
    def read_barrier(self, token: int) -> bool:
        """Find the index up to which the log is surely committed now. Return False if nobody leads."""
        return self._core is not None and self._core.read_barrier(token)

    def ask_leader(self) -> tuple[Ref[Any], Message[int], float]:
        """Return the target, message and timeout of a query for the committed index. Raises `NotLeader`."""
        if self._core is None or not self._core.leader:
            raise self.not_leader()
        return (
            self.ref_of(self.node_of(self._core.leader)),
            self.stamped(self.index_question()),
            self.election_timeout / 1e9,
        )

    def index_question(self) -> Message[int]:
        """Return the query to a leader for the committed index."""
        raise NotImplementedError

    @on(interleave=True)
    async def fetch_index(self, message: FetchIndex) -> None:  # noqa: ARG002
        """Ask the leader for the committed index."""
        await self._service.reads.fetch()

    @on
    def beat(self, message: Beat) -> None:  # noqa: ARG002
        """Check the leases of sessions."""
        self._service.replica.beat(ends=self._service.is_serving)

    # --- snapshots
    @on(interleave=True)
    async def take_snapshot(self, message: TakeSnapshot) -> None:  # noqa: ARG002
        """Write a snapshot, beside all other work."""
        await self._snapshots.take()

    @on(interleave=True)
    async def send_snapshot(self, message: SendSnapshot) -> None:
        """Send the snapshot to another member, beside all other work."""
        await self._snapshots.send_to(message.peer)


class ServingMember(Member[C]):
    """A member that runs a machine for clients. `lease`: how long one may be silent before its session ends."""

    lease: Duration = 30_000 * MS_NS

    def hosting(self, machine: StateMachine) -> Service:
        """Return the service that hosts a state machine."""
        return Service(self, machine, lease_ns=self.lease)

    @on
    def open_session(self, message: OpenSession) -> Later[int]:  # noqa: ARG002
        """Begin a session. Raises `NotLeader`, `NoSpace`."""
        self.check_writable()
        return self._service.replica.open_session()

    @on
    def renew(self, message: Renew) -> None:
        """Renew a session. Raises `NotLeader`, `SessionExpired`."""
        self.leading()
        self._service.replica.renew(message)

    @on
    def end_session(self, message: EndSession) -> Later[None]:
        """End a session. Raises `NotLeader`, `NoSpace`."""
        self.check_writable()
        return self._service.replica.end_session(message)

    @on
    def submit(self, message: Submit) -> Later[tuple[bytes, ...]]:
        """Make changes, once. Raises `NotLeader`, `SessionExpired`, `OutOfWindow`, `NoSpace`."""
        self.check_writable()
        return self._service.replica.submit(message)

    @on
    def rewind(self, message: Rewind) -> Later[None]:
        """Skip indices, since the state is about to be set back. Raises `NotLeader`, `NoSpace`."""
        self.check_writable()
        later: Later[None] = self.later()
        self._service.rewind(message.given, later)
        return later

    @on
    def query(self, message: Query) -> Later[bytes]:
        """Answer a query, at one of four levels. Raises `NotLeader`, `Unavailable`, and refusals of the machine."""
        return self._service.reads.query(message)

    @on
    def watch_machine(self, message: Watch) -> Later[bytes]:
        """Answer a watch from the state here. Raises refusals of the machine."""
        return self._service.reads.watch(message)


Headed = InstalledHead  # the former name, which programs may import
Host = ServingMember  # the former name, which programs may import
