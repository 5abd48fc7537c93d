"""Long work deposes nobody: a copy waits for a leader whose process is busy, and a leader for busy followers.

A process whose loop is busy sends signs instead of heartbeats (`zactor.kernel.delivery.busy`). They only delay
elections. So a sign that is missing or wrong costs time, and never data.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from nodes.raft.messages import RequestVote
from zactor.entities.store import busy_with

from .census import Census
from .reports import number_of

if TYPE_CHECKING:
    from .copy import ShardCopy

READING_NS = 400_000_000
"""The time for which a copy reads what has come during a long turn of its own process, before it begins an election."""


class LeaderDelays:
    """The patience of one copy with busy processes."""

    def __init__(self, copy: ShardCopy, census: Census) -> None:
        self._copy = copy
        self._census = census
        self._led = 0, ""  # the last term with a leader, and that leader: the core forgets it in a pre-vote
        self._read_at_ns: int | None = None  # when the leader was last heard, as of the last long turn here
        self._reading_ns = 0

    def allow_for(self, now_ns: int, *, was_late: bool) -> bool:
        """Call this before each tick. Return whether this copy should not run for leader now."""
        raft = self._copy.core
        census = self._census
        shard = self._copy.shard
        if raft.leadership is not None:
            if was_late or any(map(self._cause_of, raft.leadership.progress)):
                raft.leadership.postpone_check(now_ns)
            self._copy.placement.note_delay(shard, "")
            return False
        if was_late and self._read_at_ns != raft.leader_heard_ns:  # once, or a process that is always late never stands
            self._read_at_ns = raft.leader_heard_ns
            self._reading_ns = now_ns + READING_NS
        cause = self._awaited(now_ns)
        because = ""
        if cause and now_ns >= raft.deadline_ns:
            because = f"shard {shard} of {census.node} waits for {census.name(number_of(self._led[1]))}: {cause}"
        self._copy.placement.note_delay(shard, because)
        return bool(cause) or now_ns < self._reading_ns

    def shields_leader(self, candidate: str, message: RequestVote) -> bool:
        """Return whether to ignore a candidate, as if the busy leader had been heard (Raft thesis 4.2.3)."""
        return not message.is_transfer and bool(self._awaited(self._copy.now_ns())) and candidate != self._led[1]

    def _awaited(self, now_ns: int) -> str:
        """Return what keeps the leader of this term busy, unless it counts as hung by now; else ""."""
        raft = self._copy.core
        if raft.leader:
            self._led = raft.term, raft.leader
        term, leader = self._led
        if not leader or term != raft.term or now_ns - raft.leader_heard_ns >= self._copy.host.sharding.hung_after_ns:
            return ""
        return "" if number_of(leader) in self._census.down else self._cause_of(leader)

    def _cause_of(self, member: str) -> str:
        return busy_with(self._copy, self._census.name(number_of(member)))
