"""The membership of a copy, in the place of the search for a group with which a Raft peer starts.

If a copy looked for its group, an empty folder could found a second group for the same keys. So only the placement
creates copies. No copy sends `Seek`, `Hello` or `Superseded`, so none ever gives its log up while its actor runs.
"""

from __future__ import annotations

from collections.abc import Callable

from nodes.raft.core import Raft
from nodes.raft.storage import RaftDiskState
from zactor.replication.member import Member
from zactor.replication.members.bootstrap import Founding
from zactor.replication.members.identity import PeerMemory

from .copyfolder import CopyMemory


class InvitedJoining(Founding[Member[Raft], RaftDiskState]):
    """Knows the token and the lineage of one copy. `Member` reads them, and `lack`; it needs nothing else here."""

    def __init__(self, copy: Member[Raft], on_read: Callable[[RaftDiskState | None], None]) -> None:
        super().__init__(copy)
        self._on_read = on_read

    async def start(self, found: RaftDiskState | None) -> None:
        """Pass on the log that was read."""
        self._on_read(found)

    def note(self, memory: CopyMemory) -> None:
        """Note whose the folder is."""
        self._identity_file.assume(PeerMemory(memory.token, lineage=memory.lineage))

    @property
    def lack(self) -> str:
        """The reason why this copy is in no group."""
        return "has no copy of this shard"
