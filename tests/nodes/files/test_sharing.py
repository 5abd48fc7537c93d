"""Copies, appends, merges and snapshots in the namespace: content is freed when nothing has it, and not before."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from random import Random
from typing import Any

import msgspec
import pytest

from nodes.files import cli_output
from nodes.files import operations as op
from nodes.files.chunks import file_checksum
from nodes.files.clients import fsck
from nodes.files.clients.client import FilesClient
from nodes.files.invariants import _unfinished_snapshots, _unsound, content_stays, nothing_leaks
from nodes.files.messages import (
    AlreadyExists,
    BadPath,
    FileTooLarge,
    IsAFolder,
    NotAFolder,
    NotFound,
    OtherVersion,
    ReadOnly,
    StaleVersion,
    TooMany,
    inode_of,
)
from nodes.files.metaserver import folder_snapshots, sharing, snapshots
from nodes.files.metaserver.join_choice import choose_run
from nodes.files.metaserver.tables import pack_parts
from tests.nodes.files.machine import MIB, Machine
from tests.nodes.files.mutants import DELETED_TOO_SOON, NEVER_DELETED
from zactor.errors import Refused

READER = 2


class SharingMachine(Machine):
    """A namespace that allows shared content, with the steps that a leader would take."""

    def __init__(self) -> None:
        super().__init__()
        self.servers("a", "b")
        self.do(op.AllowSharing(), 0)

    def append(self, path: str, size: int = 10, **more: Any) -> op.Stat:
        return self.do(op.Append(*msgspec.structs.astuple(self.written(size, path, **more))))

    def chunks(self, path: str) -> list[int]:
        return [chunk.chunk for chunk in self.ask(op.GetContent(path)).chunks]

    def merging(self, path: str, start: int = 0) -> op.MergeParts:
        """The end of a merge of a file's parts from `start` on."""
        content = self.ask(op.GetContent(path))
        commit = self.written(sum(chunk.size for chunk in content.chunks[start:]), "", 0)
        parts = tuple(inode_of(chunk.chunk) for chunk in content.chunks[start:])
        return op.MergeParts(self.namespace.tables.leaf(content.stat.inode).log_id, parts, commit.inode, *commit.chunks)

    def finish(self) -> int:
        """Take all steps of snapshots, and return their number."""
        steps = 0
        while self.namespace.folder_snapshots.is_busy:
            self.do(op.ContinueSnapshots(), 0)
            steps += 1
        return steps

    def snapshot(self, path: str, name: str) -> None:
        self.do(op.TakeSnapshot(path, name))
        self.finish()

    def freed_chunks(self) -> list[int]:
        return sorted(chunk for chunk, _ in self.freed())

    def restart(self) -> None:
        before = self.namespace
        self.namespace = self.restored()
        assert self.namespace.digest() == before.digest()

    def tree(self, path: str) -> dict[str, Any]:
        """All that a user can see below a folder, but inodes."""
        found = {}
        for stat in self.ask(op.GetPage(path)).items:
            below = f"{path.rstrip('/')}/{stat.name}"
            inside = self.tree(below) if stat.kind == "folder" else None
            found[stat.name] = (msgspec.structs.replace(stat, inode=1), inside)
        return found


@pytest.fixture
def machine() -> SharingMachine:
    return SharingMachine()


# --- copies
@pytest.mark.parametrize("order", [("/a", "/b", "/c"), ("/c", "/b", "/a"), ("/b", "/a", "/c")])
@pytest.mark.parametrize("restarts", [False, True])
def test_content_is_freed_with_the_last_file_that_has_it(machine, order, restarts) -> None:
    machine.put("/a", 3 * MIB)
    chunks = machine.chunks("/a")
    machine.do(op.CopyFile("/a", "/b"))
    machine.do(op.CopyFile("/b", "/c"))
    assert (machine.ask(op.GetSpace()).bytes, machine.ask(op.GetUsage()).stored) == (9 * MIB, 3 * MIB)

    for path in order:
        if restarts:
            machine.restart()
        assert (machine.freed(), machine.chunks(path)) == ([], chunks)
        assert [chunk.chunk for chunk in machine.namespace.inodes.scan(b"", 99).chunks] == chunks  # for repairs
        machine.do(op.Remove(path))

    assert machine.freed_chunks() == chunks
    assert (machine.ask(op.GetUsage()), len(machine.namespace.tables.entries)) == (op.Usage(0), 0)


