"""Ranges in the namespace: a splice costs what it changes, frees what nothing has, and needs its format."""

from __future__ import annotations

from random import Random
from typing import Any

import msgspec
import pytest

from nodes.files import cli_output
from nodes.files import operations as op
from nodes.files.clients.layout import FileLayout
from nodes.files.invariants import _unsound, content_stays, nothing_leaks
from nodes.files.messages import (
    FILE_SIZE_MAX,
    HOLE,
    BadCommit,
    FileGone,
    FileRange,
    FileTooLarge,
    NotFound,
    NotUpgraded,
    OtherVersion,
    ReadOnly,
    StaleVersion,
    chunk_id,
    inode_of,
)
from nodes.files.metaserver import composing, snapshots, splicing
from nodes.files.metaserver.formats import FORMAT
from nodes.files.metaserver.ranges import RangeList
from nodes.files.metaserver.tables import CHUNK_PART
from tests.nodes.files.machine import MIB, restored
from tests.nodes.files.test_sharing import READER, SharingMachine
from zactor.errors import Corrupt, Refused

BLOCK = 1 << 16


class SpliceSteps:
    """The steps of a mount and of a leader, for a `SharingMachine`."""

    def upgrade(self) -> None:
        assert self.all(op.AllowIds(), op.AllowFormat(FORMAT), session=0) == (op.Done(), op.Done())

    def content(self, path: str) -> op.Content:
        return self.ask(op.GetContent(path, reads_ranges=True))

    def ranges(self, path: str) -> tuple[FileRange, ...]:
        return FileLayout(self.content(path)).ranges

    def splicing(self, path: str, *spans: tuple[int, int], kept: int | None = None, size: int = 0) -> op.SpliceFile:
        """The change that writes these (start, size) into a file. By default the file keeps its bytes."""
        old = self.ask(op.GetStat(path))
        kept = old.size if kept is None else kept
        put = self.written(sum(each for _, each in spans), "") if spans else None
        written = put and op.Written(put.inode, put.size, put.checksum, put.chunks)
        size = max(kept, size, *map(sum, spans))
        fields = {"kept_size": kept, "size": size, "spans": tuple(op.Span(*each) for each in spans)}
        return op.SpliceFile(op.Guard(), old.id, written, op.Settings(), old.inode, **fields)

    def splice(self, path: str, *spans: tuple[int, int], **sizes: int) -> op.Stat:
        return self.do(self.splicing(path, *spans, **sizes))

    def joining(self, path: str, ranges: tuple[FileRange, ...]) -> op.CommitJoin:
        """Begin a join of these ranges, and return its end."""
        log_id = self.namespace.tables.leaf(self.ask(op.GetStat(path)).inode).log_id
        size = sum(each.size for each in ranges)
        begun = self.do(op.BeginJoin(log_id, ranges[0].start, ranges[-1].end, size), 0)
        (place,) = begun.places
        return op.CommitJoin(log_id, ranges, begun.inodes[0], op.SealedChunk(size, 1, place.version, place.servers))


class RangeMachine(SpliceSteps, SharingMachine):
    pass


@pytest.fixture
def machine() -> RangeMachine:
    machine = RangeMachine()
    machine.upgrade()
    return machine


def bytes_in(ranges: Any) -> list[tuple[int, int]]:
    """Return the chunk and the offset of each byte. Holes have no offsets."""
    return [(each.chunk, each.chunk and each.offset + index) for each in ranges for index in range(each.size)]


# --- the list of ranges
@pytest.mark.parametrize(("chunk", "offset", "count"), [(7, 5, 1), (6, 5, 2), (8, 5, 2), (7, 4, 2), (7, 6, 2)])
def test_a_range_continues_the_last_only_at_the_next_byte_of_the_same_chunk(chunk, offset, count) -> None:
    ranges = RangeList()

    ranges.add(5, 7, 0)
    ranges.add(1, chunk, offset)

    assert (len(ranges), bytes_in(ranges)[-1]) == (count, (chunk, offset))


