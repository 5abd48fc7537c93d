"""The files of a log: their formats, their sizes, their doubts, and the snapshots that are refused."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.raft.core import HardState
from nodes.raft.members import Members
from nodes.raft.messages import EntryType, LogEntry
from nodes.raft.storage import FORMAT, RaftStorage
from tests.nodes.raft.disks import Done, StepDisk, run
from zactor.errors import Corrupt
from zactor.message import encode
from zactor.replication.log import snapshots
from zactor.replication.log.logfiles import MEND, MEND_ALONE, UnusableLog, describe_missing, finding_of
from zactor.replication.log.snapshots import Incoming, SnapshotTrailer, numbers, read_snapshot, read_until_alike
from zactor.storage.journal import record
from zactor.storage.length import LENGTH, EndDoubt, JournalLength, length_in

MEMBERS = Members(("a",))


class MisreadingDisk(StepDisk):
    """The reads with the numbers in `wrong` return other bytes than the file has."""

    def __init__(self, *wrong: int) -> None:
        super().__init__()
        self.wrong = wrong
        self.reads = 0

    def read(self, file: str, offset: int = 0, size: int = -1) -> Any:
        self.reads += 1
        content = bytes(self.content(file)[offset : offset + size])
        return Done(content[::-1] if self.reads in self.wrong else content, None)


def begun(disk: StepDisk, **attributes: Any) -> RaftStorage:
    storage = RaftStorage(disk, "ledger")
    vars(storage).update(attributes)
    run(storage.begin(MEMBERS, HardState()))
    return storage


def recovered(disk: StepDisk, *, is_alone: bool = False) -> RaftStorage:
    storage = RaftStorage(disk, "ledger")
    storage.is_alone = is_alone
    run(storage.recover(list))
    return storage


def switch(storage: RaftStorage, index: int = 0) -> int:
    run(storage.prepare())
    run(storage.switch(storage.head(index, members=MEMBERS), HardState(), ()))
    return storage.size


def write_snapshot(storage: RaftStorage) -> None:
    run(storage.write_snapshot(storage.head(members=MEMBERS), iter([b"state"])))


@pytest.mark.parametrize("has_origin", [False, True])
def test_only_a_group_with_an_origin_writes_the_next_format_also_after_a_start(has_origin: bool) -> None:
    disk = StepDisk()
    begun(disk, has_origin=has_origin)

    storage = recovered(disk)

    assert (storage.has_origin, storage.head(members=MEMBERS).format) == (has_origin, FORMAT + has_origin)


@pytest.mark.parametrize("written", [FORMAT - 1, FORMAT + 2])
def test_files_of_another_format_are_refused(written: int) -> None:
    disk = StepDisk()
    begun(disk, format=written)

    with pytest.raises(Corrupt, match=f"journal.1 has format {written}, but .* format {FORMAT + 1}"):
        recovered(disk)


@pytest.mark.parametrize(("is_alone", "advice"), [(False, MEND), (True, MEND_ALONE)], ids=["with peers", "alone"])
def test_only_a_member_with_peers_is_advised_to_remove_its_folder(is_alone: bool, advice: str) -> None:
    storage = begun(StepDisk(), is_alone=is_alone)

    with pytest.raises(Corrupt) as raised, storage.advising():
        raise UnusableLog("damage")

    assert str(raised.value) == f"damage; {advice}"
    assert finding_of(raised.value) == (str(raised.value) if is_alone else "damage")


def test_a_start_counts_the_journals_since_the_last_snapshot_as_growth() -> None:
    disk = StepDisk()
    storage = begun(disk)
    first = bytes(disk.content("journal.1"))
    sizes = [storage.size, switch(storage)]
    assert (storage.grown, recovered(disk).grown) == (sizes[1], sum(sizes))

    write_snapshot(storage)
    sizes += [switch(storage), switch(storage)]
    disk.append("journal.1", first)  # a crash has undone its removal

    assert recovered(disk).grown == sum(sizes[1:])
    assert disk.names == ["journal.2", "journal.3", "journal.4", "snapshot.2"]


@pytest.mark.parametrize(("is_alone", "doubt"), [(False, EndDoubt.TORN), (True, EndDoubt.NONE)])
def test_a_torn_end_is_doubted_across_starts_only_if_peers_can_settle_it(is_alone: bool, doubt: EndDoubt) -> None:
    disk = StepDisk()
    disk.write("journal.1", begun(disk).size, record(b"x" * 40)[:20])

    assert [recovered(disk, is_alone=is_alone).doubt for _ in range(2)] == [doubt] * 2
    recovered(disk, is_alone=is_alone).end_doubt()
    assert recovered(disk).doubt is EndDoubt.NONE


@pytest.mark.parametrize(("lacking", "doubt"), [(-1, EndDoubt.NONE), (0, EndDoubt.NONE), (1, EndDoubt.LOST)])
def test_a_journal_has_lost_its_end_if_it_lacks_one_synced_byte(lacking: int, doubt: EndDoubt) -> None:
    disk = StepDisk()
    storage = begun(disk)

    storage.on_durable(JournalLength(1, storage.size + lacking))

    assert recovered(disk).doubt is doubt


@pytest.mark.parametrize(("number", "doubt"), [(1, EndDoubt.NONE), (3, EndDoubt.LOST)])
def test_a_missing_journal_is_lost_unless_the_snapshot_replaces_it(number: int, doubt: EndDoubt) -> None:
    disk = StepDisk()
    storage = begun(disk)
    switch(storage)
    write_snapshot(storage)

    storage.on_durable(JournalLength(number, 9))

    assert recovered(disk).doubt is doubt


def test_a_member_alone_holds_only_the_journal_that_the_length_names_against_it() -> None:
    disk = StepDisk()
    storage = begun(disk)
    run(storage.prepare())
    run(storage.switch(storage.head(members=MEMBERS), HardState(), [LogEntry(1, EntryType.EMPTY, bytes(500))]))
    storage.on_durable(storage.length)
    switch(storage, 1)

    found = recovered(disk, is_alone=True)

    assert (found.number, found.doubt) == (3, EndDoubt.NONE)


def test_a_missing_snapshot_is_named_if_only_later_journals_are_left() -> None:
    assert describe_missing(2, [1, 3]) == "journal.2 is missing"
    assert describe_missing(2, [3]) == "there is no whole snapshot.3, and journal.2 is missing"


@pytest.mark.parametrize("saved", [0, 9])
def test_the_length_names_the_new_journal_before_the_old_one_goes_and_never_shrinks(saved: int) -> None:
    disk = StepDisk()
    storage = begun(disk)
    first = storage.length
    size = switch(storage, 1)
    assert length_in(bytes(disk.content(LENGTH))) == first
    if saved:
        storage.on_durable(JournalLength(2, size + saved))

    write_snapshot(storage)

    length = length_in(bytes(disk.content(LENGTH)))
    assert (length.number, length.size) == (2, size + saved)


def test_a_transfer_begins_again_after_the_own_snapshot_has_removed_its_chunks() -> None:
    storage = begun(StepDisk())
    assert run(storage.take_chunk("leader", 0, b"abc")) == 3

    switch(storage, 1)
    write_snapshot(storage)

    assert run(storage.take_chunk("leader", 3, b"def")) == 0


def test_only_the_first_chunk_of_another_snapshot_discards_the_earlier_chunks() -> None:
    disk = StepDisk()
    incoming = Incoming(disk, "file")
    chunks = [("a", 0, b"ab"), ("a", 0, b"ab"), ("b", 2, b"xx"), ("a", 3, b"x"), ("a", 2, b"cd")]

    assert [run(incoming.take(*chunk)) for chunk in chunks] == [2, 2, 0, 2, 4]
    assert disk.content("file") == b"abcd"
    assert (run(incoming.take("b", 0, b"y")), disk.content("file")) == (1, b"y")


def test_a_chunk_is_dropped_if_another_snapshot_begins_while_the_file_is_removed() -> None:
    rivals = ["b"]

    class BusyDisk(StepDisk):
        def remove(self, file: str) -> Any:
            if rivals:
                run(incoming.take(rivals.pop(), 0, b""))
            return super().remove(file)

    disk = BusyDisk()
    incoming = Incoming(disk, "file")

    assert [run(incoming.take(*chunk)) for chunk in (("a", 0, b"a"), ("b", 0, b"b"))] == [0, 1]
    assert disk.content("file") == b"b"


@pytest.mark.parametrize(("reads", "result"), [("aab", "a"), ("abbc", "b"), ("abaac", "a"), ("abcdee", "d")])
def test_bytes_are_read_until_two_reads_in_a_row_agree_or_the_limit_is_reached(reads, result, monkeypatch) -> None:
    monkeypatch.setattr(snapshots, "REREADS_MAX", 3)
    left = list(reads)

    assert run(read_until_alike(lambda: Done(left.pop(0), None))) == result
    assert left == list(reads[-1] if len(reads) < 6 else "ee")


def test_a_received_snapshot_survives_reads_that_go_wrong() -> None:
    sender = StepDisk()
    storage = begun(sender)
    switch(storage)
    write_snapshot(storage)
    receiver = RaftStorage(MisreadingDisk(1, 2), "ledger")
    run(receiver.take_chunk("leader", 0, bytes(sender.content("snapshot.2"))))

    head, parts = run(receiver.check_taken())

    assert (head, list(parts)) == (storage.head(members=MEMBERS), [b"state"])


@pytest.mark.parametrize("parts", [[], [b"first", b"", b"third"]])
def test_a_snapshot_is_read_once_in_pieces_that_cut_its_records(parts: list[bytes], monkeypatch) -> None:
    monkeypatch.setattr(snapshots, "READ_SIZE", 7)
    disk = MisreadingDisk()
    size = run(snapshots.write_snapshot(disk, 2, b"head", parts))

    snapshot = run(read_snapshot(disk, "snapshot.2"))

    assert (snapshot.head, list(snapshot.hand_over()), snapshot.size) == (b"head", parts, size)
    assert disk.reads == len(range(0, size, 7)) + 1


END = b"e" + encode(SnapshotTrailer(1, 1))


@pytest.mark.parametrize(
    "payloads",
    [[], [b"h"], [b"px", b"px", END], [b"h", b"px"], [b"h", b"pxx", END], [b"h", b"px", b"p", END]],
    ids=["empty", "only a head", "no head", "no trailer", "another size", "another count"],
)
def test_a_snapshot_of_whole_records_is_refused_if_one_is_missing_or_another(payloads: list[bytes]) -> None:
    disk = StepDisk()
    disk.append("file", b"".join(map(record, payloads)))

    with pytest.raises(Corrupt):
        run(read_snapshot(disk, "file"))


def test_older_and_unfinished_files_are_removed_and_foreign_ones_stay() -> None:
    disk = StepDisk()
    staying = ["1", "journal.1.bak", "journal.10", "journal.9", "snapshot.9"]
    for name in (*staying, "journal.8", "snapshot.8", "snapshot.tmp"):
        disk.append(name, b"x")

    run(snapshots.remove_older(disk, 9))

    assert disk.names == staying
    assert numbers([*staying, "journal.²"], "journal.") == [9, 10]
