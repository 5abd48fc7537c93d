"""Snapshots of Raft, which replace the beginning of its log (paper 7). `snapshot_transfer.py` takes and sends
them.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from zactor.errors import Corrupt, Refused
from zactor.message import Ref

from .core import Raft
from .messages import SnapshotChunk, SnapshotTaken
from .storage import RaftHead, RaftStorage

if TYPE_CHECKING:
    from .actor import RaftPeer


class RaftSnapshots:
    """Links the snapshots of one peer with its log."""

    rule = "Raft 7"

    def __init__(self, actor: RaftPeer, storage: RaftStorage) -> None:
        self._actor = actor
        self._storage = storage

    @property
    def _raft(self) -> Raft:
        return self._actor.core

    # --- taken
    def head(self) -> RaftHead:
        """Return the head of a snapshot of the machine as it is now."""
        actor = self._actor
        log = self._raft.log
        index = actor.applied_index
        term = log.term(index)
        assert term is not None, "what was applied is in the log, or in the snapshot before"
        return self._storage.head(
            index, term, members=log.members_at(index), applied=actor.applied, time_ns=actor.log_service.time_ns
        )

    async def switch(self, head: RaftHead) -> None:
        """Go on in the next journal, with the entries behind that snapshot. Raises `DiskFull`."""
        raft = self._raft
        await self._storage.switch(head, raft.hard_state, raft.log.slice(head.index + 1, raft.log.last_index))

    def compact(self, index: int) -> None:
        """Delete entries that are in the snapshot, except for some for peers that lag a little."""
        raft = self._raft
        kept = 0
        while index >= raft.log.first_index and kept <= self._actor.keep_bytes:
            kept += len(raft.log.entry(index).body)
            index -= 1
        raft.compact(index)

    # --- sent
    def chunk(self, number: int, offset: int, size: int, data: bytes) -> SnapshotChunk | None:
        """Return the message for a chunk, or None if this peer no longer leads."""
        if self._raft.leadership is None:
            return None
        return SnapshotChunk(term=self._raft.term, number=number, offset=offset, size=size, data=data)

    def target(self, name: str) -> Ref[Any]:
        """Return the member of that name. Raises `Refused`."""
        return self._actor.roster.ref_of(self._actor.roster.node_of(name))

    def ended(self, name: str, *, is_sent: bool) -> None:
        """Note that the snapshot was sent to a peer, or could not be."""
        raft = self._raft
        if raft.leadership is None:
            return
        if is_sent:
            raft.leadership.snapshot_sent(name)
        else:
            raft.leadership.snapshot_failed(name)

    # --- taken over
    async def install(self, source: str) -> None:
        """Load a complete snapshot. Messages of peers were ignored meanwhile, so the log has not changed."""
        actor = self._actor
        storage = self._storage
        raft = self._raft
        try:
            head, parts = await storage.check_taken()
        except Corrupt as error:
            raise Refused(f"the snapshot is of no use here: {error}") from error
        if head.index <= raft.commit_index or raft.log.term(head.index) == head.term:
            await storage.give_up_snapshot()  # the log has it all
            raft.install(head.members, head.index, head.term)
        else:
            async with actor.saving.hold():
                await storage.adopt()
                raft.install(head.members, head.index, head.term)
                self.restore(parts)
                actor.log_service.restored(head)
                await storage.switch(head, raft.hard_state, ())
            actor.log.info("snapshot_installed", index=head.index, by=source, rule=self.rule)
        actor.send_to(source, SnapshotTaken(term=raft.term, last_index=head.index))

    def restore(self, parts: Iterator[bytes]) -> None:
        """Take over the state of the snapshot that was adopted."""
        self._actor.sessions.restore(parts)
