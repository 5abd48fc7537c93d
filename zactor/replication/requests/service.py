"""The state machine of one member: the leader proposes the changes of clients, and every member applies them.

A leader could apply a change at once and replicate it afterwards, but then a query could see a change that is never
committed. So the machine gets only committed entries, at the leader as at the followers, and a client gets its answer
from `apply`.

`CoreDriver` calls `propose` at the end of a turn. Raft or Paxos calls `apply` for each committed entry, and then
`has_applied`. Clients are served only between `begin` and `end`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from inspect import getattr_static
from typing import TYPE_CHECKING, ClassVar

from zactor.errors import Corrupt, Failure
from zactor.replication.guards.bug_log import MachineBugLog
from zactor.replication.guards.machine_guard import MachineBug, class_of_machine
from zactor.replication.guards.machine_watch import MachineWatch
from zactor.replication.guards.results import EntryResults
from zactor.replication.log.restore_faults import NO_FAILURE, SIMULATED, drawn_failure, failing_after
from zactor.replication.log.restoring import RestoredLog
from zactor.replication.members.lineage import floor_above, floor_of
from zactor.replication.members.origin import origin_of
from zactor.replication.messages import Deposed, NoSpace, other_group
from zactor.replication.protocols import InstalledHead
from zactor.replication.requests.batches import Proposed, decode_batch, encode_batch
from zactor.replication.requests.logclock import DRAWN, STAMP_NS, LogClock, ShowsLogTime
from zactor.replication.requests.reads import NEVER_NS, Reads
from zactor.replication.requests.replica import AnswerReceiver, CallbackAnswer, PendingChange, RequestHandler
from zactor.replication.requests.session_records import SKIPPED, encode_founding, encode_recovery, encode_skip
from zactor.replication.requests.sessions import Sessions
from zactor.replication.statemachine import Adapter, StateMachine, Timed
from zactor.values.types.classes import is_shipped

if TYPE_CHECKING:
    from zactor.replication.member import Member
    from zactor.replication.protocols import Core

OVERLAP = 2
"""The ratio of waiting changes to changes in flight at which the next entry is proposed.

