"""The fence between a group and the group that has replaced it.

After a recovery or a restore, a peer of the old group may still be running, with a higher term and a longer log. By
the rules of Raft or Paxos that peer would win an election, and overwrite the new group's entries. So each message
between peers carries a lineage (`lineage.py`), and a core never sees a message of another lineage.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from zactor.message import Ref

from .bootstrap import LOOK_S
from .doubts import ElectionDoubt
from .lineage import Lineage, Superseded, floor_of
from .messages import NotLeader
from .reads import NEVER_NS

if TYPE_CHECKING:
    from .member import Member
    from .protocols import Core


class LineageGuard:
    """Decides with which peers one member works."""

    def __init__(self, member: Member[Core]) -> None:
        self._member = member
        self._parts = member._member_parts
        self.current: Lineage | None = None
        """The lineage whose messages reach the core. With None, no message does."""
        self.floor = 0
        """The count of commands at which that lineage begins."""

    def enter(self, lineage: Lineage) -> None:
        """Begin to work with the peers of a lineage."""
        member = self._member
        self.current = lineage
        self.floor = floor_of(lineage)
        self._parts.log_service.floor = self.floor
        self._parts.log_service.look_for_jump()
        self._parts.group_health.led_ns = member.now_ns()

    async def leave(self) -> None:
        """Stop working with any peer, and wait until no save and no snapshot uses the disk."""
        member = self._member
        self.current = None
        self._parts.founding.doubt = self._parts.founding.doubt or ElectionDoubt()
        member.core.follow("", because="its group is given up", rule="a log counts in one lineage only")
        self._parts.core_driver.go_on()
        while member.saving.is_writing or self._parts.snapshotter.is_active:
            await member.sleep(LOOK_S)

    def forget_log(self) -> None:
        """After `leave`: fail the waiting reads, and go on with no log and an empty state machine."""
        member = self._member
        self._parts.log_service.reads.expire(NEVER_NS, NEVER_NS)
        self._parts.log_files.forget()
        self._parts.begin_empty(member.service())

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
            self._parts.founding.suspect()
        elif sender is not None and sender.name in self._parts.roster.refs:
            member.tell(self._parts.roster.refs[sender.name], Superseded(lineage=self.current))
