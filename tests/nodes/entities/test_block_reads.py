"""Reads of a sorted file that go wrong or come late, and the remedy for a block that is damaged."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from nodes.entities.blocks import LOCATOR_SIZE, BlockWriter, describe_damage, is_frame_whole, read_index
from nodes.entities.condition import CopyCondition
from nodes.entities.damage import BlockDamage
from nodes.entities.fetching import BlockFetcher
from nodes.entities.giving import RowGiver
from nodes.entities.patches import BlockPatch, RowSpan
from nodes.entities.repair import BEHIND_NS, BlockRepair, FetchRows, RowSlice, SpanRows
from nodes.entities.scrubbing import Scrubber
from nodes.entities.storage import READS, BlockReader, ShardStorage
from nodes.entities.table import MissingBlocks, RowTable
from nodes.raft.members import Members
from tests.nodes.entities import censuses
from tests.nodes.entities.censuses import A, B, C
from tests.nodes.entities.test_table import MACHINE, Copy
from tests.nodes.raft.disks import StepDisk, run
from zactor.errors import Corrupt, Failure, Refused
from zactor.message import encode
from zactor.replication.log.logfiles import TAKEN
from zactor.stateful.entities.store import NotCached

FILE = "snapshot.1"


def sorted_file():
    writer = BlockWriter(64)
    writer.add([b"e1", b"t1"], [bytes(40)] * 2)
    piece, index = writer.finish(b"")
    return piece[-LOCATOR_SIZE:] + piece[LOCATOR_SIZE:], index


CONTENT, INDEX = sorted_file()
ENTITIES, VITAL = INDEX.blocks


def flipped(offset: int) -> bytes:
    return CONTENT[:offset] + bytes([CONTENT[offset] ^ 1]) + CONTENT[offset + 1 :]


def reading(content: bytes):
    async def read(offset: int, size: int) -> bytes:
        return content[offset : offset + size]

    return read


def test_each_damaged_byte_of_a_locator_or_an_index_is_noticed_and_costs_nothing(monkeypatch):
    assert run(is_frame_whole(len(CONTENT), reading(CONTENT)))
    for offset in [*range(LOCATOR_SIZE), *range(VITAL.twin + VITAL.size, len(CONTENT))]:
        content = flipped(offset)

        assert not run(is_frame_whole(len(content), reading(content))), offset
        assert run(read_index(FILE, len(content), reading(content))) == INDEX
    monkeypatch.setattr("nodes.entities.blocks.MAGIC", b"zrows\0\0\2")
    with pytest.raises(Corrupt, match="has format 1, but this version reads format 2"):
        run(read_index(FILE, len(CONTENT), reading(CONTENT)))


@pytest.mark.parametrize(
    ("wrong", "is_whole"),
    [([b"x"] * READS, True), ([b"x"] * 2 * READS, False), ([b"x", b"x", b"y", b"y"] * 2 * READS, True)],
    ids=["few", "alike", "changing"],
)
def test_a_block_is_damaged_only_if_it_reads_alike_many_times_in_a_row(wrong, is_whole):
    left = iter(wrong)

    async def read(offset: int, size: int) -> bytes:
        return next(left, CONTENT[offset : offset + size])

    assert ENTITIES.is_in(run(BlockReader(read, 0).read(ENTITIES))) is is_whole


@pytest.mark.parametrize("damaged", [None, 0, -1])
def test_a_received_file_is_refused_for_any_damaged_block_and_else_synced(damaged):
    sender = Copy(StepDisk())
    sender.keep({b"e%02d" % number: bytes(40) for number in range(9)})
    sender.merge()
    content = bytearray(sender.disk.content(sender.table.file))
    if damaged is not None:
        content[sender.table.blocks[damaged].offset + 3] ^= 1
    disk = StepDisk()

    async def receive():
        await disk.append(TAKEN, bytes(content))
        return await ShardStorage(disk, MACHINE).check_taken()

    if damaged is None:
        head, _ = run(receive())
        assert (head.index, disk.content(TAKEN).durable) == (sender.index, content)
    else:
        with pytest.raises(Corrupt, match="is damaged"):
            run(receive())


class Host:
    """A copy around the table of `CONTENT`. `meanwhile` runs during each wait. `done` has what the copy was told."""

    has_group = True

    def __init__(self, voters: str = "abc", *, may_repair: bool = True, content: bytes = CONTENT) -> None:
        self.done, self.content, self.meanwhile = [], content, lambda: None
        self.table = RowTable(lambda *_place: None)
        self.table.replace(FILE, INDEX.blocks)
        self.core = SimpleNamespace(me="a", members=SimpleNamespace(voters=tuple(voters)))
        self.repair = SimpleNamespace(begin=lambda: may_repair)
        self.rules = []
        self.log = SimpleNamespace(error=lambda _event, rule, **_: self.rules.append(rule))
        self.reviews = SimpleNamespace(note_change=list)
        self.storage = SimpleNamespace(table=self.table, reader=lambda _file, size=0: BlockReader(self._read, size))
        self.condition = CopyCondition(self, 0, self.reviews, None, self.storage)
        candidacy = SimpleNamespace(hold_back=lambda: self.done.append("hold back"))
        self.store = SimpleNamespace(is_open=True)
        self.block_damage = BlockDamage(
            self, 0, self.reviews, self.storage, self, candidacy, self.condition, self.repair
        )

    async def _read(self, offset: int, size: int) -> bytes:
        self.meanwhile()
        return self.content[offset : offset + size]

    async def sleep(self, _seconds: float) -> None:
        self.done.append("wait")
        self.table.set_patch(ENTITIES, BlockPatch({b"e1": b"repaired"}, []))

    def after(self, _seconds, _message) -> None:
        pass

    def step_down(self, _because: str) -> None:
        self.done.append("step down")

    def fetch(self) -> None:
        fetcher = BlockFetcher(self, self.storage, self.block_damage)
        fetcher.request(self.store, MissingBlocks(FILE, [ENTITIES]), lambda: self.done.append("scan"))
        run(fetcher.fetch_all())


@pytest.mark.parametrize(
    ("voters", "may_repair", "block", "done", "flaw", "rule"),
    [
        ("abc", True, ENTITIES, [], "", "its rows are fetched from other copies"),
        ("abc", True, VITAL, [], "", "its rows are fetched from other copies"),
        ("ab", False, ENTITIES, ["step down", "hold back"], "damaged", "it rejoins"),
        ("b", False, ENTITIES, ["step down", "hold back"], "damaged", "it rejoins"),
        ("a", True, ENTITIES, [], "", "only calls to its keys fail"),
        ("a", True, VITAL, ["step down"], "", "the shard stops"),
    ],
)
def test_a_damaged_block_gets_the_mildest_remedy_that_works(voters, may_repair, block, done, flaw, rule):
    copy = Host(voters, may_repair=may_repair)

    assert copy.block_damage.on_found(block) is (voters != "a")

    assert (copy.done, copy.condition.flaw, copy.rules) == (done, flaw, [rule])
    assert copy.table.patches[block].is_awaited is (voters == "abc")


def test_a_block_that_is_found_again_keeps_its_repaired_rows():
    copy, patch = Host(), BlockPatch({b"e1": b"repaired"}, [])
    copy.table.set_patch(ENTITIES, patch)

    copy.block_damage.on_found(ENTITIES)

    assert copy.table.patches == {ENTITIES: patch}


@pytest.mark.parametrize("may_repair", [False, True])
def test_a_merge_gives_up_rows_only_if_no_other_copy_may_have_them(may_repair):
    Host("a").block_damage.on_found_by_merge(ENTITIES)

    with pytest.raises(Corrupt):
        Host(may_repair=may_repair).block_damage.on_found_by_merge(ENTITIES)


@pytest.mark.parametrize("block", [ENTITIES, VITAL])
@pytest.mark.parametrize(("voters", "done"), [("abc", ["hold back", "step down"]), ("a", ["step down"])])
def test_a_copy_that_still_lacks_a_vital_block_after_a_repair_lets_others_lead(block, voters, done):
    copy = Host(voters)
    copy.table.set_patch(block, BlockPatch({}, [block.span], is_final=True))

    copy.block_damage.on_changed()

    assert copy.done == (done if block is VITAL else [])


def test_a_scan_of_a_damaged_block_waits_for_the_repair():
    copy = Host(content=flipped(ENTITIES.offset + 3))

    copy.fetch()

    assert (copy.done, copy.table.scan(b"e", b"f", 9)) == (["wait", "scan"], [(b"e1", b"repaired")])


def test_a_read_of_a_file_that_a_merge_has_removed_is_no_damage():
    copy = Host(content=b"")
    copy.meanwhile = lambda: copy.table.replace("snapshot.2", INDEX.blocks)

    copy.fetch()

    assert (copy.done, copy.table.patches, copy.table.fetched) == (["scan"], {}, {})


@pytest.mark.parametrize("content", [CONTENT, b""], ids=["whole", "gone"])
def test_no_scan_goes_on_after_the_end_of_its_term(content):
    copy = Host(content=content)
    copy.meanwhile = lambda: setattr(copy.store, "is_open", False)

    copy.fetch()

    assert (copy.done, copy.table.fetched, copy.table.patches) == ([], {}, {})


class Asking(Host):
    """The copy A with a damaged block. B votes and C learns. They answer in slices, or are of an earlier version."""

    def __init__(self, answers: dict) -> None:
        super().__init__()
        self.answers, self.time_ns = answers, 0
        self.core = SimpleNamespace(me=A, leader=B, members=Members((A, B), (C,)))
        self.records, self.storage.snapshot_index = SimpleNamespace(whole_index=5), 5
        self.log.info = lambda event, **_: self.done.append(event)
        roster = SimpleNamespace(stamped=lambda message: message, node_of=str, ref_of=str)
        snapshots = SimpleNamespace(rewrite=lambda: self.done.append("merge"))
        reports = [censuses.copy(name, gives_rows=name in {A, *answers}) for name in (A, B, C)]
        census = censuses.census_with(*reports)
        self.repair = BlockRepair(
            self, 0, census, roster, self.storage, self.records, snapshots, self.block_damage.on_changed
        )
        self.table.set_patch(ENTITIES, BlockPatch({}, [ENTITIES.span], is_awaited=True))

    def now_ns(self) -> int:
        return self.time_ns

    async def ask(self, name: str, message, **_timeout) -> RowSlice:
        self.meanwhile()
        if isinstance(self.answers[name], Exception):
            raise self.answers[name]
        content = encode(self.answers[name])
        return RowSlice(5, len(content), content[message.offset :][:4])


ROWS, GAP = SpanRows({b"e1": b"repaired"}, []), SpanRows({}, [ENTITIES.span])


@pytest.mark.parametrize(
    ("answers", "later_ns", "done", "remedy"),
    [
        ({B: ROWS, C: AssertionError("it is not needed")}, 0, ["block_repaired", "merge", "merge"], ""),
        ({C: ROWS}, 0, ["block_repaired", "merge", "merge"], ""),
        ({B: GAP}, 0, ["merge", "merge"], "they are erased, or a backup is restored"),
        ({}, BEHIND_NS, [], "another copy supplies their rows"),
        ({B: Refused("it starts")}, BEHIND_NS, [], "another copy supplies their rows"),
        ({B: Failure("it is behind")}, BEHIND_NS, [], "another copy supplies their rows"),
        ({B: Refused("it is behind")}, BEHIND_NS - 1, [], "another copy supplies their rows"),
        ({B: Refused("it is behind")}, BEHIND_NS, ["merge"], "they are erased, or a backup is restored"),
    ],
)
def test_a_repair_gives_up_rows_only_when_each_voter_has_answered_or_stays_behind(answers, later_ns, done, remedy):
    copy = Asking(answers)
    assert copy.repair.begin() == bool(answers)
    with pytest.raises(NotCached):
        copy.table.scan(b"e", b"f", 9)

    run(copy.repair.run())
    copy.time_ns = later_ns
    run(copy.repair.run())

    assert (copy.done, copy.block_damage.warning.partition(" until ")[2]) == (done, remedy)


def test_rows_that_come_for_a_former_file_are_dropped():
    copy = Asking({B: ROWS})
    copy.meanwhile = lambda: setattr(copy.table, "file", "snapshot.2")

    run(copy.repair.run())

    assert (copy.done, copy.table.patches[ENTITIES].rows) == ([], {})


def test_a_copy_gives_only_the_present_rows_of_a_span_and_none_of_its_own_gaps():
    table = Host().table
    table.apply({b"a": b"new", b"e1": b"changed", b"t1": None})
    whole = {each: CONTENT[each.offset :][: each.size] for each in INDEX.blocks}

    assert table.known_rows(RowSpan(b"a", b"z"), whole | {ENTITIES: b""}) == ({b"a": b"new"}, [ENTITIES.span])
    assert table.known_rows(ENTITIES.span, whole | {VITAL: b""}) == ({b"e1": b"changed"}, [])
    assert table.known_rows(RowSpan(b"b", b"c"), whole) == ({}, [])
    assert table.known_rows(VITAL.span, {replace(VITAL, is_lost=True): whole[VITAL]}) == ({}, [VITAL.span])


def test_each_scan_fails_from_the_loss_of_a_vital_block_until_its_repair():
    table = Host().table
    table.set_patch(VITAL, BlockPatch({}, [VITAL.span]))
    with pytest.raises(Corrupt, match="rows from 't1'"):
        table.scan(b"a", b"b", 9)
    assert "rows from 't2' to 't3'" in describe_damage(FILE, VITAL, RowSpan(b"t2\0\0", b"t3\0\0"))

    for patch in (BlockPatch({}, [VITAL.span], is_awaited=True), BlockPatch({b"t1": b""}, [])):
        table.set_patch(VITAL, patch)
        assert table.scan(b"a", b"b", 9) == []


@pytest.mark.parametrize(("answer", "done"), [(GAP, []), (ROWS, ["block_repaired", "merge"])])
def test_a_lost_block_is_written_again_only_if_rows_of_it_have_come(answer, done, monkeypatch):
    copy = Asking({B: answer})
    for size_max in (ENTITIES.size - 1, ENTITIES.size):
        monkeypatch.setattr("nodes.entities.repair.DAMAGE_SIZE_MAX", size_max)
        assert copy.repair.begin() == (size_max == ENTITIES.size)
    copy.table.replace(FILE, [replace(ENTITIES, is_lost=True)])
    assert copy.block_damage.warning.endswith("a backup is restored")

    run(copy.repair.run())

    assert copy.done == done


def test_no_rows_are_given_of_a_file_that_a_merge_replaces_during_the_read():
    copy = Asking({})
    copy.meanwhile = lambda: copy.table.replace("snapshot.2", [])

    giver = RowGiver(copy, copy.storage, copy.records, copy.block_damage)

    for offset, text in ((0, "compacted and replaced"), (4, "no longer has those rows")):
        with pytest.raises(Refused, match=text):
            run(giver.give(FetchRows(first=b"e", last=b"f", index=5, offset=offset), B))


@pytest.mark.parametrize("case", ["whole", "lost", "patched", "misread", "grown", "replaced"])
def test_scrubbing_takes_no_bad_read_and_no_known_loss_for_new_damage(case):
    copy = Host(content=b"" if case == "replaced" else CONTENT)
    copy.table.replace("next" if case == "replaced" else FILE, [replace(ENTITIES, is_lost=case == "lost")])
    if case == "patched":
        copy.table.set_patch(ENTITIES, BlockPatch({}, [ENTITIES.span]))
    copy.disk = Mock(
        read=lambda _file, *at: copy._read(*at), size=AsyncMock(return_value=len(CONTENT) + (case == "grown"))
    )
    copy.block_damage, copy.storage.snapshot_size = Mock(), len(CONTENT)
    scrubber = Scrubber(copy, 0, 1, None, copy.storage, None, copy.block_damage)
    wrong = [b"", b""] if case == "misread" else []
    scrubber._read = lambda _file, *at: reading(wrong.pop() if wrong else copy.content)(*at)

    flaw = run(scrubber._check_rows(FILE))

    assert (bool(flaw), copy.block_damage.mock_calls) == (case in ("patched", "grown"), [])
