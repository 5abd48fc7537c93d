"""The fence between a group and the group that has replaced it.

After a recovery or a restore, a peer of the old group may still be running, with a higher term and a longer log. By
the rules of Raft or Paxos that peer would win an election, and overwrite the new group's entries. So each message
between peers carries a lineage (`lineage.py`), and a core never sees a message of another lineage.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from zactor.message import Ref
from zactor.replication.members.bootstrap import LOOK_S
from zactor.replication.members.lineage import Lineage, Superseded, floor_of
from zactor.replication.members.roster import Roster
from zactor.replication.messages import NotLeader
from zactor.replication.protocols import Core, FoundingState, SnapshotActivity
from zactor.replication.requests.reads import NEVER_NS
from zactor.replication.requests.service import Service

if TYPE_CHECKING:
    from zactor.replication.driver import CoreDriver
    from zactor.replication.member import Member


@dataclass(eq=False, repr=False)
class LineageGuard:
    """Decides with which peers one member works. Only the guard writes its fields.

    A guard belongs to one log, and begins closed. `enter` or `admit` opens it, and `leave` or `close` closes it. After
    `leave` comes either `enter` with a new lineage, or `forget_log`, which ends the use of this guard.
    """

    _member: Member[Core]
    _founding: FoundingState
    _roster: Roster
    _service: Service
    _snapshotter: SnapshotActivity
    _driver: CoreDriver
    _begin_empty: Callable[[], None]  # replaces all parts of the log, and so this guard

    current: Lineage | None = None
    """The lineage whose messages reach the core. With None, no message does."""
    floor: int = 0
    """The count of commands at which that lineage begins."""
    entered_ns: int = 0
    """The time of the last `enter`."""

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        if self.current is None:
            return
        service = self._service
        assert self.current == self._member.lineage, "a member works only in the lineage that it has stored"
        assert self._member.sessions is service.sessions, "the member shows the state of its present log"
        assert service.floor >= self.floor, "the count jumps at least to the floor of the lineage"
        if service.sessions.guard.halt is None:
            assert service.is_before_jump != service.has_jumped_for(self.floor), "the service knows of the jump"

    def enter(self, lineage: Lineage) -> None:
        """Begin to work with the peers of a lineage, and let the count of commands jump to its floor."""
        self.admit(lineage)
        self.floor = floor_of(lineage)
        self._roster.enter_lineage(self.floor)
        self._service.enter_lineage(self.floor)
        self.entered_ns = self._member.now_ns()

    def admit(self, lineage: Lineage) -> None:
        """Begin to work with the peers of a lineage, without a jump. No client sees the count of a shard's copy."""
        self.current = lineage

    def close(self, because: str) -> None:
        """Take no further entry from any peer."""
        if self.current is not None:
            self.current = None
            self._member.log.error("log_closed", because=because)

    async def leave(self) -> None:
        """Stop working with any peer, and wait until no save and no snapshot uses the disk."""
        member = self._member
        self.current = None
        member.core.follow("", because="its group is given up", rule="a log counts in one lineage only")
        self._driver.go_on()
        while member.saving.is_writing or self._snapshotter.is_active:
            await member.sleep(LOOK_S)

    def forget_log(self) -> None:
        """After `leave`: fail the waiting reads, and go on with no log and an empty state machine."""
        assert self.current is None, "the member has left its lineage"
        self._service.reads.expire(NEVER_NS, NEVER_NS)
        self._begin_empty()

    def check(self, lineage: Lineage, sender: Ref[Any] | None) -> None:
        """Raise `NotLeader` for a request from another lineage."""
        if lineage != self.current:
            self.meet_other(lineage, sender)
            raise NotLeader(
                f"{self._member.own_name} refused the request: it is not in the same group as the sender", ""
            )

    def meet_other(self, lineage: Lineage, sender: Ref[Any] | None) -> None:
        """Handle a message from another lineage: the peer with the earlier lineage has to learn of the later."""
        member = self._member
        if self.current is None:
            return
        if lineage > self.current:
            self._founding.suspect()
        elif sender is not None and sender.name in self._roster.refs:
            member.tell(self._roster.refs[sender.name], Superseded(lineage=self.current))
