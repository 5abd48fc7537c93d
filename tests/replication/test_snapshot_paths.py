"""A real peer takes, sends and installs snapshots: when, in which pieces, and what it does about damage."""

from __future__ import annotations

from itertools import groupby
from typing import Any

import pytest

from nodes.raft import messages as raft
from nodes.raft.members import Members
from nodes.raft.storage import FORMAT, RaftHead
from tests.nodes.raft.disks import StepDisk, run
from tests.nodes.raft.ledger import Ledger
from tests.replication import puppets
from tests.replication.puppets import NODES, slow_down
from zactor.errors import Refused
from zactor.message import encode
from zactor.replication import LogFiles, frozen_snapshot
from zactor.replication.log import snapshot_transfer
from zactor.replication.log.snapshot_transfer import DamagedSnapshot
from zactor.replication.log.snapshots import write_snapshot
from zactor.replication.messages import PrepareRepair
from zactor.replication.requests.sessions import Sessions

show_of = puppets.show_of


# --- taking
def test_a_snapshot_begins_when_the_journal_is_long_and_none_beside_it(show_of, monkeypatch) -> None:
    show = show_of(is_alone=True, snapshot_bytes=2_000).leading()
    show.change(bytes(1_000))
    show.stage.run(0.1)
    assert not show.stage.logged("snapshot_taken")

    slow_down(monkeypatch, show, LogFiles, "prepare", 0.05)
    show.change(bytes(1_000), b"a", b"b")
    show.stage.run(0.2)

    assert [each["index"] for each in show.stage.logged("snapshot_taken")] == [show.peer.applied_index]


@pytest.mark.parametrize(
    ("case", "slices"), [("quick", [2, 4, 6, 2]), ("slow", [2, *[1] * 12]), ("frozen", [1] * 14)], ids=str
)
def test_a_state_is_read_in_slices_within_the_hold_unless_it_is_frozen(show_of, monkeypatch, case, slices) -> None:
    reads: list[tuple[int, bool]] = []

    def part(_number: int) -> bytes:
        reads.append((show.stage.now_ns, peer.saving.is_held))
        return bytes(1_000)

    def snapshot(_self: object) -> Any:
        return map(part, range(14))

    monkeypatch.setattr(snapshot_transfer, "SLICE_NS", 0 if case == "slow" else 1)
    monkeypatch.setattr(snapshot_transfer, "SLICE_PARTS_MAX", 6)
    machine = type("Large", (Ledger,), {"snapshot": frozen_snapshot(snapshot) if case == "frozen" else snapshot})
    show = show_of(machine, is_alone=True).leading()
    peer = show.peer

    show.ask(raft.TakeSnapshotNow())

    assert [len(list(same)) for _, same in groupby(reads)] == slices
    assert {is_held for _, is_held in reads} == {case != "frozen"}
    assert show.stage.logged("snapshot_taken")[0]["bytes"] // 1_000 == 14


@pytest.mark.parametrize("is_behind", [False, True])
def test_for_a_peer_that_is_behind_as_many_bytes_of_entries_stay_as_the_snapshot_has(show_of, is_behind) -> None:
    show = show_of(keep_bytes=0).leading()
    show.second.stores = not is_behind
    show.change(*[bytes(200)] * 4)
    show.stage.run(3.1 * is_behind)
    warnings = show.peer.early_warnings(frozenset())

    assert show.ask(raft.TakeSnapshotNow()) == 6

    assert show.peer.core.log.first_index in ((1, 2, 3) if is_behind else (6,))
    assert warnings == ({"member_behind": "kv/2 has the log up to entry 1 of 6"} if is_behind else {})


def test_a_repair_waits_for_the_snapshot_in_progress_and_then_drops_the_entries(show_of, monkeypatch) -> None:
    show = show_of().leading()
    show.change(b"a", b"b")
    slow_down(monkeypatch, show, LogFiles, "write_snapshot", 0.05)
    show.begin(raft.TakeSnapshotNow())

    prepared = show.ask(PrepareRepair(node="kv/2"))

    assert (prepared.leader, prepared.applied, prepared.is_voter) == ("kv/0", 3, True)
    assert (len(show.stage.logged("snapshot_taken")), show.peer.core.log.first_index) == (2, 4)


# --- sending
def with_a_peer_behind_the_snapshot(show_of) -> Any:
    show = show_of(keep_bytes=0)
    show.second.stores = False
    show.leading().change(bytes(400), b"x")
    return show


