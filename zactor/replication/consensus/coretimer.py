"""Time for a consensus core: one timer, set to the core's next deadline.

A core takes silence for the death of its leader. But the silence may be the member's own fault: a process that was
paused finds its deadline passed, while the leader's heartbeats lie unread in its mailbox. So a tick that comes late
first lets the mail in. On a busy machine the others have stood still, too, and have sent nothing. So after a late tick
they get another election timeout. A member that must not run for leader gets no ticks, and its core never times out.

A leader without peers has nobody to send heartbeats to, and nobody can depose it. So it *rests*: its timer is set only
for a lease or a watch that is going to end. Each turn checks that the rest may go on.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar

from zactor.errors import is_own_module
from zactor.message import Message
from zactor.replication.protocols import Core, FoundingState, SnapshotActivity
from zactor.replication.requests.reads import NEVER_NS
from zactor.replication.requests.service import Service

if TYPE_CHECKING:
    from zactor.replication.member import Member

TICK_NS = 1_000_000
"""The shortest time between two ticks."""

LOOK_NS = 500_000_000
"""The time between two looks at the group, and at the reads that wait."""

PERIODIC_HOOKS = ("beat", "look_around", "look_at_the_group", "on_turn_end", "tick")
"""A user's subclass that overrides one of these may rely on regular calls, and so never rests."""


class Tick(Message[None]):
    """A timer message: the deadline of the core has come."""


