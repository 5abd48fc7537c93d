"""How an acceptor splits its saves into records, and what a start makes of each set of journals."""

from __future__ import annotations

from itertools import count

import pytest

from nodes.paxos.ballots import Ballot
from nodes.paxos.core import PaxosSave
from nodes.paxos.messages import PValue
from nodes.paxos.storage import ACCEPTED_OVERHEAD, SECTOR_SIZE, PaxosRecord, PaxosStorage
from tests.nodes.paxos.test_storage import HIGH, LOW, MACHINE, Peer, State, begun, crashing, with_cut_end, with_hole
from tests.nodes.raft.disks import run
from tests.nodes.raft.test_storage import done
from zactor.errors import Corrupt
from zactor.message import decoder, encode
from zactor.storage.journal import Journal, scan


@pytest.fixture(autouse=True)
def _small_files(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(PaxosStorage, "ahead", 300)
    monkeypatch.setattr("nodes.paxos.storage.PART_SIZE_MAX", 2 * ACCEPTED_OVERHEAD + 4)


def next_journal(peer: Peer) -> None:
    """Go on in the next journal, as for a snapshot that is never written."""
    run(peer.storage.prepare())
    run(peer.storage.switch(peer.storage.head(99), PaxosSave(0, peer.state.promised, 0, ())))


def test_a_save_is_split_where_a_record_is_full_and_only_its_last_record_says_what_is_chosen() -> None:
    peer = begun()

    peer.save(LOW, {1: bytes(200), 2: b"aa", 3: b"bb", 4: b"cc", 5: b"ddd"}, chosen=5)

    records = [decoder(PaxosRecord)(each) for each in scan(bytes(peer.disk.content("journal.1"))).records[2:]]
    found = [(each.chosen, [value.slot for value in each.accepted]) for each in records]
    assert found == [(0, [1]), (0, [2, 3]), (0, [4]), (5, [5])]


def test_a_start_joins_all_journals_in_the_order_of_slots_and_writes_nothing() -> None:
    peer = begun()
    peer.save(LOW, {3: b"c", 1: b"a"}, chosen=1)
    next_journal(peer)
    peer.storage.save(PaxosSave(0, HIGH, 0, (PValue(2, HIGH, b"b"),)))
    size = peer.storage.size

    run(peer.start())

    found = peer.found
    assert (found.promised, found.chosen, found.torn_size, found.lost_end) == (HIGH, 1, 0, "")
    assert ([each.slot for each in found.accepted], peer.storage.size) == ([1, 2, 3], size)


@pytest.mark.parametrize(("is_synced", "promised"), [(False, LOW), (True, Ballot(3, ""))])
def test_a_start_tells_a_torn_end_from_a_lost_one(is_synced: bool, promised: Ballot) -> None:
    peer = with_cut_end(is_synced=is_synced)

    run(peer.start())

    found = peer.found
    assert (found.promised, found.torn_size, "lost its end" in found.lost_end) == (promised, 20, is_synced)


def test_a_promise_that_a_start_has_found_outlives_a_later_loss_of_the_end() -> None:
    peer = begun()
    size = peer.storage.size
    peer.save(HIGH, {})
    run(peer.start())
    run(done(peer.disk.truncate("journal.1", size)))

    assert run(peer.start()).promised > HIGH


@pytest.mark.parametrize("is_file_empty", [False, True])
def test_a_journal_that_was_only_prepared_gets_the_whole_state(is_file_empty: bool) -> None:
    peer = begun()
    size = peer.storage.size
    peer.save(HIGH, {1: b"a"})
    run(peer.storage.prepare())
    if is_file_empty:
        run(done(peer.disk.truncate("journal.2", 0)))
    run(peer.start())

    run(done(peer.disk.truncate("journal.1", size)))  # nothing knows its length any more

    assert run(peer.start()) == peer.state


def test_values_after_a_received_snapshot_outlive_a_crash_at_each_step_and_two_starts() -> None:
    async def act(peer: Peer) -> None:
        await peer.install({1: b"a"})

    for steps in count(5):
        peer = begun()
        peer.save(LOW, {1: b"a", 2: b"bbb", 3: b"ccc"})
        run(peer.sync())
        is_done = crashing(peer, steps, act)
        for _ in range(2):
            assert run(peer.start()) == peer.state
            assert peer.found.accepted[0].slot == peer.found.head.index + 1
        if is_done:
            break


def test_a_journal_that_a_snapshot_has_replaced_long_ago_is_not_read() -> None:
    peer = begun()
    peer.save(LOW, {1: b"a", 2: b"b"}, chosen=2)
    for index in (1, 2):
        run(peer.snapshot(index))
    run(done(peer.disk.append("journal.1", b"what a crash has left of it")))

    assert (run(peer.start()), peer.found.torn_size) == (peer.state, 0)


@pytest.mark.parametrize(
    ("number", "says"),
    [(0, "journal.2 is missing; remove"), (1, "2 has .* journal number 1"), (3, "2 has .* journal number 3")],
)
def test_a_row_of_journals_must_be_whole(number: int, says: str) -> None:
    peer = begun()
    for _ in range(2):
        next_journal(peer)
    run(done(peer.disk.remove("journal.2")))
    if number:
        run(done(Journal(peer.disk, "journal.2").append(encode(peer.storage.first_record(number)))))

    with pytest.raises(Corrupt, match=says):
        run(peer.start())


@pytest.mark.parametrize(
    ("file", "says"), [("journal.1", "empty; journal.1 has lost its end"), ("journal.2", "empty; remove")]
)
def test_a_folder_that_has_had_a_promise_never_counts_as_empty(file: str, says: str) -> None:
    peer = begun()
    if file == "journal.2":
        run(peer.snapshot(0))
        run(done(peer.disk.remove("length")))
    run(done(peer.disk.truncate(file, 0)))

    with pytest.raises(Corrupt, match=f"^the journal with this peer's promises is missing or {says}"):
        run(peer.start())


@pytest.mark.parametrize(("has_snapshot", "cause"), [(False, ""), (True, r" \(snapshot.2 may be an old copy\)")])
def test_the_first_missing_chosen_slot_is_named_with_its_likely_cause(has_snapshot: bool, cause: str) -> None:
    peer = begun()
    peer.save(LOW, {1: b"a"}, chosen=1)
    if has_snapshot:
        run(peer.snapshot(1))
    peer.save(LOW, {4: b"d"}, chosen=4)

    with pytest.raises(Corrupt, match=f"value of slot 2 was chosen, but is missing from the journals{cause}; remove"):
        run(peer.start())


def test_a_snapshot_needs_its_own_journal_and_a_start_adds_nothing_to_that() -> None:
    peer = begun()
    peer.save(LOW, {1: b"a"}, chosen=1)
    older = bytes(peer.disk.content("journal.1"))
    run(peer.snapshot(1))
    size = peer.storage.size
    assert (run(peer.start()), peer.storage.size) == (peer.state, size)

    run(done(peer.disk.append("journal.1", older)))
    for file in ("journal.2", "length"):
        run(done(peer.disk.remove(file)))

    with pytest.raises(Corrupt, match=r"^journal\.2 is missing"):
        run(peer.start())


def test_an_acceptor_alone_refuses_to_start_without_its_newest_journal() -> None:
    peer = begun()
    next_journal(peer)
    run(peer.sync())
    run(done(peer.disk.remove("journal.2")))
    storage = PaxosStorage(peer.disk, MACHINE)
    storage.is_alone = True

    with pytest.raises(Corrupt, match=r"journal\.2 is missing; put back a whole copy"):
        run(storage.recover(list))


# --- holes
def test_a_hole_in_a_journal_before_the_last_synced_one_is_refused() -> None:
    peer = with_hole("before the hole")
    next_journal(peer)
    run(peer.sync())

    with pytest.raises(Corrupt, match="damaged"):
        run(peer.start())


def test_a_hole_in_a_journal_that_was_never_synced_is_cut_however_long_the_one_before_is() -> None:
    peer = begun()
    peer.save(LOW, {1: bytes([1]) * 3000})
    run(peer.sync())
    next_journal(peer)
    peer.save(LOW, {2: b"b" * 1500})
    peer.save(HIGH, {3: b"c"})
    peer.disk.write("journal.2", SECTOR_SIZE, bytes(SECTOR_SIZE))

    assert run(peer.start()) == State(Ballot(3, ""), peer.state.values[:1])


@pytest.mark.parametrize("lost", [range(513, 1025), range(512, 1023)], ids=["shifted", "short"])
def test_zeros_that_fill_no_sector_are_damage(lost: range) -> None:
    peer = with_hole("before the hole", lost=lost)

    with pytest.raises(Corrupt, match="damaged"):
        run(PaxosStorage(peer.disk, MACHINE).recover(list))