def test_a_copy_has_the_mode_and_attributes_of_its_source_and_a_life_of_its_own(machine) -> None:
    source = machine.put("/a", mode=0o600, attributes=(("type", b"x"),))

    copy = machine.do(op.CopyFile("/a", "/b"))
    other = machine.do(op.CopyFile("/a", "/c", source.inode, mode=0o640, attributes=(), mtime_ns=7))
    machine.do(op.SetMode("/a", 0o777))

    assert (copy.mode, copy.attributes, copy.checksum) == (0o600, source.attributes, source.checksum)
    assert (other.mode, other.attributes, other.mtime_ns) == (0o640, (), 7)
    assert machine.ask(op.GetStat("/b")) == copy


def test_a_copy_onto_itself_keeps_the_content(machine) -> None:
    machine.put("/a")
    for _ in range(2):
        machine.do(op.CopyFile("/a", "/a"))

    assert (machine.freed(), _unsound(machine.namespace)) == ([], None)


def test_a_refused_copy_changes_nothing(machine) -> None:
    inode = machine.put("/a").inode
    machine.do(op.MakeFolder("/d"))
    refused = {
        op.CopyFile("/d", "/b"): IsAFolder,
        op.CopyFile("/a", "/d"): IsAFolder,
        op.CopyFile("/x", "/b"): NotFound,
        op.CopyFile("/a", "/b", version=inode + 1): OtherVersion,
        op.CopyFile("/a", "/a", replace=False): AlreadyExists,
        op.CopyFile("/a", "/a", expected=inode + 1): OtherVersion,
    }
    for change, refusal in refused.items():
        with pytest.raises(refusal):
            machine.do(change)

    assert (machine.names(), machine.namespace.lifetimes.references) == (["a", "d"], {})


def test_copies_and_composed_files_can_be_composed_together(machine) -> None:
    for path in ("/a", "/b"):
        machine.put(path)
    chunks = machine.chunks("/a") + machine.chunks("/b")
    machine.do(op.Compose("/ab", (op.Part("/a"), op.Part("/b"))))
    machine.do(op.CopyFile("/ab", "/again"))

    machine.do(op.Compose("/ab", (op.Part("/ab"), op.Part("/again"))))

    assert (machine.names(), machine.chunks("/ab"), machine.ask(op.GetSpace()).bytes) == (["ab"], chunks * 2, 40)
    assert machine.ask(op.GetShares("/")) == op.Shares(0, dict.fromkeys(map(inode_of, chunks), 10), b"")
    machine.do(op.Remove("/ab"))
    assert machine.freed_chunks() == chunks


# --- appends and merges
def test_an_append_makes_a_new_version_with_the_old_mode(machine) -> None:
    first = machine.append("/log", 10, mode=0o600, attributes=(("etag", b"x"),))

    second = machine.append("/log", MIB + 5, mode=0o777)

    chunks = machine.ask(op.GetContent("/log")).chunks
    assert [chunk.size for chunk in chunks] == [10, MIB, 5]
    assert (second.size, second.mode, second.attributes) == (MIB + 15, 0o600, ())
    assert second.inode != first.inode
    assert second.checksum == file_checksum([chunk.crc for chunk in chunks[1:]], first.checksum)
    assert (machine.ask(op.GetSpace()).files, machine.ask(op.GetSpace()).bytes) == (1, MIB + 15)