def test_chunks_follow_the_speed_of_the_path_and_are_read_twice_below_the_full_size(show_of, monkeypatch) -> None:
    for name, value in (("CHUNK_SIZE", 64), ("CHUNK_SIZE_FIRST", 16), ("CHUNK_SIZE_MIN", 8), ("CHUNK_NS", 10**7)):
        monkeypatch.setattr(snapshot_transfer, name, value)
    offsets: list[int] = []
    read = LogFiles.read_chunk

    def noted_read(files: Any, number: int, offset: int, size: int) -> Any:
        offsets.append(offset)
        return read(files, number, offset, size)

    monkeypatch.setattr(LogFiles, "read_chunk", noted_read)
    show = with_a_peer_behind_the_snapshot(show_of)
    show.second.chunk_delays_s = [0.0, 0.009, 0.011, 0.0, 0.0, 0.019, *[0.021] * 4]

    show.ask(raft.TakeSnapshotNow())
    show.stage.until(lambda: len(show.second.got(raft.SnapshotChunk)) == 12, 3.0)

    chunks = show.second.got(raft.SnapshotChunk)
    assert [len(each.data) for each in chunks] == [0, 16, 32, 32, 64, 64, 64, 32, 16, 8, 8, 16]
    assert [offsets.count(each.offset) for each in chunks[1:]] == [2, 2, 2, 1, 1, 1, 2, 2, 2, 2, 2]


@pytest.mark.parametrize(("refusal", "number"), [(Refused("busy"), 2), (DamagedSnapshot("damaged"), 3)])
def test_a_leader_writes_another_snapshot_only_if_its_file_arrives_damaged(show_of, refusal, number) -> None:
    show = with_a_peer_behind_the_snapshot(show_of)
    show.second.chunk_refusals = [refusal]

    show.ask(raft.TakeSnapshotNow())
    show.stage.until(lambda: any(each.data for each in show.second.got(raft.SnapshotChunk)), 3.0)

    assert show.second.got(raft.SnapshotChunk)[-1].number == number


# --- installing
def chunk_of_all(*, is_damaged: bool = False) -> raft.SnapshotChunk:
    """Return a whole snapshot up to the entry 7, with 9 commands and one item."""
    ledger = Ledger()
    ledger.items = [b"item"]
    disk = StepDisk()
    head = RaftHead(FORMAT, "ledger", 7, 1, Members(NODES), 9, 1)
    size = run(write_snapshot(disk, 2, encode(head), Sessions(ledger).snapshot()))
    if is_damaged:
        disk.flip("snapshot.2", 8 * size - 1)
    return raft.SnapshotChunk(term=1, number=2, offset=0, size=size, data=bytes(disk.content("snapshot.2")))


def test_a_member_hears_nobody_while_it_installs_a_snapshot(show_of, monkeypatch) -> None:
    show = show_of().following()
    slow_down(monkeypatch, show, LogFiles, "check_taken", 0.1)
    chunk = chunk_of_all()
    installed = show.asked_by(show.first, chunk)
    show.stage.run(0.01)

    show.hears(show.second, raft.Heartbeat(term=5, commit_index=0, round=1))
    with pytest.raises(Refused, match="busy with another snapshot"):
        show.asked_by(show.first, chunk).result()

    assert (installed.result(), show.second.heard, show.peer.core.term) == (chunk.size, [], 1)
    assert (show.peer.applied_index, show.peer.applied, show.peer.hosted.items) == (7, 9, [b"item"])


def test_damage_is_reported_to_the_next_attempt_too_and_other_refusals_are_no_damage(show_of, monkeypatch) -> None:
    show = show_of().following()
    for chunk in (chunk_of_all(is_damaged=True), chunk_of_all()):
        with pytest.raises(DamagedSnapshot, match="is incomplete"):
            show.asked_by(show.first, chunk).result()

    def refuse(_files: object) -> None:
        raise Refused("not now")

    with monkeypatch.context() as patch:
        patch.setattr(LogFiles, "adopt", refuse)
        with pytest.raises(Refused, match="not now") as raised:
            show.asked_by(show.first, chunk).result()

    assert type(raised.value) is Refused
    assert (show.asked_by(show.first, chunk).result(), show.peer.applied) == (chunk.size, 9)
