"""What a start makes of each combination of journals, snapshots and the file `length`, and what it writes."""

from __future__ import annotations

from functools import partial

import pytest

from nodes.raft.core import HardState, RaftSave
from nodes.raft.members import Members
from nodes.raft.recovery import RaftRecord
from nodes.raft.storage import ENTRY_OVERHEAD, FORMAT, RaftDiskState, RaftHead, RaftJournalHead, RaftStorage
from tests.nodes.raft.disks import StepDisk, run
from tests.nodes.raft.group import entry
from tests.nodes.raft.scripted import files_of
from tests.nodes.raft.stories import MACHINE, MEMBERS
from zactor.errors import Corrupt
from zactor.message import decoder, encode
from zactor.replication.log.snapshots import write_snapshot
from zactor.storage.journal import origin_of, record, scan
from zactor.storage.length import JournalLength, LengthFile

STATE = HardState(3, "p1")
HOLE = None
SNAPSHOT = RaftHead(FORMAT, MACHINE, 2, 1, Members(("later",)), 0, 0)


def head(number: int) -> RaftJournalHead:
    return RaftJournalHead(FORMAT, number, MACHINE, MEMBERS if number == 1 else None)


def saved(index: int, *terms: int, term: int = 1, **marks: bool) -> RaftRecord:
    """Return entries of these terms behind the entry at `index`, which has `term`."""
    return RaftRecord(STATE, index, term if index else 0, tuple(map(entry, terms)), **marks)


carried = partial(saved, is_carried=True)
FIRST = [head(1), carried(0), saved(0, 1, 1, 1)]
SECOND = [head(2), carried(2, 1), saved(3, 2)]


def disk_with(journals: dict[int, list[object]], snapshot: int = 0, length: tuple[int, int] = (0, 0)) -> StepDisk:
    """Return a folder with these journals, perhaps a snapshot up to entry 2, and the number and size in `length`."""
    disk = StepDisk()
    for number, records in journals.items():
        file = f"journal.{number}"
        content = b""
        for each in records:
            content += b"damaged bytes" if each is HOLE else record(encode(each), origin_of(file) + len(content))
        disk.write(file, 0, content)
    if snapshot:
        run(write_snapshot(disk, snapshot, encode(SNAPSHOT), iter([b"state"])))
    run(LengthFile(disk).write(JournalLength(*length, (3, 1, 2, 4))))
    return disk


def start(disk: StepDisk, *, is_alone: bool = False) -> tuple[RaftStorage, RaftDiskState]:
    storage = RaftStorage(disk, MACHINE)
    storage.ahead = 0
    storage.is_alone = is_alone
    return storage, run(storage.recover(list))


