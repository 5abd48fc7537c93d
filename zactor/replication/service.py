"""The service of a peer for its clients: their changes go into the log in batches, and each gets its answer.

The consensus algorithm, Raft or Paxos, calls `propose` at the end of a turn, and `apply` for each committed entry, then
`has_applied`. Only the leader serves: from `begin`, when it has applied all that was committed before it led, to `end`
(Raft thesis 6.4).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from zactor.errors import Failure
from zactor.replication.statemachine import StateMachine, Timed

from .batches import Proposed, decode_batch, encode_batch
from .lineage import floor_above
from .logclock import LogClock
from .messages import Deposed, NoSpace
from .protocols import InstalledHead
from .reads import Reads
from .replica import AnswerReceiver, CallbackAnswer, PendingChange, RequestHandler
from .sessions import Sessions, encode_skip

if TYPE_CHECKING:
    from .member import Member

OVERLAP = 2
"""With 1, puts of 16 clients and of 256 are slower by 9 and by 7 %."""


class Service:
    """The service of one peer. `applied`: the number of commands that its machine has applied; `time_ns`: the time of
    the last one.

    `applied_index`: the index in the log up to which all is applied.
    """

    def __init__(self, actor: Member[Any], machine: StateMachine, *, lease_ns: int) -> None:
        self._actor = actor
        self.machine = machine
        self._timed = machine if isinstance(machine, Timed) else None
        self.sessions = Sessions(machine)
        self.replica = RequestHandler(actor, self.sessions, lease_ns=lease_ns)
        self.reads = Reads(actor, machine)
        self.applied = self.applied_index = self.time_ns = 0
        self.is_serving = False
        self.leadership: object | None = None
        """The leadership of the core under which the service last began."""
        self._proposed = Proposed()
        self._clock = LogClock(0)
        self.floor = 0
        """The count of commands at which it has to go on before it makes another change; see `lineage`."""
        self._rewinds: list[AnswerReceiver] = []  # they wait for the floor

    # --- life
    def start(self, index: int, applied: int, time_ns: int) -> None:
        """Begin with the state of the snapshot on the disk, if there is one."""
        self.applied = applied
        self.applied_index = index
        self.time_ns = time_ns
        self._clock = LogClock(time_ns)
        self.machine.events()

    def restored(self, head: InstalledHead) -> None:
        """Go on from the leader's snapshot, which the state machine has just loaded."""
        self.applied = head.applied
        self.applied_index = head.index
        self.time_ns = head.time_ns
        self._clock.heard(head.time_ns, self._actor.now_ns())
        self.machine.events()
        self.reads.restart()

    # --- what clients want
    def check_writable(self) -> None:
        """Raise `NotLeader` or `NoSpace` if this member can take no change now."""
        self._actor.leading()
        if (error := self._actor.disk_space.refusal) is not None:
            raise error

    def propose(self, order: Callable[[bytes], tuple[int, object] | None], no_space: NoSpace | None) -> None:
        """Put the waiting changes into the log as one entry. Call this when the entry before is on this peer's disk.

        These should be `OVERLAP` times as many as those in the log that are not committed. So entries overlap where the
        way to the others is long (Raft thesis 10.2.2); where it is short they do not come in ever smaller ones, each of
        which costs as much as a large one. `order` returns where the entry stands, and its mark; or None. `no_space`:
        disks are full, so that all is refused.
        """
        replica = self.replica
        if no_space is not None:
            self._refuse_all(no_space)
            return
        if self.applied < self.floor:
            self._skip(order)
            return
        if replica.waiting < max(1, OVERLAP * self._proposed.count):
            return
        changes = replica.take()
        time_ns = self._clock.read(self._actor.now_ns(), self._actor.wall_ns())
        ordered = order(encode_batch(time_ns, changes))
        if ordered is None:
            replica.put_back(changes)
        else:
            self._proposed.add(*ordered, changes)

    def _skip(self, order: Callable[[bytes], tuple[int, object] | None]) -> None:
        """Propose to skip to the floor, as soon as it is known how far that is."""
        if self._proposed.count:
            return
        changes = [PendingChange(encode_skip(self.floor - self.applied - 1), CallbackAnswer(_nothing))]
        ordered = order(encode_batch(self._clock.read(self._actor.now_ns(), self._actor.wall_ns()), changes))
        if ordered is not None:
            self._proposed.add(*ordered, changes)

    def rewind(self, given: int, answer: AnswerReceiver) -> None:
        """Go on above the index `given`, and above the time of day. `answer` is told when that is committed."""
        self.floor = max(self.floor, floor_above(max(given, self.applied), self._actor.wall_ns()))
        self._rewinds.append(answer)

    def keep_time(self) -> None:
        """Propose an empty entry for the machine if anything ends by time now."""
        if self.is_serving and self._timed is not None and self._is_due(self._timed.due_ns):
            self.replica.propose(b"", _nothing)

    def _is_due(self, due_ns: int) -> bool:
        return 0 < due_ns <= self._clock.read(self._actor.now_ns(), self._actor.wall_ns())

    # --- what is committed
    def apply(self, index: int, mark: object, body: bytes) -> None:
        """Apply an entry to the machine, and answer the clients that wait for it."""
        batch = decode_batch(body)
        changes = self._proposed.take(index, mark)
        if changes is None:  # the clock has gone on since an entry that was made by it
            self._clock.heard(batch.time_ns, self._actor.now_ns())
        self.time_ns = time_ns = max(self.time_ns, batch.time_ns)
        answers, following = self.sessions.apply(self.applied + 1, time_ns, batch.records)
        self.applied = following - 1
        if changes is not None:
            self.replica.settle(changes, answers)

    def has_applied(self, index: int) -> None:
        """Answer all that waited for the entries up to there."""
        self.applied_index = index
        while self._rewinds and self.applied >= self.floor:
            self._rewinds.pop().reply(None)
        events = self.machine.events()
        self.reads.on_events(events)
        self.reads.on_applied()
        self._actor.on_events(events)

    # --- who leads
    def begin(self) -> None:
        """Begin to answer clients: all is applied that was committed before this peer led."""
        self.leadership = self._actor.core.leadership
        self.is_serving = True
        self.replica.begin()

    def end(self) -> None:
        """End the service, since this peer no longer leads."""
        self.is_serving = False
        error = self._actor.not_leader()
        because = f"{self._actor.ref.name} stopped leading before this was known to be committed"
        self.replica.refuse(self._proposed.give_up(), Deposed(because, error.detail))
        self._refuse_all(error)

    def _refuse_all(self, error: Failure) -> None:
        """Refuse all waiting changes: none of them enters the log."""
        while self._rewinds:
            self._rewinds.pop().fail(error)
        self.floor = self._actor.lineage_guard.floor
        while self.replica.waiting:
            self.replica.refuse(self.replica.take(), error)


def _nothing(_answer: bytes | Failure) -> None:
    """Ignore an answer for which nobody waits."""