def test_an_append_beyond_the_most_chunks_leaves_the_file_as_it_was(machine, monkeypatch) -> None:
    monkeypatch.setattr(sharing, "CHUNKS_MAX", 3)
    stats = [machine.append("/log") for _ in range(3)]

    with pytest.raises(FileTooLarge):
        machine.append("/log")

    assert machine.ask(op.GetStat("/log")) == stats[-1]
    machine.do(machine.merging("/log"), 0)
    assert [machine.append("/log").size for _ in range(2)] == [40, 50]


def test_a_merge_keeps_the_version_and_finds_it_after_appends_and_renames(machine) -> None:
    for _ in range(3):
        machine.append("/log")
    old = machine.chunks("/log")
    merge = machine.merging("/log", 1)
    machine.append("/log")
    machine.do(op.Rename("/log", "/moved"))
    machine.restart()
    stat = machine.ask(op.GetStat("/moved"))

    machine.do(merge, 0)

    content = machine.ask(op.GetContent("/moved"))
    assert (content.stat, [chunk.size for chunk in content.chunks]) == (stat, [10, 20, 10])
    assert machine.freed_chunks() == old[1:]


@pytest.mark.parametrize("meanwhile", ["removed", "replaced", "merged"])
def test_a_merge_of_parts_that_the_file_no_longer_has_is_refused(machine, meanwhile) -> None:
    for _ in range(3):
        machine.append("/log")
    merge = machine.merging("/log")
    changes = {"removed": op.Remove("/log"), "replaced": op.Create("/log", True), "merged": machine.merging("/log", 1)}
    machine.do(changes[meanwhile], 0)

    with pytest.raises(StaleVersion):
        machine.do(merge, 0)

    assert _unsound(machine.namespace) is None


@pytest.mark.parametrize("then", [(), ("append",), ("remove",), ("restart",), ("append", "restart", "remove")])
def test_a_reader_keeps_the_parts_that_a_merge_replaces(machine, then) -> None:
    for _ in range(3):
        machine.append("/log")
    pinned = machine.do(op.Pin("/log"), READER)
    machine.do(machine.merging("/log"), 0)
    steps = {
        "append": lambda: machine.append("/log"),
        "remove": lambda: machine.do(op.Remove("/log")),
        "restart": machine.restart,
    }
    for step in then:
        steps[step]()
    chunks = {chunk.chunk for chunk in pinned.chunks}
    assert chunks.isdisjoint(machine.freed_chunks())
    assert machine.ask(op.GetPinned(pinned.stat.inode)).stat.size == 30

    machine.end(READER)

    assert chunks <= set(machine.freed_chunks())
    assert _unsound(machine.namespace) is None


def test_parts_are_found_only_at_their_boundaries() -> None:
    parts = pack_parts(1, 0, 256)  # the bytes of 256 also stand one byte behind the beginning

    assert (sharing._find(pack_parts(256), parts), sharing._find(pack_parts(256), parts[:16])) == (16, -1)


@pytest.mark.parametrize(
    ("sizes", "run"),
    [
        ([1, 1, 1], range(0)),
        ([1, 1, 1, 1], range(4)),
        ([16, 1, 1, 1, 1], range(5)),
        ([17, 1, 1, 1, 1], range(1, 5)),  # not worth rewriting
        ([1, 1, 2_501, 1, 1, 1, 1, 2_501], range(3, 7)),
        ([2_500] * 5, range(4)),
        ([1] * 2_000, range(1_000)),
    ],
)
def test_small_parts_are_merged_with_those_that_are_not_much_larger(sizes, run) -> None:
    assert choose_run(sizes, 10_000) == run