class CoreTimer:
    """The timer of one member's core. It outlives a log that is given up, since its `Tick` may be on the way.

    `CopyTimer` in `nodes/entities/timer.py` is a subclass. It overrides `allows_rest`, `arm`, `on_tick` and the last
    three methods. It reads `_timer`, `_due_ns` and `_is_patient`, and changes them only by `_set` and `_skip_tick`.
    """

    allows_rest: ClassVar[bool] = True

    def __init__(self, member: Member[Core]) -> None:
        self._member = member
        self._timer = 0  # 0 while no timer is set
        self._due_ns = 0
        self._ticked_ns = 0
        self._next_look_ns = 0
        self._is_late = False  # a late tick is being repeated, behind the mail
        self._excused_ns: int | None = None  # when the leader was last heard, as of the last late tick
        self._is_patient = False  # no election may begin before the next tick
        self._may_rest = self.allows_rest and not _has_periodic_hook(type(member))
        self._resting: object | None = None  # the leadership under which the member rests
        self._is_beat_paused = False
        self.rested_ns = 0
        """The time at which the last rest has ended."""

    def use_log(self, service: Service, snapshotter: SnapshotActivity, founding: FoundingState) -> None:
        """Take the parts of the member's log. Call this before the log gets a core, and before its service beats."""
        self._service = service
        self._snapshotter = snapshotter
        self._founding = founding

    @property
    def hears_leader(self) -> bool:
        """Whether the member leads, or has heard a leader within two election timeouts."""
        member = self._member
        if not member.has_group:
            return False
        core = member.core
        return core.leadership is not None or member.now_ns() - core.leader_heard_ns < 2 * member.election_timeout

    def arm(self, core: Core) -> None:
        """Set the timer at the end of a turn, unless an earlier timer is set."""
        member = self._member
        if self._resting is not None and (self._resting is not core.leadership or member.regrouping.leaving):
            self.end_rest()
        if self._resting is None:
            due_ns = core.deadline_ns if self._may_tick(core) else member.now_ns() + member.heartbeat
        else:
            if self._is_beat_paused and self._service.replica.has_sessions:
                self._resume_beat()
            due_ns = min(self._service.due_ns, max(self._service.reads.due_ns, self._next_look_ns))
            if due_ns >= NEVER_NS:
                return
        if self._timer and self._due_ns <= due_ns:
            return  # each heartbeat moves the deadline, and an early tick costs less than a new timer each time
        if self._timer:
            member.cancel(self._timer)
        self._due_ns = due_ns
        self._timer = member.after(max(TICK_NS, due_ns - member.now_ns()) / 1e9, Tick())

    def on_tick(self, core: Core | None) -> None:
        """Tell the core the time, and do the member's periodic work."""
        member = self._member
        self._timer = 0
        if core is None or self._snapshotter.is_installing:
            return
        now_ns = member.now_ns()
        was_late = self._is_late
        self._is_late = not was_late and now_ns > self._due_ns + member.heartbeat  # only once in a row
        if self._is_late:
            self._timer = member.after(0.0, Tick())
            return
        self._tick(core, now_ns, was_late=was_late)
        if now_ns >= self._next_look_ns:
            self._next_look_ns = now_ns + LOOK_NS
            member.look_at_the_group(now_ns)
            self._service.reads.beat(hears_leader=self.hears_leader and not self._service.sessions.guard.distrust)
            if self._may_rest and member.regrouping.is_alone:
                self._resting = core.leadership
        self._service.keep_time()

    def on_beat(self) -> None:
        """End the sessions whose leases are over. A resting member without sessions sets no further timer."""
        service = self._service
        self._is_beat_paused = self._resting is not None and not service.replica.has_sessions
        if not self._is_beat_paused:
            service.replica.beat(ends=service.is_serving)

    def end_rest(self) -> None:
        """Tick regularly again. Call this before a peer is added: the core would find the peer silent for long."""
        if self._resting is None:
            return
        member = self._member
        self._resting = None
        self.rested_ns = member.now_ns()
        if member.core.leadership is not None:
            member.core.tick(member.now_ns())
        if self._is_beat_paused:
            self._resume_beat()

    def on_relinked(self) -> None:
        """End a rest, and look at the group with the next tick, since the topology has changed."""
        self.end_rest()
        self._next_look_ns = 0

    def _set(self, due_ns: int | None) -> None:
        """Replace the timer, if one is set, by one for exactly this time; with None by no timer."""
        member = self._member
        if self._timer:
            member.cancel(self._timer)
            self._timer = 0
        if due_ns is not None:
            self._due_ns = due_ns
            self._timer = member.after((due_ns - member.now_ns()) / 1e9, Tick())

    def _skip_tick(self) -> None:
        """Note that the timer has fired, in the place of `on_tick`."""
        self._timer = 0
        self._is_late = False
        self._is_patient = False

    def _resume_beat(self) -> None:
        self._is_beat_paused = False
        self._service.replica.start_beating()

    def _tick(self, core: Core, now_ns: int, *, was_late: bool) -> None:
        pace = self._member.saving.pace
        self._is_patient = self._delays_election(now_ns, was_late=was_late)
        awake_ns = min(now_ns - self._ticked_ns, self._member.heartbeat)
        self._ticked_ns = now_ns
        if core.leadership is not None and not was_late and pace.should_hand_over(now_ns, awake_ns):
            self._leave_to_faster_disks(f"its disk is {pace.trouble(now_ns) or 'slow'}, but other peers' disks are not")
        if self._may_tick(core):
            if core.leadership is None and now_ns >= core.deadline_ns:
                pace.on_election(now_ns)
            core.tick(now_ns)

    def _may_tick(self, core: Core) -> bool:
        """Return False for a follower that could not save a vote, doubts its own log, or waits for a slow disk.

        A follower whose state machine has halted, or whose state is outvoted, never runs for leader either.
        """
        if core.leadership is not None:
            return True
        guard = self._service.sessions.guard
        if guard.halt is not None or guard.is_outvoted:
            return False
        return not (self._member.saving.is_full or self._founding.doubt or self._is_patient)

    def _delays_election(self, now_ns: int, *, was_late: bool) -> bool:
        """Allow for a pause of this process, and return whether an election must wait for a slow disk."""
        core = self._member.core
        # A follower excuses each silence only once. Else a process that is always late would never run for leader.
        if was_late and (core.leadership is not None or core.leader_heard_ns != self._excused_ns):
            self._excused_ns = core.leader_heard_ns
            core.excuse_silence(now_ns)
        return self._member.saving.pace.delays_election(now_ns)

    def _leave_to_faster_disks(self, because: str) -> None:
        self._member.log.warning("leader_too_slow", because=because, rule="a leader that cannot write steps down")
        self._member.let_another_lead()


def _has_periodic_hook(kind: type) -> bool:
    users = [each for each in kind.__mro__ if not is_own_module(each.__module__)]
    return any(name in vars(each) for each in users for name in PERIODIC_HOOKS)
