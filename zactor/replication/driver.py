"""The end of a member's turn: the actions of the core are carried out in an order that survives a crash.

A vote, a promise or an acknowledgement must not leave before it is durable: after a crash the member would break its
word. Holding back all messages until the sync would be safe, but then a leader and its followers would sync one after
the other. So a core sorts its messages into `send_now`, which promise nothing, and `send_after` (Raft thesis 10.2.1).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from zactor.replication.consensus.coretimer import CoreTimer
from zactor.replication.log.diskspace import DiskSpace
from zactor.replication.protocols import Core, SnapshotActivity
from zactor.replication.requests.service import Service

if TYPE_CHECKING:
    from zactor.replication.member import Member


@dataclass(eq=False, repr=False)
class CoreDriver:
    """Carries out the actions of one member's core. It has no state of its own."""

    _member: Member[Core]
    _service: Service
    _snapshotter: SnapshotActivity
    _disk_space: DiskSpace
    _timer: CoreTimer

    def carry_out(self, core: Core) -> None:
        """Propose, send, save, apply and answer, until the core has nothing left to do."""
        member = self._member
        saving = member.saving
        if saving.is_writing and core.is_outrun:
            saving.pace.on_quorum(member.now_ns())
        if saving.is_held:
            self._keep_in_touch(core)
            return
        service = self._service
        guard = service.sessions.guard
        service.reads.ask()
        has_more = True
        while has_more:
            # Commands that come during a sync wait for its end, and then share one entry.
            if service.is_serving and not saving.is_writing:
                service.propose(member.order, self._disk_space.refusal)
            ready = core.ready()
            member.note()
            for target, message in ready.send_now:
                member.send_to(target, message)
            member.save(ready)  # before `send_after`, which waits only for the saves that have begun
            saving.send_after(ready.send_after)
            has_more = member.apply(ready)
            if (guard.halt is not None or guard.is_outvoted) and core.leadership is not None:
                because = "its state differs" if guard.halt is None else "its state machine has halted"
                core.follow("", because=because, rule="a state that may be wrong answers nobody")
                has_more = True
            for name in ready.snapshots:
                self._snapshotter.send(name)
            service.reads.answer(ready.reads)  # after `apply`: a read has to see those entries
            service.reads.refuse(ready.refused_reads)
        member.look_around()
        self._timer.arm(core)

    def go_on(self) -> None:
        """Carry out the core's actions now, without waiting for the end of a turn."""
        if self._member.has_group:
            self.carry_out(self._member.core)

    def _keep_in_touch(self, core: Core) -> None:
        """Send heartbeats and their replies while a snapshot holds all saves back, so that no election begins.

        A member whose disk is the only slow one stays silent instead: another member should lead.
        """
        member = self._member
        if self._snapshotter.is_reading or member.saving.pace.is_usual(member.now_ns()):
            for target, message in core.take_send_now():
                member.send_to(target, message)
            self._timer.arm(core)
