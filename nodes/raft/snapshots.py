"""Log compaction in Raft: a snapshot of the state machine replaces the beginning of the log (paper 7).

A snapshot ends at the last *applied* entry, since the machine has no later entries yet, even if they are committed.
`zactor.replication.log.snapshot_transfer` writes, sends and receives the file, and calls this class for Raft's part.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from zactor.errors import Corrupt
from zactor.message import Ref
from zactor.replication.log.snapshots import UnusableTransfer

from .core import Raft
from .messages import SnapshotChunk, SnapshotTaken
from .storage import RaftHead, RaftStorage

if TYPE_CHECKING:
    from zactor.replication.member import Member


class RaftSnapshots:
    """The `Cutting` of Raft, which connects one peer's snapshots with the log."""

    rule = "Raft 7"

    def __init__(self, actor: Member[Raft], storage: RaftStorage) -> None:
        self._actor = actor
        self._parts = actor._member_parts
        self._storage = storage

    @property
    def _raft(self) -> Raft:
        return self._actor.core

    # --- taking
    def head(self) -> RaftHead:
        """Return the head of a snapshot of the machine as it is now."""
        actor = self._actor
        log = self._raft.log
        index = actor.applied_index
        term = log.term(index)
        assert term is not None, "what was applied is in the log, or in the snapshot before"
        head = self._storage.head(
            index, term, members=log.members_at(index), applied=actor.applied, time_ns=self._parts.log_service.time_ns
        )
        return replace(head, kept_out=log.configuration_at(index).kept_out)

    async def switch(self, head: RaftHead) -> None:
        """Go on in the next journal, with the entries after the snapshot `head`. Raises `DiskFull`."""
        raft = self._raft
        await self._storage.switch(head, raft.hard_state, raft.log.slice(head.index + 1, raft.log.last_index))

    def compact(self, index: int) -> None:
        """Discard the entries up to `index`, but keep `keep_bytes` of them, to spare a slow follower the snapshot."""
        raft = self._raft
        kept = 0
        while index >= raft.log.first_index and kept <= self._parts.snapshotter.keep_bytes:
            kept += len(raft.log.entry(index).body)
            index -= 1
        raft.compact(index)

    # --- sending
    def chunk(self, number: int, offset: int, size: int, data: bytes) -> SnapshotChunk | None:
        """Return the message for a chunk, or None if this peer no longer leads."""
        if self._raft.leadership is None:
            return None
        return SnapshotChunk(term=self._raft.term, number=number, offset=offset, size=size, data=data)

    def target(self, name: str) -> Ref[Any]:
        """Return the ref of the member with the identity `name`. Raises `Refused`."""
        return self._parts.roster.ref_of(self._parts.roster.node_of(name))

    def ended(self, name: str, *, is_sent: bool) -> None:
        """Note that the snapshot was sent to a peer, or could not be."""
        raft = self._raft
        if raft.leadership is None:
            return
        if is_sent:
            raft.leadership.snapshot_sent(name)
        else:
            raft.leadership.snapshot_failed(name)

    # --- installing
    async def install(self, source: str) -> None:
        """Load the leader's snapshot after its last chunk (Figure 13, rules 5 to 8).

        The peer ignores all other peers meanwhile, so the log does not change during the awaits.
        """
        actor = self._actor
        storage = self._storage
        raft = self._raft
        try:
            head, parts = await storage.check_taken()
        except Corrupt as error:
            raise UnusableTransfer(f"the received snapshot cannot be used, because {error}") from error
        if head.index <= raft.commit_index or raft.log.term(head.index) == head.term:
            await storage.give_up_snapshot()  # the log has all of the snapshot's entries
            raft.install(head.members, head.index, head.term)
        else:
            async with actor.saving.hold():
                await storage.adopt()
                raft.install(head.members, head.index, head.term, head.kept_out)
                self._parts.log_service.install(head, parts, self.restore)
                await storage.switch(head, raft.hard_state, ())
            actor.log.info("snapshot_installed", index=head.index, by=source, rule=self.rule)
        actor.send_to(source, SnapshotTaken(term=raft.term, last_index=head.index))

    def restore(self, parts: Iterator[bytes]) -> None:
        """Load the leader's snapshot into the state machine."""
        self._actor.sessions.restore(parts)