@pytest.mark.parametrize("seed", range(4))
def test_patched_ranges_have_the_bytes_of_a_list_and_tell_what_has_come_and_gone(seed: int) -> None:
    rng = Random(seed)
    ranges = RangeList()
    model: list[tuple[int, int]] = []
    for _ in range(60):
        kept = len(model) if rng.random() < 0.8 else rng.randint(0, len(model))
        size = kept + rng.choice((0, 0, 3, 9))
        borders = sorted(rng.randint(0, size) for _ in range(2 * rng.randrange(4)))
        spans = [(start, end) for start, end in zip(borders[::2], borders[1::2], strict=True) if start < end]
        patches = [FileRange(start, end - start, rng.randint(1, 2), start + rng.randrange(2)) for start, end in spans]
        model = model[:kept] + [(HOLE, 0)] * (size - kept)
        for patch in patches:
            model[patch.start : patch.end] = bytes_in([patch])

        edit = ranges.patched(patches, kept, size)

        assert sorted([*ranges.parts, *edit.added]) == sorted([*edit.ranges.parts, *edit.removed])
        ranges = edit.ranges
        assert (bytes_in(ranges), ranges.size, ranges.hole_size) == (model, size, model.count((HOLE, 0)))
        steps = zip([None, *model], model, strict=False)
        assert len(ranges) == sum(before != (chunk, chunk and offset - 1) for before, (chunk, offset) in steps)
        assert ranges.used_sizes() == {chunk: [each for each, _ in model].count(chunk) for chunk, _ in model}
        start, end = sorted(rng.sample(range(size + 2), 2))
        assert bytes_in(ranges.between(start, end)) == model[start:end]
        assert not any(each.offset for each in ranges.between(start, end) if each.chunk == HOLE)


@pytest.mark.parametrize(("chunk", "source"), [(HOLE, "hole"), (255, "chunk 00000000000000ff at 3")])
def test_a_range_is_shown_with_the_place_of_its_bytes(chunk, source) -> None:
    shown = FileRange(1, 2, chunk, 3)
    name = None if chunk == HOLE else "00000000000000ff"

    assert cli_output.range_line(shown) == f"range at 1  2 bytes  {source}"
    assert cli_output.json_of_range(shown) == {"start": 1, "size": 2, "chunk": name, "offset": 3}


# --- splices
def test_a_splice_is_a_new_version_with_a_new_origin_and_without_attributes(machine) -> None:
    old = machine.put("/a", 100, mode=0o600, attributes=(("etag", b"x"),))
    change = machine.splicing("/a", (10, 5), (120, 5), kept=50, size=130)

    new = machine.do(change)

    first, put = chunk_id(old.inode, 0), chunk_id(change.written.inode, 0)
    assert [(each.size, each.chunk, each.offset) for each in machine.ranges("/a")] == [
        (10, first, 0), (5, put, 0), (35, first, 15), (70, HOLE, 0), (5, put, 5), (5, HOLE, 0),
    ]  # fmt: skip
    assert [each.chunk for each in machine.content("/a").chunks] == [first, put]
    assert (new.id, new.size, new.hole_size, new.mode, new.attributes) == (old.id, 130, 75, 0o600, ())
    assert (new.origin, new.mtime_ns) == (new.inode, new.ctime_ns)
    assert new.inode != old.inode
    appended = machine.append("/a", 7)
    assert (appended.origin, appended.size, appended.hole_size) == (new.origin, 137, 75)


def test_the_checksum_tells_splices_of_the_same_bytes_apart(machine) -> None:
    checksums = {machine.put("/a", 100).checksum}
    for spans, sizes in [([(1, 1)], {}), ([(2, 1)], {}), ([], {"kept": 9}), ([], {"kept": 9, "size": 100}), ([], {})]:
        machine.put("/a", 100)
        checksums.add(machine.splice("/a", *spans, **sizes).checksum)

    assert len(checksums) == 6


@pytest.mark.parametrize("paths", [["/a"], ["/a", "/b"], ["/b", "/a"]])
def test_the_checksum_of_a_composed_file_tells_where_a_part_was_cut(machine, paths) -> None:
    checksums = set()
    for sizes in (None, {"kept": 9}, {"kept": 10}, {"kept": 9, "size": 100}):
        machine.put("/a", 100)
        machine.put("/b", 100)
        if sizes is not None:
            machine.splice("/a", **sizes)
        checksums.add(machine.do(op.Compose("/c", tuple(map(op.Part, paths)))).checksum)

    assert len(checksums) == 4


