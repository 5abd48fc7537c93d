"""The messages that the members of a replicated group send to each other, by their wire names.

Raft and Paxos repeat what they need, so such a message is no loss when its receiver is away or full. Counted as dead
letters, the heartbeats of one restart would hide the user's own losses. A flag on the classes would not do: the kernel
sees only the wire name of a message that waits in a connection.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

BETWEEN_COPIES = frozenset(
    {
        "entities.ExchangeReports",
        "entities.FetchRows",
        "paxos.AcceptSlots",
        "paxos.BallotPreempted",
        "paxos.BulkSlots",
        "paxos.Heartbeat",
        "paxos.HeartbeatReply",
        "paxos.Hello",
        "paxos.PrepareSlots",
        "paxos.PromiseSlots",
        "paxos.ReadIndex",
        "paxos.Resigned",
        "paxos.SlotsAccepted",
        "paxos.SnapshotChunk",
        "raft.AppendEntries",
        "raft.Appended",
        "raft.BulkEntries",
        "raft.Heartbeat",
        "raft.HeartbeatReply",
        "raft.Hello",
        "raft.Join",
        "raft.ReadIndex",
        "raft.Rejected",
        "raft.RequestVote",
        "raft.SnapshotChunk",
        "raft.SnapshotTaken",
        "raft.TimeoutNow",
        "raft.Vote",
        "replication.Full",
        "replication.Superseded",
        "zactor.durable.ListPublished",
        "zactor.durable.ShareStrikes",
    }
)


def joins_only_copies(kernel: Kernel, process: str) -> bool:
    """Return whether this process and the other one run nothing but members of the same groups."""
    groups = set()
    for name, cell in kernel.cells.items():
        if cell.parent is None and not name.startswith("@"):
            if not (cell.sharding or hasattr(cell.kind, "_member_parts_class")):
                return False
            groups.add(name.partition("/")[0])
    theirs = {name.partition("/")[0] for name, home in kernel.peers.nodes.items() if home == process}
    return bool(theirs) and theirs <= groups
