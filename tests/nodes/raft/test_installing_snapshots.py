"""Snapshots of a running peer: when a leader's snapshot replaces the log, and how it is sent."""

from __future__ import annotations

import pytest

from nodes.raft.core import HardState
from nodes.raft.members import Members
from nodes.raft.messages import (
    AppendEntries,
    EntryType,
    Heartbeat,
    LogEntry,
    Rejected,
    SnapshotChunk,
    SnapshotTaken,
    TakeSnapshotNow,
)
from nodes.raft.storage import RaftStorage
from tests.nodes.raft.disks import StepDisk, run
from tests.nodes.raft.ledger import Ledger
from tests.nodes.raft.scripted import MACHINE, NODES, THREE, Scene, empty, files_of
from zactor.errors import Refused
from zactor.replication.requests.batches import encode_records
from zactor.replication.requests.sessions import Sessions

A, B, C, D, E = NODES
LATER = Members((A, B, C), (D,))
COMMAND = LogEntry(1, EntryType.COMMAND, encode_records(1, ()))


def whole_snapshot(index: int, term: int) -> SnapshotChunk:
    """Return the only chunk of a snapshot from the leader of term 3. Its ledger has one item, after nine commands."""
    ledger = Ledger()
    ledger.items.append(b"item")
    disk = StepDisk()
    storage = RaftStorage(disk, MACHINE)
    head = storage.head(index, term, members=LATER, applied=9)
    run(storage.prepare())
    run(storage.switch(head, HardState(3), ()))
    run(storage.write_snapshot(head, Sessions(ledger).snapshot()))
    content = files_of(disk)["snapshot.1"]
    return SnapshotChunk(term=3, number=index, offset=0, size=len(content), data=content)


@pytest.mark.parametrize(
    ("index", "term", "is_replaced"), [(1, 2, True), (2, 1, False), (2, 2, True), (3, 1, True), (5, 2, True)]
)
def test_a_snapshot_of_the_leader_replaces_the_state_only_if_the_log_lacks_its_last_entry(
    virtual, index, term, is_replaced
):
    group = Scene(virtual, THREE, empty(1, 1, 2)).following()
    chunk = whole_snapshot(index, term)

    assert group.says(1, chunk) == chunk.size
    group.says(1, whole_snapshot(1, 1))  # an older one changes nothing

    status = group.status
    found = (status.first_index, status.last_index, status.members, status.applied, group.peer.hosted.items)
    assert found == ((index + 1, index, LATER, 9, [b"item"]) if is_replaced else (1, 3, THREE, 0, []))
    assert (status.commit_index, status.leader, status.term) == (index, B, 3)
    assert group.got(1, SnapshotTaken) == [SnapshotTaken(term=3, last_index=last) for last in (index, 1)]
    assert group.logged("snapshot_installed", "index", "by") == ([(index, B)] if is_replaced else [])


@pytest.mark.parametrize("end", ["stored", "refused", "deposed"])
def test_a_leader_probes_behind_a_stored_snapshot_repeats_a_refused_one_and_stops_when_deposed(virtual, end):
    group = Scene(virtual, Members((A, B, f"{C}~new")), [COMMAND] * 3, keep_bytes=0)
    group[2].stores = 0
    group.elected().ask(TakeSnapshotNow())
    for index in (3, 2):
        group.says(2, Rejected(term=2, index=index, hint_index=0, hint_term=0))
    [first] = group.got(2, SnapshotChunk)
    group[2].received.clear()

    if end == "deposed":
        group.says(1, Heartbeat(term=3, commit_index=0, round=1))
        group.following()
    group[2].replies = [0, Refused("no") if end == "refused" else first.size]
    group.run(0.3 if end == "deposed" else 0.07)  # the replies go out when the next message comes

    chunks = [(each.term, each.offset, len(each.data)) for each in group.got(2, SnapshotChunk)]
    whole = (2, 0, first.size)
    assert chunks == {"stored": [whole], "refused": [whole, (2, 0, 0)], "deposed": []}[end]
    assert {each.previous_index for each in group.got(2, AppendEntries)} == ({2} if end == "stored" else set())
    reasons = {
        "stored": [],
        "refused": [("no",)],
        "deposed": [("cannot send the snapshot: this peer is no longer the leader, or has a newer snapshot",)],
    }
    assert group.logged("snapshot_not_sent", "because") == reasons[end]
    assert (virtual.actor(A) is group.peer, group.logged("handler_failed")) == (True, [])