# --- snapshots
def test_a_snapshot_outlives_its_folder_and_its_removal_frees_all(machine) -> None:
    machine.do(op.MakeFolder("/docs/sub", parents=True))
    machine.put("/docs/sub/a")
    machine.do(op.MakeLink("/docs/link", "sub/a"))
    chunks = machine.chunks("/docs/link")
    before = machine.tree("/docs")

    machine.snapshot("/docs", "monday")
    machine.all(*map(op.Remove, ("/docs/link", "/docs/sub/a", "/docs/sub", "/docs")))
    machine.restart()

    assert (machine.tree("/.snapshots/monday"), machine.chunks("/.snapshots/monday/link")) == (before, chunks)
    assert (machine.names("/"), machine.ask(op.GetKeys("/")).items, machine.names("/.snapshots")) == (
        [],
        (),
        ["monday"],
    )
    assert [item.name for item in machine.ask(op.GetKeys("/.snapshots/monday")).items] == ["sub/", "sub/a"]
    space = machine.ask(op.GetSpace())
    assert (space.files, space.folders, space.bytes, machine.ask(op.GetUsage())) == (0, 0, 0, op.Usage(10, 1, True))
    (listed,) = machine.ask(op.GetSnapshots()).items
    assert (listed.source, listed.files, listed.folders, listed.bytes, listed.is_complete) == ("/docs", 1, 1, 10, True)

    machine.chunks("/.snapshots/monday/sub/a")  # into the cache of paths
    machine.do(op.RemoveSnapshot("monday"))
    with pytest.raises(NotFound):
        machine.chunks("/.snapshots/monday/sub/a")
    machine.finish()
    assert (machine.freed_chunks(), len(machine.namespace.tables.entries)) == (chunks, 0)


def test_the_root_lists_all_its_names_by_pages_beside_the_snapshots(machine) -> None:
    machine.all(*(op.Create(f"/{name}") for name in ("-", "a", "b", "c")))
    machine.snapshot("/", "one")
    machine.snapshot("/", "two")

    assert machine.names("/") == machine.names("/.snapshots/two") == ["-", "a", "b", "c"]


def test_no_change_reaches_a_snapshot(machine) -> None:
    machine.put("/d/sub/a", below="/")
    machine.do(op.MakeLink("/d/link", "nowhere"))
    machine.snapshot("/d", "s")
    machine.do(op.MakeLink("/into", "/.snapshots/s/sub/a"))
    top = "/.snapshots/s"
    file = f"{top}/sub/a"
    before = machine.tree("/.snapshots")
    changes = [
        *(
            op.Create(path, True, below="/")
            for path in (file, f"{top}/new", f"{top}/new/new", "/.snapshots/x", "/into")
        ),
        *(op.MakeFolder(f"{top}/new", parents) for parents in (False, True)),
        *(op.Remove(path) for path in (file, top, "/.snapshots")),
        *(op.Rename(*pair) for pair in ((file, "/x"), ("/d/sub/a", file), (top, "/x"), ("/.snapshots", "/x"))),
        *(op.SetMode(path, 0) for path in (file, top, "/into")),
        op.MakeLink(f"{top}/new", "x"),
        op.SetTime(file, 0),
        op.SetLinkTime(f"{top}/link", 0),
        op.RemoveKey(f"{top}/sub", is_folder=True),
        op.CopyFile("/d/sub/a", file),
        op.Compose("/x", (op.Part(file),)),
        machine.written(1, file),
        op.Append(*msgspec.structs.astuple(machine.written(1, file))),
    ]

    assert [outcome.error for outcome in machine.all(*changes)] == [ReadOnly.wire] * len(changes)
    machine.do(op.MakeFolder(f"{top}/sub", parents=True))  # it exists, and stays implied
    assert machine.tree("/.snapshots") == before


def test_wrong_snapshots_are_refused(machine, monkeypatch) -> None:
    def refusal(path: str, name: str) -> type:
        with pytest.raises(Refused) as raised:
            machine.do(op.TakeSnapshot(path, name))
        return raised.type

    machine.put("/a")
    machine.do(op.MakeFolder("/.snapshots"))
    assert refusal("/", "s") is AlreadyExists
    machine.do(op.Remove("/.snapshots"))
    machine.snapshot("/", "s")

    assert [refusal("/", name) for name in ("", "a/b", "..", "x" * 256)] == [BadPath] * 4
    assert [refusal(path, "t") for path in ("/a", "/x", "/.snapshots/s")] == [NotAFolder, NotFound, BadPath]
    assert refusal("/", "s") is AlreadyExists
    with pytest.raises(NotFound):
        machine.do(op.RemoveSnapshot("t"))
    machine.do(op.TakeSnapshot("/", "t"))
    for limit, value in (("UNFINISHED_MAX", 1), ("SNAPSHOTS_MAX", 2)):
        with monkeypatch.context() as patch:
            patch.setattr(folder_snapshots, limit, value)
            assert refusal("/", "u") is TooMany


