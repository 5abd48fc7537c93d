"""Time for a consensus core: one timer, set to the core's next deadline.

A core takes silence for the death of its leader. But the silence may be the member's own fault: a process that was
paused finds its deadline passed, while the leader's heartbeats lie unread in its mailbox. So a tick that comes late
first lets the mail in. A member that must not run for leader gets no ticks at all, and its core never times out.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from zactor.message import Message

from .protocols import Core

if TYPE_CHECKING:
    from .member import Member

TICK_NS = 1_000_000
"""The shortest time between two ticks."""

LOOK_NS = 500_000_000
"""The time between two looks at the group, and at the reads that wait."""


class Tick(Message[None]):
    """A timer message: the deadline of the core has come."""


class CoreTimer:
    """The timer of one member's core."""

    def __init__(self, member: Member[Any]) -> None:
        self._member = member
        self._timer = 0  # 0 while no timer is set
        self._due_ns = 0
        self._ticked_ns = 0
        self._next_look_ns = 0
        self._is_late = False  # a late tick is being repeated, behind the mail
        self._is_patient = False  # no election may begin before the next tick

    def arm(self, core: Core) -> None:
        """Set the timer at the end of a turn, unless an earlier timer is set."""
        member = self._member
        due_ns = core.deadline_ns if self._may_tick(core) else member.now_ns() + member.heartbeat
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
        if core is None or member.snapshotter.is_installing:
            return
        now_ns = member.now_ns()
        was_late = self._is_late
        self._is_late = not was_late and now_ns > self._due_ns + member.heartbeat
        if self._is_late:
            self._timer = member.after(0.0, Tick())
            return
        self._tick(core, now_ns, was_late=was_late)
        if now_ns >= self._next_look_ns:
            self._next_look_ns = now_ns + LOOK_NS
            member.log_service.reads.beat()
            member.look_at_the_group(now_ns)
        member.log_service.keep_time()

    def _tick(self, core: Core, now_ns: int, *, was_late: bool) -> None:
        pace = self._member.saving.pace
        self._is_patient = self._delays_election(now_ns, was_late=was_late)
        awake_ns = min(now_ns - self._ticked_ns, self._member.heartbeat)
        self._ticked_ns = now_ns
        if core.leadership is not None and not was_late and pace.should_hand_over(now_ns, awake_ns):
            self._leave_to_faster_disks(f"its disk is {pace.trouble(now_ns) or 'slow'}, and others are not")
        if self._may_tick(core):
            if core.leadership is None and now_ns >= core.deadline_ns:
                pace.on_election(now_ns)
            core.tick(now_ns)

    def _may_tick(self, core: Core) -> bool:
        """Return False for a follower that could not save a vote, doubts its own log, or waits for a slow disk."""
        if core.leadership is not None:
            return True
        return not (self._member.saving.is_full or self._member.founding.doubt or self._is_patient)

    def _delays_election(self, now_ns: int, *, was_late: bool) -> bool:  # noqa: ARG002 - copies of shards use it
        return self._member.saving.pace.delays_election(now_ns)

    def _leave_to_faster_disks(self, because: str) -> None:
        self._member.log.warning("leader_too_slow", because=because, rule="a leader that cannot write hands over")
        self._member.let_another_lead()