With 1, puts are 7 to 9 % slower.
"""

NO_INDEX = 1 << 63


class Service:
    """Proposes and applies the commands of one member.

    `applied` counts the commands that the machine has applied, and `time_ns` is the time of the last command.
    `applied_index` is the index of the last applied entry. `replica` has the changes that wait, and `reads` the
    queries. Other parts only read these fields. `RecordService` in `nodes/entities` is a subclass, which replaces
    `reads_class`, `propose` and `apply`.
    """

    reads_class: ClassVar[type[Reads]] = Reads

    def __init__(self, actor: Member[Core], machine: StateMachine, *, lease_ns: int) -> None:
        self._actor = actor
        self._cell = actor._cell
        parts = actor._member_parts
        self._identity_file = parts.identity_file
        self._disk_space = parts.disk_space
        self.machine = machine
        self.bug_log = MachineBugLog(actor)
        self.sessions = Sessions(machine, self.bug_log.on_bug)
        self._guard = self.sessions.guard
        if not is_shipped(class_of_machine(machine)):
            self._cell.machine = self.sessions.watch = MachineWatch(self._cell, self._guard)
        # `isinstance` would call a property, which may raise.
        self._timed: Timed | None = self._guard if getattr_static(machine, "due_ns", self) is not self else None
        self.replica = RequestHandler(actor, self.sessions, lease_ns=lease_ns, may_answers_change=self._may_renumber)
        self.reads = self.reads_class(actor, self, parts.roster)
        self.restored_log = RestoredLog(actor, self, parts.identity_file, parts.roster)
        self._take_snapshot: Callable[..., None] | None = None
        self.applied = 0
        self.applied_index = 0
        self.time_ns = 0
        self.results = EntryResults()
        self._on_period: Callable[[int, int], int] = lambda _index, _time_ns: NEVER_NS
        self._period_ns = NEVER_NS  # the log's time at which the next period begins
        self._on_awaited: Callable[[int], None] = lambda _index: None
        self._awaited_index = NO_INDEX
        self.is_serving = False
        self.leadership: object | None = None
        """The leadership of the core under which the service last began."""
        self._proposed = Proposed()
        self._clock = LogClock(0)
        self._lineage_floor = 0
        self.floor = 0
        """`applied` has to jump to this count before the next change: the lineage's floor, or that of a `rewind`."""
        self.is_before_jump = False
        """The state still lacks the jump with which the lineage begins."""
        self._rewinds: list[AnswerReceiver] = []  # these wait for the jump
        self._ordered_rewinds = 0  # so many of the first of them have their jump in the log
        # Other machines may take each empty entry for "due", so only one that asks for early entries gets them.
        self._stamps_time = getattr_static(machine, "takes_early_entries", False) is True
        self._is_stamping = False  # an empty change with the time is on its way
        if isinstance(machine, ShowsLogTime):
            machine.show_log_time_by(self._time_now_ns)

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        if self.is_serving:
            assert self.leadership is not None, "clients are served only under a leadership"
            assert self._actor.has_group, "only a member of a group serves clients"
        else:
            assert not self._proposed.count, "each proposed change has got an answer when the service ends"
            assert not self._rewinds, "each rewind has got an answer when the service ends"
        if self._is_stamping:
            assert self.replica.waiting or self._proposed.count, "a stamp that is on its way waits, or is proposed"
        if self._rewinds and self._guard.halt is None:
            assert self.applied < self.floor, "a rewind waits only until the count has jumped"

    def call_each_period(self, on_period: Callable[[int, int], int]) -> None:
        """Call `on_period` before the next entry, with its index and time. It returns the time for the next call."""
        self._on_period = on_period
        self._period_ns = 0

    def call_at(self, index: int, on_awaited: Callable[[int], None]) -> None:
        """Call `on_awaited` with the state's index, when an entry or a snapshot has brought it to `index` or beyond."""
        self._on_awaited = on_awaited
        self._awaited_index = index

    def _call_awaiting(self, index: int) -> None:
        self._awaited_index = NO_INDEX
        self._on_awaited(index)

    def snapshot_by(self, take_snapshot: Callable[..., None]) -> None:
        """Call `take_snapshot` when an applied entry must not stay in the log. Set this before the first entry."""
        self._take_snapshot = take_snapshot

    @property
    def origin(self) -> int:
        """The origin of the group. The log has it from the first command on, and the founders' tokens before."""
        return self.sessions.origin if self.applied else origin_of(self._identity_file.known.genesis)

    @property
    def time_of_day_ns(self) -> int:
        """The leader's time of day at the last command; 0 without commands."""
        return self.time_ns + self.sessions.behind_ns

    # --- after a snapshot was loaded
    def start(self, index: int, applied: int, time_ns: int) -> None:
        """Begin with the state of the snapshot on the disk, if there is one."""
        self.applied = applied
        self.applied_index = index
        self.time_ns = time_ns
        self.results = EntryResults(index + 1)
        self._clock = LogClock(time_ns)
        self._note_progress(index)
        self._guard.events()  # the events of loading are no news
        if index >= self._awaited_index and self._guard.halt is None:
            self._call_awaiting(index)

    def install(self, head: InstalledHead, parts: Iterator[bytes], restore: Callable[[Iterator[bytes]], None]) -> None:
        """Give `restore` the leader's snapshot, which has replaced the log. If that fails, the machine halts."""
        count = drawn_failure(self._cell) if hasattr(self.machine, "snapshot") else NO_FAILURE
        if count != NO_FAILURE:
            self.bug_log.is_simulated = True
            parts = failing_after(count, parts)
        try:
            restore(parts)
            if count != NO_FAILURE and self._guard.halt is None:
                raise Corrupt(SIMULATED)  # the machine has not asked for as many parts
        except Corrupt as error:
            self._guard.halt_in_restore(error)
        self.restored(head)

    def restored(self, head: InstalledHead) -> None:
        """Go on from the leader's snapshot, which the state machine has just loaded."""
        self.applied = head.applied
        self.applied_index = head.index
        self.time_ns = head.time_ns
        self.results = EntryResults(head.index + 1)
        self._clock.heard(head.time_ns, self._actor.now_ns())
        self._note_progress(head.index)
        self._guard.events()  # the events of loading are no news
        self.reads.restart()
        if head.index >= self._awaited_index and self._guard.halt is None:
            self._call_awaiting(head.index)

    # --- before the jump, after a restore or a recovery
    def has_jumped_for(self, floor: int) -> bool:
        """Return whether the state has the jump of the lineage with this floor. The floor 0 needs none."""
        if not floor:
            return True
        is_owed = 0 < self._identity_file.known.owed_floor <= floor
        return self.sessions.jumped_for >= floor if is_owed else self.applied >= floor

    def enter_lineage(self, floor: int) -> None:
        """Let the count jump to the floor of a lineage before the next change, unless it has jumped."""
        self._lineage_floor = floor
        self.floor = floor
        self._look_for_jump()

    def on_jump_confirmed(self) -> None:
        """Answer the reads that waited for the jump, since the member's folder owes it no more."""
        self._look_for_jump()
        self.reads.on_applied()

    def _look_for_jump(self) -> None:
        self.is_before_jump = not self.has_jumped_for(self._lineage_floor)

    def _may_renumber(self) -> bool:
        """Return whether the jump to the floor is still to come, and may give keys new revisions."""
        return self.is_before_jump and self.sessions.renumbers

    def _note_progress(self, index: int, records: Sequence[bytes] = ()) -> None:
        """Note that a snapshot, or the entry with these `records`, has brought the state to `index`."""
        self._look_for_jump()
        if self._may_renumber():
            # The save may be from just after an earlier restore, when a doubtful end was committed and not renumbered.
            is_sure = self.has_jumped_for(floor_of(self._actor.lineage[1:]))
            self.restored_log.note_applied(index, self.applied if is_sure else 0)
        elif self.restored_log.on_jumped(records):
            assert self._take_snapshot is not None, "the member is set up before it applies an entry"
            self._take_snapshot()

    # --- proposing
    def check_writable(self) -> None:
        """Raise `NotLeader`, `Unavailable` or `NoSpace` if this member can take no change now."""
        self._actor.leading()
        if self._guard.distrust:
            raise self._guard.unavailable()
        if (error := self._disk_space.refusal) is not None:
            raise error

    def check_origin(self, origin: int | None) -> None:
        """Raise `OtherGroup` if a request names an origin, and this group has another."""
        if origin is not None and origin != self.origin:
            raise other_group(self.origin, self.applied)

    def propose(self, order: Callable[[bytes], tuple[int, object] | None], no_space: NoSpace | None) -> None:
        """Put the waiting changes into the log as one entry, by the hook `Member.order`. With `no_space`, refuse them.

        A small entry costs as much as a large entry, so the changes wait for `OVERLAP`. Over a slow network enough
        changes gather meanwhile, and several entries are in flight (Raft thesis 10.2.2).
        """
        replica = self.replica
        if no_space is not None:
            self._refuse_all(no_space)
            return
        if self.is_before_jump or self.applied < self.floor:
            self._skip(order)
            return
        if replica.waiting < max(1, OVERLAP * self._proposed.count):
            return
        changes = replica.take()
        if not self._order(order, changes):
            replica.put_back(changes)

    def _order(self, order: Callable[[bytes], tuple[int, object] | None], changes: list[PendingChange]) -> bool:
        """Propose changes as one entry, and return whether the log took it."""
        # Each entry has the origin until one is applied: in Paxos, an entry may be chosen although the first is lost.
        if not self.applied and (origin := self.origin):
            changes = [PendingChange(encode_founding(origin), CallbackAnswer(_nothing), count=0), *changes]
        wall_ns = self._actor.wall_ns()
        time_ns = self._clock.read(self._actor.now_ns(), wall_ns)
        ordered = order(encode_batch(time_ns, changes, wall_ns - time_ns))
        if ordered is None:
            return False
        self._proposed.add(*ordered, changes)
        return True

    def _skip(self, order: Callable[[bytes], tuple[int, object] | None]) -> None:
        """Propose the jump to the floor. Its width is known only when no other change is in flight."""
        if self._proposed.count:
            return
        sure = self.restored_log.sure_count() if self._may_renumber() else self.applied
        if sure is None:
            return
        owed_floor = self._lineage_floor if self.is_before_jump else 0
        if sure < self.applied:
            record = encode_recovery(sure, owed_floor)
        elif self.applied < self.floor:
            record = encode_skip(self.floor - self.applied - 1, owed_floor)
        else:
            record = encode_skip(SKIPPED, owed_floor)
        if self._order(order, [PendingChange(record, CallbackAnswer(_nothing))]):
            self._ordered_rewinds = len(self._rewinds)

    def rewind(self, given: int, answer: AnswerReceiver) -> None:
        """Raise the floor above `given` and above the time of day. `answer` is told when the jump is committed."""
        self.floor = max(self.floor, floor_above(max(given, self.applied), self._actor.wall_ns()))
        self._rewinds.append(answer)

    def keep_time(self) -> None:
        """Propose an empty change if a lease or the like is due: the machine learns the time only from entries.

        For a machine that `takes_early_entries`, also do so when the log has been quiet for `STAMP_NS`.
        """
        if not self.is_serving or self._timed is None or not (expiry_ns := self._timed.due_ns):
            return
        reached_ns = self._clock.read(self._actor.now_ns(), self._actor.wall_ns())
        if expiry_ns <= reached_ns:
            self.replica.propose(b"", _nothing)
        elif self._next_stamp_ns <= reached_ns:
            self._is_stamping = True
            self.replica.propose(b"", self._on_stamped)

    def _on_stamped(self, _answer: bytes | Failure) -> None:
        self._is_stamping = False

    @property
    def _next_stamp_ns(self) -> int:
        """The log's time at which a quiet log gets an empty change, or `NEVER_NS`."""
        return self.time_ns + STAMP_NS if self._stamps_time and not self._is_stamping else NEVER_NS

    @property
    def due_ns(self) -> int:
        """The time for the next `keep_time`, or `NEVER_NS`. That is at least a heartbeat away."""
        expiry_ns = 0 if self._timed is None else self._timed.due_ns
        if not expiry_ns:
            return NEVER_NS
        due_ns = self._clock.reaches_at(expiry_ns)
        if self._next_stamp_ns < expiry_ns:  # a stamp need not be punctual, and one tick is enough for it
            now_ns = self._actor.now_ns()
            left_ns = self._next_stamp_ns - self._clock.peek(now_ns)
            due_ns = min(due_ns, now_ns + left_ns + left_ns // (DRAWN - 1))
        return max(due_ns, self._actor.now_ns() + self._actor.heartbeat)

    def _time_now_ns(self) -> int:
        return self._clock.peek(self._actor.now_ns())

    # --- applying
    def apply(self, index: int, mark: object, body: bytes) -> None:
        """Apply an entry to the machine, and answer the clients that wait for it. After a halt, do nothing."""
        if self._guard.halt is not None:
            return
        batch = decode_batch(body)
        changes = self._proposed.take(index, mark)
        if changes is None:  # an entry of this leader is older than this leader's clock
            self._clock.heard(batch.time_ns, self._actor.now_ns())
        time_ns = max(self.time_ns, batch.time_ns)
        self.time_ns = time_ns
        behind_ns = batch.time_ns + batch.behind_ns - time_ns
        if time_ns >= self._period_ns:
            self._period_ns = self._on_period(index, time_ns)
        jumped_for = self.sessions.jumped_for
        try:
            answers, following = self.sessions.apply(self.applied + 1, time_ns, batch.records, behind_ns)
        except MachineBug as bug:
            self.bug_log.on_halt(bug, index, batch.records)
            # The entry is committed, and corrected code will apply it.
            self.replica.refuse(changes or (), Deposed(f"{self._actor.own_name}: {self.bug_log.trouble}"))
            return
        self.applied = following - 1
        self.results.add(index, answers)
        if index >= self._awaited_index:
            self._call_awaiting(index)
        if self.is_before_jump or self.sessions.jumped_for != jumped_for:
            self._note_progress(index, batch.records)
        if changes is not None:
            self.replica.settle(changes, answers)

    def has_applied(self, index: int) -> None:
        """Answer the queries and watches that waited for the entries up to `index`."""
        if self._guard.halt is not None:
            return
        self.applied_index = index
        while self._rewinds and self.applied >= self.floor:
            self._rewinds.pop().reply(None)
            self._ordered_rewinds = 0
        events = self._guard.events()
        if events and isinstance(self.machine, Adapter):  # its only event is a new version
            self._actor.log.info("machine_version", version=events[-1], index=index)
            assert self._take_snapshot is not None, "the member is set up before it applies an entry"
            # No restart and no new peer then needs a former version. And unfit code is refused at a peer's start.
            self._take_snapshot(keeps_entries=False)
        self.reads.on_events(events)
        self.reads.on_applied()
        self._actor.on_events(events)

    # --- leadership
    def begin(self) -> None:
        """Begin to serve clients. The leader has applied all entries that earlier leaders committed."""
        self.leadership = self._actor.core.leadership
        self.is_serving = True
        self.reads.begin_term()
        self.replica.begin()

    def end(self) -> None:
        """Stop serving.

        A change in the log fails with `Deposed`, as it may yet be committed; others with `NotLeader`.
        """
        self.is_serving = False
        error = self._actor.not_leader()
        because = f"{self._actor.ref.name} stopped leading before this was known to be committed"
        self.replica.refuse(self._proposed.give_up(), Deposed(because, error.detail))
        self._refuse_all(error)

    def _refuse_all(self, error: Failure) -> None:
        """Refuse all waiting changes: none of them enters the log."""
        in_doubt = Deposed(f"the jump is in the log, and may yet be committed: {error}", error.detail)
        while self._rewinds:
            self._rewinds.pop().fail(in_doubt if len(self._rewinds) < self._ordered_rewinds else error)
        self._ordered_rewinds = 0
        self.floor = self._lineage_floor
        while self.replica.waiting:
            self.replica.refuse(self.replica.take(), error)


def _nothing(_answer: bytes | Failure) -> None:
    """Ignore an answer for which nobody waits."""