def test_a_step_copies_or_frees_only_a_few_names(machine) -> None:
    count = 2 * folder_snapshots.STEP_WORK
    machine.all(*(op.Create(f"/d/{number}", below="/") for number in range(count)))

    machine.do(op.TakeSnapshot("/d", "s"))
    assert machine.names("/.snapshots") == []
    assert machine.finish() == 3
    machine.do(op.RemoveSnapshot("s"))
    assert machine.finish() == 3


def _random_change(machine: SharingMachine, rng: Random) -> None:
    def path() -> str:
        return "/" + "/".join(rng.choices("abc", k=rng.randint(1, 3)))

    changes = [
        lambda: machine.put(path(), rng.randint(1, 9), below="/"),
        lambda: machine.append(path(), rng.randint(1, 9), below="/"),
        lambda: machine.do(op.CopyFile(path(), path(), below="/")),
        lambda: machine.do(op.Compose(path(), tuple(op.Part(path()) for _ in range(rng.randint(1, 2))), mode=0o600)),
        lambda: machine.do(op.MakeFolder(path(), parents=rng.random() < 0.5, mode=rng.randrange(0o777))),
        lambda: machine.do(op.MakeLink(path(), path())),
        lambda: machine.do(op.Remove(path())),
        lambda: machine.do(op.RemoveKey(path(), is_folder=True)),
        lambda: machine.do(op.Rename(path(), path())),
        lambda: machine.do(op.SetMode(path(), rng.randrange(0o777))),
        lambda: machine.do(op.SetLinkTime(path(), rng.randrange(99))),
        lambda: machine.do(op.Pin(path()), READER),
    ]
    try:
        rng.choice(changes)()
    except Refused:
        machine.end(1)


@pytest.mark.parametrize("seeds", [range(20), pytest.param(range(20, 400), marks=pytest.mark.extra)])
def test_a_snapshot_is_of_one_moment_whatever_changes_between_its_steps(seeds, monkeypatch) -> None:
    monkeypatch.setattr(folder_snapshots, "STEP_WORK", 1)
    for seed in seeds:
        rng = Random(seed)
        machine = SharingMachine()
        expected = {}
        for turn in range(200):
            _random_change(machine, rng)
            folders = (
                ["/", *(f"/{name}" for name, (_, inside) in machine.tree("/").items() if inside)]
                if turn % 20 == 19
                else []
            )
            if folders:
                folder = rng.choice(folders)
                expected[str(turn)] = machine.tree(folder)
                machine.do(op.TakeSnapshot(folder, str(turn)))
            if expected and rng.random() < 0.01:
                machine.do(op.RemoveSnapshot(expected.popitem()[0]))
            if rng.random() < 0.2:
                machine.do(op.ContinueSnapshots(), 0)
            if rng.random() < 0.02:
                assert _unsound(machine.namespace) is None, seed
                space = machine.ask(op.GetSpace())
                machine.restart()
                assert machine.ask(op.GetSpace()) == space, seed
        machine.finish()
        machine.end(READER)

        assert {name: machine.tree(f"/.snapshots/{name}") for name in expected} == expected, seed
        assert (_unsound(machine.namespace), _unfinished_snapshots(machine.namespace)) == (None, None), seed


# --- the invariants
@pytest.mark.parametrize(
    ("mutant", "invariant", "text"),
    [(DELETED_TOO_SOON, content_stays, "still has its content"), (NEVER_DELETED, nothing_leaks, "nothing has it")],
)
def test_the_invariants_find_their_mutants(machine, mutant, invariant, text) -> None:
    machine.put("/a")
    machine.snapshot("/", "s")
    machine.do(op.CopyFile("/a", "/b"))
    machine.do(op.Remove("/a"))
    with mutant.applied():
        machine.restart()

    machine.do(op.RemoveSnapshot("s"))
    machine.finish()
    if mutant is NEVER_DELETED:
        machine.do(op.Remove("/b"))

    assert text in invariant(machine.namespace)


