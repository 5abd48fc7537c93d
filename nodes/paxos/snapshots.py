"""Snapshots in Multi-Paxos: the state of the machine replaces the slots that it has applied ("Paxos Made Live", 5.5).

`zactor.replication.log.snapshot_transfer` writes, sends and receives the file, and calls this class for Paxos's part.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from zactor.errors import Corrupt
from zactor.message import Ref
from zactor.replication.log.snapshots import UnusableTransfer

from .core import PaxosSave
from .messages import SnapshotChunk
from .slots import Slots
from .storage import PaxosHead, PaxosStorage

if TYPE_CHECKING:
    from .member import PaxosMember


class PaxosSnapshots:
    """The `Cutting` of Paxos, which connects one peer's snapshots with the slots."""

    rule = "Paxos Made Live 5.5"

    def __init__(self, actor: PaxosMember, storage: PaxosStorage) -> None:
        self._actor = actor
        self._parts = actor._member_parts
        self._storage = storage

    @property
    def _slots(self) -> Slots:
        return self._actor.core.slots

    # --- taking
    def head(self) -> PaxosHead:
        """Return the head of a snapshot of the state machine as it is now."""
        actor = self._actor
        if not actor.core.is_replica:
            return self._storage.head(self._slots.collected)
        index = actor.applied_index
        configs = actor.core.configs.as_of(index)
        return self._storage.head(index, actor.applied, self._parts.log_service.time_ns, configs)

    async def switch(self, head: PaxosHead) -> None:
        """Go on in the next journal, with the slots after the snapshot `head`. Raises `DiskFull`."""
        slots = self._slots
        # After a crash, this journal may follow an older snapshot. It must not claim the covered slots since then,
        # which an acceptor that is no replica may have skipped.
        chosen = slots.chosen if self._actor.core.is_replica else 0
        await self._storage.switch(head, PaxosSave(0, slots.promised, chosen, slots.after(head.index)))

    def compact(self, index: int) -> None:
        """Discard the slots up to `index`, but keep `keep_bytes` of them, to spare a slow peer the snapshot.

        With separate roles, a replica also keeps all slots that are not covered: an acceptor cannot load a snapshot.
        """
        slots = self._slots
        kept = 0
        if not self._actor.core.is_acceptor:
            index = min(index, self._actor.core.covered)
        while index > slots.collected and kept <= self._parts.snapshotter.keep_bytes:
            kept += len(slots.get(index).value)
            index -= 1
        self._actor.core.collect(index)

    # --- sending
    def chunk(self, number: int, offset: int, size: int, data: bytes) -> SnapshotChunk | None:
        """Return the message for a chunk, or None if this peer no longer leads."""
        leadership = self._actor.core.leadership
        if leadership is None:
            return None
        return SnapshotChunk(ballot=leadership.ballot, number=number, offset=offset, size=size, data=data)

    def target(self, name: str) -> Ref[Any]:
        """Return the ref of the node `name`. Raises `Refused`."""
        return self._parts.roster.ref_of(name)

    def ended(self, name: str, *, is_sent: bool) -> None:
        """Note that the snapshot was sent to a peer, or could not be."""
        leadership = self._actor.core.leadership
        if leadership is not None:
            leadership.snapshot_ended(name, is_sent=is_sent)

    # --- installing
    async def install(self, source: str) -> None:
        """Load the leader's snapshot after its last chunk.

        The peer ignores all other peers meanwhile, so the slots do not change during the awaits.
        """
        actor = self._actor
        storage = self._storage
        try:
            head, parts = await storage.check_taken()
        except Corrupt as error:
            raise UnusableTransfer(f"the received snapshot cannot be used, because {error}") from error
        if head.index <= self._slots.chosen:
            await storage.give_up_snapshot()  # all its slots are here already
            return
        async with actor.saving.hold():
            await storage.adopt()
            actor.core.install(head.index, head.configs)
            self._parts.log_service.install(head, parts, actor.sessions.restore)
            await self.switch(head)
        actor.log.info("snapshot_installed", index=head.index, by=source, rule=self.rule)