@pytest.mark.parametrize(
    ("journals", "snapshot", "length", "terms", "owed", "damaged", "is_written_again"),
    [
        ({1: FIRST}, 0, (0, 0), [1, 1, 1], (0, 0), [], False),
        ({1: FIRST, 2: SECOND}, 0, (0, 0), [1, 1, 1, 2], (0, 0), [], False),
        ({1: FIRST, 2: []}, 0, (0, 0), [1, 1, 1], (0, 0), [], True),
        ({1: FIRST, 2: [head(2), carried(2, 1, has_more=True)]}, 0, (0, 0), [1, 1, 1], (0, 0), [], True),
        ({1: [*FIRST, saved(3, 2, has_more=True)]}, 0, (0, 0), [1, 1, 1, 2], (0, 0), [], False),
        ({1: [*FIRST, saved(1, 1)]}, 0, (0, 0), [1, 1], (0, 0), [], False),
        ({1: [head(1), HOLE, carried(0)], 3: [head(3), carried(2, 1)]}, 3, (0, 0), [1], (0, 0), [], False),
        ({2: [HOLE, carried(2, 1)]}, 2, (0, 0), [1], (0, 0), ["journal.2: 13 bytes at offset 0"], True),
        ({2: [head(2), carried(3, 1)]}, 2, (0, 0), [], (1, 4), ["snapshot.2 is older than the beginning"], True),
        ({2: [head(2), HOLE, saved(3, 1)]}, 2, (0, 0), [], (1, 4), ["journal.2: 13 bytes at offset"], True),
        ({1: FIRST, 3: [head(3), carried(3, 2)]}, 0, (2, 9), [1, 1, 1, 2], (0, 0), ["journal.2 is missing"], True),
        ({1: FIRST}, 0, (2, 9), [1, 1, 1], (2, 4), ["journal.2 is missing"], True),
    ],
)
def test_a_start_names_each_flaw_once_and_writes_the_log_again_only_if_it_has_to(
    journals, snapshot, length, terms, owed, damaged, is_written_again
):
    disk = disk_with(journals, snapshot, length)
    file = f"journal.{max(journals)}"
    before = files_of(disk)[file]

    storage, found = start(disk)

    assert ([each.term for each in found.entries], found.hard_state) == (terms, HardState(3, "p1", *owed))
    assert found.head.members == (SNAPSHOT.members if snapshot else MEMBERS)
    assert [text[: len(begin)] for text, begin in zip(found.damaged, damaged, strict=True)] == damaged
    assert (files_of(disk)[file] != before) == is_written_again
    last = (terms[-1] if terms else 1, found.head.index + len(terms))
    assert storage.length.facts == (3, 1, *max(last, owed))
    if not damaged:
        assert encode(head(max(journals))) in files_of(disk)[file]
    again = start(disk)[1]
    assert (again.entries, again.hard_state) == (found.entries, found.hard_state)


@pytest.mark.parametrize(
    ("journals", "snapshot", "length", "is_alone", "error"),
    [
        ({}, 2, (0, 0), False, "no journal says what this peer has promised; remove"),
        ({}, 0, (1, 9), False, "no journal says what this peer has promised; journal.1 is missing"),
        ({1: FIRST}, 2, (0, 0), False, "no journal says what this peer has promised; journal.2 is missing"),
        ({2: FIRST}, 2, (0, 0), False, "journal.2 was written as number 1"),
        ({1: SECOND}, 0, (0, 0), False, "journal.1 was written as number 2"),
        ({1: FIRST}, 0, (2, 9), True, "journal.2 is missing; put back a whole copy"),
        ({1: [*FIRST, HOLE, saved(4, 1)]}, 0, (1, 9), True, "damage has cost entries of the log: journal.1: 13 bytes"),
    ],
)
def test_a_folder_that_cannot_say_what_was_promised_is_refused(journals, snapshot, length, is_alone, error):
    with pytest.raises(Corrupt, match=f"^{error}"):
        start(disk_with(journals, snapshot, length), is_alone=is_alone)


def test_a_peer_alone_starts_with_a_loss_that_its_operator_has_given_up():
    _, found = start(disk_with({1: [*FIRST, HOLE, saved(4, 1)]}), is_alone=True)

    assert (len(found.entries), found.hard_state) == (3, HardState(3, "p1", 1, 5))


@pytest.mark.parametrize(
    ("size_max", "counts"), [(2 * (ENTRY_OVERHEAD + 1), [2, 1]), (2 * ENTRY_OVERHEAD + 1, [1, 1, 1]), (1, [1, 1, 1])]
)
def test_a_large_save_is_split_into_records_that_each_name_the_entry_before(monkeypatch, size_max, counts):
    monkeypatch.setattr("nodes.raft.storage.PART_SIZE_MAX", size_max)
    disk = StepDisk()
    storage = RaftStorage(disk, MACHINE)
    run(storage.begin(MEMBERS, STATE))

    storage.save(STATE, RaftSave(1, None, 1, (entry(1), entry(2), entry(3)), 0))

    records = list(map(decoder(RaftRecord), scan(files_of(disk)["journal.1"]).records[2:]))
    assert [len(each.entries) for each in records] == counts
    assert [each.has_more for each in records] == [True] * (len(counts) - 1) + [False]
    assert (records[-1].previous_index, records[-1].previous_term, storage.length.facts) == (2, 2, (3, 1, 3, 3))
    assert storage.first_record(2) == head(2)