# --- earlier stages of the format
def test_all_changes_of_a_body_are_refused_as_an_older_replica_does_until_sharing_is_allowed() -> None:
    machine = Machine()
    machine.do(op.Create("/a"))

    for new in (op.CopyFile("/a", "/b"), op.TakeSnapshot("/", "s"), op.SetLinkTime("/l", 0)):
        (outcome,) = machine.all(op.Create("/c"), new)
        assert (outcome.error, machine.names()) == ("files.NotUpgraded", ["a"])
    with pytest.raises(Refused, match="only the metadata server"):
        machine.do(op.AllowSharing())


def test_the_stored_format_is_that_of_older_versions_until_content_is_shared(machine) -> None:
    def stored_format() -> int:
        machine.restart()
        first, *_ = machine.namespace.snapshot()
        return snapshots.decode_head(first).format

    machine.put("/a")
    assert stored_format() == 2
    machine.do(op.CopyFile("/a", "/b"))
    machine.do(op.AllowSharing(), 0)
    assert stored_format() == 3


# --- what `du`, `df` and `fsck` show
class MachineFiles(FilesClient):
    """A client that asks a `Machine`. Its file servers have the right checksums, but for the chunks in `wrong`."""

    def __init__(self, machine: Machine) -> None:
        self._metadata = self
        self.transfers = None
        self._machine = machine
        self.wrong: set[int] = set()
        self.asked: list[int] = []

    async def query(self, query: op.Question, _kind: type) -> Any:
        return self._machine.ask(query)

    async def content(self, path: str) -> op.Content:
        return self._machine.ask(op.GetContent(path))

    async def small_chunks(self, _files: Any) -> dict[int, op.Chunk]:
        return {}

    async def held(self, chunk: op.Chunk) -> dict[str, Any]:
        self.asked.append(chunk.chunk)
        return dict.fromkeys(chunk.servers, chunk.crc + (chunk.chunk in self.wrong))


async def _all(items: AsyncIterator[Any]) -> list[Any]:
    return [item async for item in items]


def test_du_and_df_count_shared_content_once(machine, monkeypatch) -> None:
    monkeypatch.setattr("nodes.files.metaserver.namespace.PAGE_SIZE_MAX", 2)
    for path, size in (("/d/one/a", 100), ("/d/one/own", 7), ("/d/one/own2", 1)):
        machine.put(path, size, below="/")
    machine.all(*(op.CopyFile("/d/one/a", path, below="/") for path in ("/d/one/z", "/d/two/a")))
    machine.append("/d/two/a", 20)
    usage = machine.ask(op.GetUsage())

    sizes = asyncio.run(_all(cli_output.stored_sizes(MachineFiles(machine), "/d", usage)))

    assert sizes == [("/d/one", 208, 108), ("/d/two", 120, 120), ("/d", 328, 128)]
    assert cli_output.space_lines(machine.ask(op.GetSpace()), None, usage)[-1].startswith(
        "128B stored for these files,"
    )


def test_fsck_reads_shared_content_once_and_names_each_file_of_a_bad_chunk(machine, monkeypatch) -> None:
    monkeypatch.setattr(fsck, "AT_ONCE", 1)
    for path in ("/bad", "/good"):
        machine.put(path)
    machine.snapshot("/", "s")
    files = MachineFiles(machine)
    files.wrong = set(machine.chunks("/bad"))

    reports = asyncio.run(_all(fsck.check(files, "/")))

    assert {path for report in reports for path, _, _ in report.problems} == {"/bad", "/.snapshots/s/bad"}
    assert (sum(report.chunks for report in reports), len(files.asked)) == (2, 3)