def test_a_file_that_is_composed_of_copies_has_the_checksum_of_one_that_is_composed_of_the_originals(machine) -> None:
    for path in ("/a", "/b"):
        machine.put(path)
        machine.do(op.CopyFile(path, f"{path}2"))

    made = [machine.do(op.Compose(f"/all{end}", (op.Part(f"/a{end}"), op.Part(f"/b{end}")))) for end in ("2", "")]

    assert made[0].checksum == made[1].checksum


def test_a_file_with_ranges_keeps_its_checksum_when_it_is_composed_alone(machine) -> None:
    machine.put("/a", 100)
    before = machine.splice("/a", (9, 1))

    assert machine.do(op.Compose("/a", (op.Part("/a"),))).checksum == before.checksum


def test_a_new_file_may_begin_as_a_hole_with_its_settings(machine) -> None:
    reserved = machine.do(op.ReserveIds(op.Guard(), 1)).first
    settings = op.Settings(0o640, 7, 8, 9)

    made = machine.do(op.SpliceFile(op.Guard(), reserved, None, settings, place=op.Place(1, "a"), size=FILE_SIZE_MAX))

    assert (made.id, made.mode, made.owner, made.group, made.mtime_ns) == (reserved, 0o640, 7, 8, 9)
    assert (made.hole_size, machine.content("/a").chunks) == (FILE_SIZE_MAX, ())
    assert machine.ask(op.GetShares("/a")) == op.Shares(0, {}, b"")
    with pytest.raises(FileTooLarge, match="bytes"):
        machine.append("/a", 1)


@pytest.mark.parametrize(
    ("wrong", "error"),
    [
        ({"kept_size": 101, "size": 101}, BadCommit),
        ({"size": 99}, BadCommit),
        ({"is_append": True}, BadCommit),
        ({"spans": (op.Span(5, 5), op.Span(9, 5))}, BadCommit),
        ({"spans": (op.Span(91, 10),)}, BadCommit),
        ({"spans": (op.Span(0, 9),)}, BadCommit),
        ({"spans": (op.Span(0, 11),)}, BadCommit),
        ({"written": None}, BadCommit),
        ({"size": FILE_SIZE_MAX + 1}, FileTooLarge),
        ({"expected": 1}, OtherVersion),
    ],
)
def test_a_wrong_splice_changes_nothing(machine, wrong, error) -> None:
    machine.put("/a", 100)
    change = machine.splicing("/a", (5, 5), (10, 5))
    before = machine.namespace.digest()

    with pytest.raises(error):
        machine.do(msgspec.structs.replace(change, **wrong))

    assert machine.namespace.digest() == before
    assert machine.do(change).size == 100


def test_a_file_of_a_snapshot_cannot_be_spliced(machine) -> None:
    machine.put("/a", 100)
    machine.splice("/a", (1, 1))
    machine.snapshot("/", "s")

    assert machine.ask(op.GetStat("/.snapshots/s/a")).is_read_only
    with pytest.raises(ReadOnly):
        machine.splice("/.snapshots/s/a", (1, 1))


def test_no_change_gives_a_file_more_ranges_than_the_limit(machine, monkeypatch) -> None:
    for module in (splicing, composing):
        monkeypatch.setattr(module, "RANGES_MAX", 3)
    machine.put("/a", 100)
    machine.put("/b", 100)
    machine.splice("/a", (50, 2))

    for refused in (lambda: machine.splice("/a", (9, 1)), lambda: machine.append("/a")):
        with pytest.raises(FileTooLarge, match="ranges"):
            refused()
    with pytest.raises(FileTooLarge, match="ranges"):
        machine.do(op.Compose("/c", (op.Part("/a"), op.Part("/b"))))
    with pytest.raises(StaleVersion):
        machine.do(machine.joining("/a", (machine.ranges("/a")[0].within(5, 9),)), 0)
    assert machine.do(op.Compose("/c", (op.Part("/a"),))).size == 100


def test_a_composed_file_is_not_larger_than_the_limit_by_its_holes(machine) -> None:
    for path in ("/a", "/b"):
        machine.put(path, 1)
        machine.splice(path, size=FILE_SIZE_MAX // 2)
    machine.put("/c", 1)

    with pytest.raises(FileTooLarge):
        machine.do(op.Compose("/d", (op.Part("/a"), op.Part("/b"), op.Part("/c"))))
    assert machine.do(op.Compose("/d", (op.Part("/a"), op.Part("/b")))).size == FILE_SIZE_MAX


def test_a_splice_touches_only_the_references_of_the_ranges_that_it_changes(machine, monkeypatch) -> None:
    machine.put("/a", 1_000)
    machine.splice("/a", *[(start, 1) for start in range(1, 1_000, 2)])
    touched = []
    lifetimes = machine.namespace.lifetimes
    for name in ("refer", "release"):
        method = getattr(lifetimes, name)
        monkeypatch.setattr(lifetimes, name, lambda parts, method=method: (touched.extend(parts), method(parts)))

    machine.splice("/a", (500, 1))
    machine.append("/a")

    assert len(touched) < 20
    assert _unsound(machine.namespace) is None


# --- what is freed
@pytest.mark.parametrize("restarts", [False, True])
def test_each_chunk_is_freed_when_no_range_has_it(machine, restarts) -> None:
    old = machine.put("/a", 3 * MIB)
    first, second, third = machine.chunks("/a")

    for spans, kept, freed in [([(1, MIB)], None, []), ([], 2 * MIB, [third]), ([(0, 1)], None, [first])]:
        machine.splice("/a", *spans, kept=kept)
        assert machine.freed_chunks() == freed
        if restarts:
            machine.restart()

    assert machine.ask(op.GetUsage()).stored == sum(machine.ask(op.GetShares("/a")).shared.values()) == 2 * MIB + 1
    assert [machine.namespace.inodes.find_chunk(each) is None for each in (first, second)] == [True, False]
    assert _unsound(machine.namespace) is None
    with pytest.raises(FileGone):
        machine.do(op.PinFile(op.Guard(), old.id, old.inode))
    with pytest.raises(NotFound):
        machine.ask(op.GetPinned(old.inode))
    machine.do(op.Remove("/a"))
    assert (second in machine.freed_chunks(), machine.namespace.tables.leaves) == (True, {})


def test_a_reader_keeps_the_overwritten_chunks_and_repairs_find_those_that_the_file_has(machine) -> None:
    old = machine.put("/a", 2 * MIB)
    first, second = machine.chunks("/a")
    machine.do(op.Pin("/a"), READER)

    machine.splice("/a", kept=9)

    assert (machine.freed(), len(machine.ask(op.GetPinned(old.inode)).chunks)) == ([], 2)
    assert first in [each.chunk for each in machine.namespace.inodes.scan(b"", 9).chunks]
    machine.end(READER)
    assert machine.freed_chunks() == [second]
    assert [each.chunk for each in machine.namespace.inodes.scan(b"", 9).chunks] == [first]


def test_a_file_that_shares_only_a_range_is_not_counted_as_its_own(machine) -> None:
    first = machine.put("/a", 100)
    machine.do(op.CopyFile("/a", "/b"))
    machine.splice("/b", kept=1)

    assert machine.ask(op.GetShares("/")) == op.Shares(0, {first.inode: 100}, b"")


def test_a_composed_file_of_which_a_range_is_shared_is_counted_once(machine) -> None:
    parts = {machine.put(path, 100).inode: 100 for path in ("/1", "/2")}
    machine.do(op.Compose("/a", (op.Part("/1"), op.Part("/2"))))
    machine.do(op.CopyFile("/a", "/b"))
    machine.splice("/b", kept=1)

    assert machine.ask(op.GetShares("/")) == op.Shares(0, parts, b"")


def test_the_invariants_find_a_chunk_that_is_freed_too_soon_or_never(machine) -> None:
    machine.put("/a", 2 * MIB)
    first, second = machine.chunks("/a")
    machine.namespace.lifetimes.refer([CHUNK_PART | second])
    machine.splice("/a", kept=9)
    assert "nothing has it" in nothing_leaks(machine.namespace)

    machine.namespace.lifetimes.release([CHUNK_PART | first])

    assert f"chunk {first:016x} is deleted" in content_stays(machine.namespace)


@pytest.mark.parametrize(
    "wrong", [{"hole_size": 1}, {"size": 8}, {"offsets": (2).to_bytes(8, "big")}, {"size": 0, "ends": bytes(8)}]
)
def test_the_invariants_find_ranges_that_do_not_fit(machine, wrong) -> None:
    for path in ("/a", "/b"):
        machine.put(path, 10)
        inode = machine.splice(path, kept=9).inode
    tables = machine.namespace.tables

    tables.set_leaf(inode, msgspec.structs.replace(tables.leaf(inode), **wrong))

    assert f"inode {inode:x} has" in content_stays(machine.namespace)


# --- joins
def test_a_join_keeps_the_version_and_frees_its_sources_after_the_last_reader(machine) -> None:
    machine.put("/a", 100)
    stat = machine.splice("/a", (9, 1))
    sources = [each.chunk for each in machine.content("/a").chunks]
    machine.do(op.Pin("/a", reads_ranges=True), READER)

    machine.do(machine.joining("/a", machine.ranges("/a")), 0)

    assert (machine.ask(op.GetContent("/a")).stat, machine.freed()) == (stat, [])
    machine.end(READER)
    assert machine.freed_chunks() == sources


def test_a_join_keeps_its_sources_and_leaves_what_was_written_meanwhile(machine) -> None:
    machine.put("/a", 100)
    machine.splice("/a", (9, 1))
    join = machine.joining("/a", machine.ranges("/a"))
    machine.splice("/a", (8, 3), kept=90, size=100)
    machine.restart()
    assert machine.freed() == []

    machine.do(join, 0)

    joined = chunk_id(join.inode, 0)
    assert [(each.size, each.chunk == joined, each.offset) for each in machine.ranges("/a")] == [
        (8, True, 0), (3, False, 0), (79, True, 11), (10, False, 0),
    ]  # fmt: skip
    assert (len(machine.freed()), _unsound(machine.namespace)) == (2, None)


@pytest.mark.parametrize("meanwhile", ["overwritten", "replaced"])
def test_a_join_of_which_nothing_is_left_is_refused_and_its_end_frees_the_sources(machine, meanwhile) -> None:
    machine.put("/a", 100)
    machine.splice("/a", (9, 1))
    join = machine.joining("/a", machine.ranges("/a"))
    machine.splice("/a", (0, 100)) if meanwhile == "overwritten" else machine.put("/a")

    with pytest.raises(StaleVersion):
        machine.do(join, 0)
    machine.do(op.Abandon(join.inode), 0)

    assert (len(machine.freed()), _unsound(machine.namespace)) == (3, None)


@pytest.mark.parametrize("to", ["/a", "/free", "/taken"])
def test_a_join_goes_on_when_its_file_is_composed_alone(machine, to) -> None:
    for path in ("/a", "/taken"):
        machine.put(path, 100)
        machine.splice(path, (9, 1))
    join = machine.joining("/a", machine.ranges("/a"))

    machine.do(op.Compose(to, (op.Part("/a"),)))
    machine.do(join, 0)

    assert (machine.chunks(to), _unsound(machine.namespace)) == ([chunk_id(join.inode, 0)], None)


@pytest.mark.parametrize(
    ("paths", "joined"),
    [
        (["/written"], ["/new", "/linked"]),
        (["/plain", "/written"], ["/new", "/linked"]),
        (["/linked"], ["/new", "/written", "/twin"]),
        (["/copy"], ["/written", "/linked"]),
        (["/copy", "/plain"], ["/written", "/linked"]),
    ],
)
def test_a_composed_file_is_joined_if_a_part_was_and_so_is_the_other_name_of_a_part(machine, paths, joined) -> None:
    machine.put("/plain", 100)
    for path in ("/written", "/linked"):
        machine.put(path, 100)
        machine.splice(path, (9, 1))
    machine.do(op.MakeHardLink("/linked", "/twin"))
    machine.do(op.CopyFile("/written", "/copy"))

    machine.do(op.Compose("/new", tuple(map(op.Part, paths))))

    logs = machine.namespace.lifetimes.logs
    assert sorted(logs.values()) == sorted(machine.ask(op.GetStat(path)).inode for path in joined)
    assert machine.namespace.lifetimes.unmerged.keys() == logs.keys()
    assert machine.restored().lifetimes.logs == logs


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_appends_of_an_older_version_are_joined_after_a_compose_only_in_the_new_format(is_upgraded) -> None:
    machine = RangeMachine()
    machine.put("/a")
    machine.append("/a")
    if is_upgraded:
        machine.upgrade()

    made = machine.do(op.Compose("/a", (op.Part("/a"),)))

    assert list(machine.namespace.lifetimes.logs.values()) == ([made.inode] if is_upgraded else [])


class Story:
    """Random changes of a few files. Each chunk has made-up bytes, and each file a model."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.machine = RangeMachine()
        self.machine.do(op.Configure(2, BLOCK), 0)
        self.chunks: dict[int, bytes] = {}
        self.files: dict[str, bytes] = {}
        self.pinned: list[tuple[op.Content, bytes]] = []
        self.joins: list[op.CommitJoin] = []

    def read(self, ranges: Any) -> bytes:
        chunks = self.chunks
        return b"".join(chunks[e.chunk][e.offset : e.offset + e.size] if e.chunk else bytes(e.size) for e in ranges)

    def fill(self, inode: int, size: int) -> bytes:
        content = self.rng.randbytes(size)
        self.chunks |= {chunk_id(inode, at // BLOCK): content[at : at + BLOCK] for at in range(0, size, BLOCK)}
        return content

    def size(self) -> int:
        return self.rng.choice((1, 900, BLOCK, 2 * BLOCK + 5))

    def put(self, path: str) -> None:
        stat = self.machine.put(path, self.size())
        self.files[path] = self.fill(stat.inode, stat.size)

    def append(self, path: str) -> None:
        put = self.machine.written(self.size(), path)
        self.machine.do(op.Append(*msgspec.structs.astuple(put)))
        self.files[path] += self.fill(put.inode, put.size)

    def splice(self, path: str) -> None:
        old = self.files[path]
        spans = [(self.rng.randint(0, len(old) + 9), self.size())]
        spans = [*spans, (sum(spans[0]) + self.rng.choice((0, 7)), self.size())][: self.rng.randrange(3)]
        kept = self.rng.choice((len(old), len(old), self.rng.randint(0, len(old))))
        change = self.machine.splicing(path, *spans, kept=kept, size=self.rng.choice((0, len(old))))
        self.machine.do(change)
        content = bytearray(old[:kept].ljust(change.size, b"\0"))
        put = self.fill(change.written.inode, change.written.size) if spans else b""
        for start, size in spans:
            content[start : start + size], put = put[:size], put[size:]
        self.files[path] = bytes(content)

    def copy(self, path: str) -> None:
        to = self.rng.choice(("/a", "/b", "/c"))
        self.machine.do(op.CopyFile(path, to))
        self.files[to] = self.files[path]

    def compose(self, path: str) -> None:
        if self.rng.random() < 0.5:  # as an S3 copy onto itself
            self.machine.do(op.Compose(path, (op.Part(path),)))
            return
        self.machine.do(op.CopyFile(path, "/part"))
        second = self.machine.put("/second", self.size())
        self.machine.do(op.Compose(path, (op.Part("/second"), op.Part("/part"))))
        self.files[path] = self.fill(second.inode, second.size) + self.files[path]

    def remove(self, path: str) -> None:
        self.machine.do(op.Remove(path))
        del self.files[path]

    def snapshot(self, _path: str) -> None:
        if self.machine.ask(op.GetSnapshots()).items:
            self.machine.do(op.RemoveSnapshot("s"))
            self.files = {path: each for path, each in self.files.items() if not path.startswith("/.")}
        else:
            self.machine.do(op.TakeSnapshot("/", "s"))
            self.files |= {f"/.snapshots/s{path}": each for path, each in self.files.items()}
        self.machine.finish()

    def pin(self, path: str) -> None:
        if len(self.pinned) > 1:
            self.machine.do(op.Unpin(self.pinned.pop(0)[0].stat.inode), READER)
        self.pinned.append((self.machine.do(op.Pin(path, reads_ranges=True), READER), self.files[path]))

    def join(self, path: str) -> None:
        if self.joins:
            join = self.joins.pop()
            self.machine.all(join, op.Abandon(join.inode), session=0)
        content = self.machine.content(path)
        if getattr(self.machine.namespace.tables.leaf(content.stat.inode), "log_id", 0) and content.stat.size:
            start = self.rng.randrange(content.stat.size)
            self.joins.append(self.machine.joining(path, tuple(FileLayout(content).between(start, start + BLOCK))))
            self.chunks[chunk_id(self.joins[0].inode, 0)] = self.read(self.joins[0].ranges)

    def check(self) -> None:
        for chunk in self.machine.freed_chunks():
            del self.chunks[chunk]
        assert _unsound(self.machine.namespace) is None
        for path, content in self.files.items():
            assert self.read(self.machine.ranges(path)) == content
        for found, content in self.pinned:
            assert self.read(FileLayout(found).ranges) == content
        assert self.machine.ask(op.GetSpace()).bytes == sum(
            len(self.files[each]) for each in self.files if each[1] != "."
        )


@pytest.mark.parametrize("seed", range(6))
def test_random_splices_and_joins_do_what_they_do_to_bytes_and_leave_no_garbage(seed: int) -> None:
    story = Story(seed)
    machine = story.machine
    steps = [story.put, story.append, story.append, story.copy, story.compose, story.remove, story.snapshot, story.pin]
    for number in range(90):
        if number == 15:  # so that files of version 0.5 are among them
            machine.upgrade()
            steps += [story.splice, story.join] * 4
        path = story.rng.choice(("/a", "/b", "/c"))
        (story.rng.choice(steps) if path in story.files else story.put)(path)
        story.check()
        if story.rng.random() < 0.1:
            machine.restart()

    machine.all(*[op.Remove(path) for path in ("/a", "/b", "/c")], op.RemoveSnapshot("s"))
    machine.finish()
    machine.end(READER)
    machine.end(0)
    assert (sorted(story.chunks), machine.namespace.lifetimes.references) == (machine.freed_chunks(), {})


# --- earlier stages of the format
def test_a_request_that_reads_no_ranges_is_refused_a_file_with_ranges_and_reads_it_after_a_join(machine) -> None:
    machine.put("/a", 100)
    machine.append("/a")
    assert len(machine.do(op.Pin("/a"), READER).chunks) == 2
    machine.end(READER)
    stat = machine.splice("/a", kept=99)

    for question in (op.GetContent("/a"), op.GetPinned(stat.inode), op.GetFile(0, stat.id)):
        with pytest.raises(NotUpgraded, match="was written in place"):
            machine.ask(question)
    for change in (op.Pin("/a"), op.PinFile(op.Guard(), stat.id)):
        with pytest.raises(NotUpgraded, match=r"^a was written"):
            machine.do(change)
    assert not machine.namespace.pins.counts
    machine.do(machine.joining("/a", machine.ranges("/a")), 0)
    assert [each.size for each in machine.ask(op.GetContent("/a")).chunks] == [99]


def test_beside_older_replicas_no_change_knows_ranges_and_outcomes_have_their_fields() -> None:
    machine = RangeMachine()
    with pytest.raises(Refused, match="upgrade that gives each file an id"):
        machine.do(op.AllowFormat(FORMAT), 0)
    machine.do(op.AllowIds(), 0)
    stat = machine.put("/a", 100)
    sealed = op.SealedChunk(1, 1, 1, ())
    splice = machine.splicing("/a", kept=1)
    for change in (splice, op.BeginJoin(9, 0, 1, 1), op.CommitJoin(9, (FileRange(0, 1, 0, 0),), 9, sealed)):
        assert [each.error for each in machine.all(op.Create("/b"), change, session=0)] == [NotUpgraded.wire]
    for number, session in ((FORMAT, 1), (FORMAT + 1, 0)):
        with pytest.raises(Refused):
            machine.do(op.AllowFormat(number), session)

    machine.all(op.Pin("/a"), op.PinFile(op.Guard(), stat.id))

    content, found = msgspec.msgpack.decode(machine.answers[-1])
    assert (len(content), len(content[1]), len(found), len(found[3])) == (3, 20, 6, 20)
    assert (machine.names(), machine.restored().stored_format) == (["a"], 4)
    machine.restart()
    with pytest.raises(NotUpgraded):
        machine.do(splice)


def test_an_older_server_refuses_the_state_once_ranges_are_allowed(machine, monkeypatch) -> None:
    parts = list(machine.namespace.snapshot())
    assert restored(parts).superblock.allowed_format == FORMAT
    monkeypatch.setattr(snapshots, "FORMAT", 4)

    with pytest.raises(Corrupt, match="format 5"):
        restored(parts)


def test_a_merge_of_version_0_5_that_comes_after_a_splice_is_refused() -> None:
    machine = RangeMachine()
    for _ in range(3):
        machine.append("/log")
    merge = machine.merging("/log")
    machine.upgrade()
    machine.splice("/log", (0, 1))

    with pytest.raises(StaleVersion):
        machine.do(merge, 0)
    assert inode_of(machine.ranges("/log")[-1].chunk) == merge.parts[-1]
