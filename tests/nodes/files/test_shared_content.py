"""Shared content stays while a name, a reader or a snapshot needs it, and is counted once."""

from __future__ import annotations

from contextlib import suppress
from random import Random

import msgspec
import pytest

from nodes.files import cli_output
from nodes.files import operations as op
from nodes.files.invariants import _unfinished_snapshots, _unsound
from nodes.files.messages import (
    AlreadyExists,
    BadCommit,
    FileTooLarge,
    LeaseExpired,
    NotFound,
    NotUpgraded,
    OtherVersion,
    StaleVersion,
    TooMany,
)
from nodes.files.metaserver import folder_snapshots, sharing, snapshots
from tests.nodes.files.machine import MIB, Machine, restored
from tests.nodes.files.test_sharing import SharingMachine
from zactor.errors import Refused

READERS = (2, 3)


@pytest.fixture
def machine() -> SharingMachine:
    return SharingMachine()


def log_of(machine: SharingMachine, count: int) -> list[int]:
    for _ in range(count):
        machine.append("/log")
    return machine.chunks("/log")


def totals(machine: Machine) -> tuple[int, int, int]:
    space = machine.ask(op.GetSpace())
    return space.files, space.bytes, machine.ask(op.GetUsage()).stored


# --- appends and copies
@pytest.mark.parametrize("beginning", ["put", "copied", "composed", "appended", "copy of a log", "merged"])
def test_a_file_takes_appends_up_to_the_most_chunks_whatever_made_it(machine, monkeypatch, beginning) -> None:
    monkeypatch.setattr(sharing, "CHUNKS_MAX", 4)
    if beginning in ("put", "copied"):
        machine.put("/log", MIB + 1)
    elif beginning == "composed":
        machine.do(op.Compose("/log", tuple(op.Part(f"/{machine.put(path).name}") for path in ("/a", "/b"))))
    elif beginning == "merged":
        log_of(machine, 4)
        machine.do(machine.merging("/log", 1), 0)
    else:
        log_of(machine, 2)
    if "cop" in beginning:
        machine.do(op.CopyFile("/log", "/log"))

    with pytest.raises(FileTooLarge):
        machine.append("/log", 2 * MIB + 1)
    machine.append("/log", MIB + 1)
    with pytest.raises(FileTooLarge):
        machine.append("/log", 1)

    assert len(machine.chunks("/log")) == 4


def test_an_append_needs_its_expected_version_and_its_own_put_and_sets_the_time(machine) -> None:
    first = machine.append("/log")

    with pytest.raises(OtherVersion):
        machine.append("/log", expected=first.inode + 1)
    with pytest.raises(NotFound):
        machine.append("/other", expected=first.inode)
    with pytest.raises(LeaseExpired):
        machine.do(op.Append(*msgspec.structs.astuple(machine.written(10, "/log"))), READERS[0])

    dated = machine.append("/log", expected=first.inode, mtime_ns=0)
    assert (dated.size, dated.mtime_ns) == (20, 0)
    assert machine.append("/log").mtime_ns == machine.log[-1].time_ns


def test_a_copy_has_the_time_of_its_change_and_takes_a_mode_and_a_time_of_zero(machine) -> None:
    machine.put("/a", mode=0o600, mtime_ns=5)

    assert machine.do(op.CopyFile("/a", "/b")).mtime_ns == machine.log[-1].time_ns
    zero = machine.do(op.CopyFile("/a", "/c", mode=0, mtime_ns=0))
    assert (zero.mode, zero.mtime_ns) == (0, 0)


def test_empty_files_and_empty_appends_leave_nothing_to_keep(machine) -> None:
    machine.do(op.Create("/log"))
    machine.do(op.CopyFile("/log", "/copy"))
    machine.append("/log", 0)
    machine.do(op.Remove("/copy"))

    assert (machine.ask(op.GetUsage()), len(machine.namespace.tables.leaves)) == (op.Usage(0), 1)
    assert machine.append("/log").size == 10


def test_a_file_that_is_composed_itself_may_be_a_part_only_beside_shared_content(machine) -> None:
    for path in ("/a", "/b", "/c"):
        machine.put(path)
    machine.do(op.Compose("/ab", (op.Part("/a"), op.Part("/b"))))
    both = op.Compose("/all", (op.Part("/ab"), op.Part("/c")), mode=0o600, attributes=(("etag", b"x"),))
    chunks = machine.chunks("/ab") + machine.chunks("/c")
    with pytest.raises(BadCommit):
        machine.do(both)
    machine.do(op.CopyFile("/c", "/c"))

    stat = machine.do(both)

    assert (stat.mode, stat.attributes, machine.names()) == (0o600, both.attributes, ["all"])
    assert (machine.chunks("/all"), machine.freed(), totals(machine)) == (chunks, [], (1, 30, 30))


# --- merges
def test_replaced_parts_stay_until_the_last_reader_of_their_version_has_left(machine) -> None:
    first = log_of(machine, 4)
    inode = machine.do(op.Pin("/log"), READERS[0]).stat.inode
    machine.do(machine.merging("/log", 2), 0)
    second = [chunk.chunk for chunk in machine.do(op.Pin("/log"), READERS[1]).chunks]
    machine.do(machine.merging("/log"), 0)

    machine.do(op.Unpin(inode), READERS[0])
    assert machine.freed() == []
    machine.do(op.Unpin(inode), READERS[1])

    assert machine.freed_chunks() == sorted({*first, *second})


def test_a_merge_leaves_copies_and_snapshots_of_the_file_as_they_are(machine) -> None:
    chunks = log_of(machine, 3)
    machine.do(op.CopyFile("/log", "/copy"))
    machine.snapshot("/", "s")
    machine.append("/copy")
    machine.restart()

    machine.do(machine.merging("/log"), 0)

    assert (len(machine.chunks("/log")), machine.freed()) == (1, [])
    assert machine.chunks("/copy")[:3] == machine.chunks("/.snapshots/s/log") == chunks


@pytest.mark.parametrize("restarts", [False, True])
def test_a_merge_changes_no_version_that_only_a_reader_has(machine, restarts) -> None:
    log_of(machine, 3)
    pinned = machine.do(op.Pin("/log"), READERS[0])
    merge = machine.merging("/log")
    machine.do(op.Remove("/log"))
    if restarts:
        machine.restart()

    with pytest.raises(StaleVersion):
        machine.do(merge, 0)

    assert machine.ask(op.GetPinned(pinned.stat.inode)).chunks == pinned.chunks
    machine.end(READERS[0])
    with pytest.raises(NotFound):
        machine.ask(op.GetPinned(pinned.stat.inode))


def test_a_merge_in_the_middle_keeps_the_parts_on_both_sides(machine) -> None:
    old = log_of(machine, 3)
    merge = machine.merging("/log", 1)
    last = log_of(machine, 2)[3:]
    turned = msgspec.structs.replace(merge, parts=merge.parts[::-1])
    with pytest.raises(StaleVersion):
        machine.do(turned, 0)

    machine.do(merge, 0)

    now = machine.chunks("/log")
    assert (now[0], now[2:], machine.namespace.writes.puts) == (old[0], last, {})


@pytest.mark.parametrize("seed", range(6))
def test_totals_and_freed_chunks_are_those_that_names_and_readers_explain(seed) -> None:
    rng = Random(seed)
    machine = SharingMachine()
    pins: dict[int, list[op.Content]] = {reader: [] for reader in READERS}
    freed: list[int] = []
    seen: set[int] = set()

    def path() -> str:
        return rng.choice(("/a", "/b", "/c"))

    def merge(path: str) -> None:
        if machine.ask(op.GetStat(path)).inode in machine.namespace.lifetimes.logs.values():
            machine.do(machine.merging(path, rng.randrange(len(machine.chunks(path)))), 0)

    def leave(reader: int) -> None:
        pins[reader].clear()
        machine.end(reader)

    steps = [
        *[lambda: machine.append(path(), rng.randint(1, 9))] * 4,
        *[lambda: merge(path())] * 2,
        lambda: machine.do(op.CopyFile(path(), path())),
        lambda: machine.do(rng.choice((op.Remove(path()), op.Rename(path(), path()), op.SetMode(path(), 0)))),
        lambda: pins[reader := rng.choice(READERS)].append(machine.do(op.Pin(path()), reader)),
        lambda: leave(rng.choice(READERS)),
        machine.restart,
    ]
    for _ in range(80):
        with suppress(NotFound):
            rng.choice(steps)()
        freed += machine.freed_chunks()
        named = [machine.ask(op.GetContent(f"/{name}")) for name in machine.names(page=9)]
        needed = {chunk.chunk for each in (*named, *pins[2], *pins[3]) for chunk in each.chunks}
        seen |= needed

        assert needed.isdisjoint(freed)
        assert totals(machine)[:2] == (len(named), sum(each.stat.size for each in named))
        assert _unsound(machine.namespace) is None

    for reader in READERS:
        leave(reader)
    machine.all(*(op.Remove(f"/{name}") for name in machine.names()))
    assert (sorted(freed + machine.freed_chunks()), totals(machine)) == (sorted(seen), (0, 0, 0))


# --- snapshots of folders
CHANGES_IN_PLACE = {
    "mode of a file": op.SetMode("/d/e/file", 0),
    "time of a file": op.SetTime("/d/e/file", 1),
    "time through a link": op.SetTime("/d/e/link", 1),
    "time of a folder": op.SetTime("/d/e", 1),
    "time of a link": op.SetLinkTime("/d/e/link", 1),
    "permanent folder": op.MakeFolder("/d/implied", mode=0o700),
    "implied folder": op.RemoveKey("/d/e", is_folder=True),
    "attributes": op.Compose("/d/e/file", (op.Part("/d/e/file"),), attributes=(("etag", b"x"),)),
    "part that leaves": op.Compose("/out", (op.Part("/d/e/file"),), mode=0),
    "folder that leaves": op.Rename("/d/e", "/out"),
    "new name": op.Create("/d/e/new"),
}


@pytest.mark.parametrize("name", CHANGES_IN_PLACE)
@pytest.mark.parametrize("restarts", [False, True])
def test_no_unfinished_snapshot_gets_a_later_change(machine, name, restarts) -> None:
    machine.all(op.MakeFolder("/d/e", parents=True), op.MakeLink("/d/e/link", "file"))
    machine.do(op.Create("/d/implied/file", below="/"))
    machine.put("/d/e/file")
    before = machine.tree("/d")
    machine.all(op.TakeSnapshot("/d", "one"), op.TakeSnapshot("/", "two"))
    if restarts:
        machine.restart()

    machine.do(CHANGES_IN_PLACE[name])
    machine.finish()

    assert machine.tree("/d") != before
    assert machine.tree("/.snapshots/one") == machine.tree("/.snapshots/two/d") == before


def test_a_snapshot_has_the_mode_and_time_of_its_folder_and_changes_no_time_of_the_root(machine) -> None:
    machine.all(op.MakeFolder("/d", mode=0o710), op.Create("/d/a"), op.SetTime("/d", 5), op.SetTime("/", 7))

    machine.snapshot("/d", "s")
    top = machine.ask(op.GetStat("/.snapshots/s"))
    machine.do(op.RemoveSnapshot("s"))
    machine.finish()

    assert (top.mode, top.mtime_ns, machine.ask(op.GetStat("/")).mtime_ns) == (0o710, 5, 7)


@pytest.mark.parametrize("steps", [0, 1, 9])
def test_a_removal_frees_only_its_snapshot_however_far_that_has_come(machine, monkeypatch, steps) -> None:
    monkeypatch.setattr(folder_snapshots, "STEP_WORK", 2)
    machine.put("/d/e/old", below="/")
    machine.snapshot("/", "other")
    machine.put("/d/e/new")
    old, new = machine.chunks("/d/e/old"), machine.chunks("/d/e/new")
    machine.do(op.TakeSnapshot("/d", "s"))
    machine.all(*[op.ContinueSnapshots()] * steps, session=0)
    assert [(each.name, each.is_complete) for each in machine.ask(op.GetSnapshots("s")).items] == [("s", steps == 9)]

    machine.all(op.Remove("/d/e/old"), op.Remove("/d/e/new"), op.RemoveSnapshot("s"), op.TakeSnapshot("/", "s"))
    machine.restart()
    machine.finish()

    assert (machine.freed_chunks(), machine.chunks("/.snapshots/other/d/e/old")) == (new, old)
    assert (machine.names("/.snapshots"), machine.names("/.snapshots/s")) == (["other", "s"], [])
    assert (_unsound(machine.namespace), _unfinished_snapshots(machine.namespace)) == (None, None)


def test_a_reader_keeps_a_file_of_a_removed_snapshot(machine) -> None:
    chunks = log_of(machine, 2)
    machine.snapshot("/", "s")
    machine.do(op.Pin("/.snapshots/s/log"), READERS[0])
    machine.all(op.Remove("/log"), op.RemoveSnapshot("s"))
    machine.finish()
    assert machine.freed() == []
    machine.restart()
    assert totals(machine) == (0, 0, 20)

    machine.end(READERS[0])

    assert (machine.freed_chunks(), totals(machine)) == (chunks, (0, 0, 0))


@pytest.mark.parametrize(("limit", "steps"), [("UNFINISHED_MAX", False), ("SNAPSHOTS_MAX", True)])
def test_snapshots_are_taken_up_to_their_limits(machine, monkeypatch, limit, steps) -> None:
    monkeypatch.setattr(folder_snapshots, limit, 2)
    machine.all(op.TakeSnapshot("/", "a"), op.TakeSnapshot("/", "b"))
    if steps:
        machine.finish()
    with pytest.raises(TooMany):
        machine.do(op.TakeSnapshot("/", "c"))

    machine.do(op.RemoveSnapshot("a") if steps else op.ContinueSnapshots(), 0)
    machine.do(op.TakeSnapshot("/", "c"))

    assert [each.name for each in machine.ask(op.GetSnapshots()).items][-2:] == ["b", "c"]


def test_each_step_of_a_stored_log_does_the_same_work_as_when_it_was_written(machine, monkeypatch) -> None:
    """A name counts once, a file once for each part, and a freed chunk once more. Replicas must agree on that."""
    assert folder_snapshots.STEP_WORK == 512
    monkeypatch.setattr(folder_snapshots, "STEP_WORK", 4)
    log_of(machine, 3)
    machine.all(op.Rename("/log", "/a"), *(op.Create(f"/{name}") for name in "bcdefg"), op.TakeSnapshot("/", "s"))
    copied = []
    for _ in range(3):
        machine.do(op.ContinueSnapshots(), 0)
        copied += [(each.files, each.is_complete) for each in machine.ask(op.GetSnapshots()).items]
    machine.all(op.Remove("/a"), op.RemoveSnapshot("s"))
    left = []
    for _ in range(3):
        machine.do(op.ContinueSnapshots(), 0)
        left.append(len(machine.namespace.tables.leaves))

    assert (copied, left) == ([(1, False), (5, False), (7, True)], [12, 8, 6])
    assert not machine.namespace.folder_snapshots.is_busy


def test_only_a_link_has_the_time_of_a_link(machine) -> None:
    machine.all(op.Create("/file"), op.MakeFolder("/folder"))

    outcomes = machine.all(*(op.SetLinkTime(path, 1) for path in ("/file", "/folder", "/none")))

    assert [each.error for each in outcomes] == [NotFound.wire] * 3


def test_a_folder_that_becomes_permanent_uses_up_an_inode_as_in_older_logs(machine) -> None:
    before = machine.do(op.Create("/d/a", below="/")).inode
    machine.do(op.MakeFolder("/d"))
    with pytest.raises(AlreadyExists):
        machine.do(op.MakeFolder("/d"))

    assert machine.do(op.Create("/b")).inode == before + 2


# --- the stored state
def test_a_stored_state_is_of_its_moment_while_content_gains_and_loses_its_references(machine, monkeypatch) -> None:
    monkeypatch.setattr(snapshots, "PART_SIZE", 16)  # so the catalog needs several parts
    log_of(machine, 3)
    machine.put("/a")
    machine.all(op.CopyFile("/a", "/b"), op.TakeSnapshot("/", "unfinished"))
    digest = machine.namespace.digest()

    parts = machine.namespace.snapshot()
    machine.do(machine.merging("/log"), 0)
    machine.do(op.Remove("/a"))
    machine.finish()
    machine.do(op.RemoveSnapshot("unfinished"))
    machine.finish()
    machine.namespace = restored(list(parts))

    assert machine.namespace.digest() == digest
    machine.finish()
    assert (machine.names("/.snapshots/unfinished"), len(machine.chunks("/log"))) == (["a", "b", "log"], 3)


SEALED = op.SealedChunk(1, 0, 1, ("s0",))
NEW_CHANGES = [
    op.CopyFile("/a", "/b"),
    op.Append(9, "/a", 0, 0, ()),
    op.MergeParts(9, (9,), 9, SEALED),
    op.TakeSnapshot("/", "s"),
    op.RemoveSnapshot("s"),
    op.ContinueSnapshots(),
    op.SetLinkTime("/l", 0),
]


@pytest.mark.parametrize("change", NEW_CHANGES, ids=lambda change: type(change).__name__)
def test_each_new_change_waits_for_all_replicas_and_then_shuts_out_older_versions(change) -> None:
    machine = Machine()

    def stored_format() -> int:
        machine.namespace = machine.restored()
        first, *_ = machine.namespace.snapshot()
        return snapshots.decode_head(first).format

    with pytest.raises(NotUpgraded):
        machine.do(change, 0)
    assert stored_format() == 2
    machine.do(op.AllowSharing(), 0)
    assert stored_format() == 2

    _, outcome = machine.all(op.Create("/a"), change, session=0)

    assert getattr(outcome, "error", "") != NotUpgraded.wire
    assert stored_format() == (2 if isinstance(change, op.SetLinkTime) else 3)


@pytest.mark.parametrize("change", [op.ContinueSnapshots(), op.MergeParts(9, (9,), 9, SEALED)])
def test_no_client_may_take_a_step_of_the_leader(machine, change) -> None:
    with pytest.raises(Refused, match="only the metadata server"):
        machine.do(change)


# --- what operators see
def test_a_problem_of_shared_content_is_named_by_each_file_that_has_it(machine) -> None:
    machine.put("/a")
    machine.snapshot("/", "s")
    machine.all(op.CopyFile("/a", "/b"), op.TakeSnapshot("/", "unfinished"), op.Remove("/a"))
    machine.do(op.Lost("s0"), 0)

    paths = {each.path for each in machine.ask(op.GetProblems()).problems}

    assert paths == {"/b", "/.snapshots/s/a", "/.snapshots/unfinished/a"}


def test_a_page_of_shares_ends_at_the_most_names_or_the_most_parts(machine, monkeypatch) -> None:
    monkeypatch.setattr("nodes.files.metaserver.namespace.PAGE_SIZE_MAX", 3)
    log_of(machine, 3)
    for name in "mnop":
        machine.put(f"/{name}", 1)

    pages = [machine.ask(op.GetShares("/", after)) for after in (b"", b"log", b"o")]

    assert [(each.own, len(each.shared), each.cursor) for each in pages] == [(0, 3, b"log"), (3, 0, b"o"), (1, 0, b"")]
    monkeypatch.setattr("nodes.files.metaserver.namespace.PAGE_SIZE_MAX", 4)
    assert machine.ask(op.GetShares("/")).cursor == b"o"


@pytest.mark.parametrize(
    ("usage", "has_line"),
    [
        (None, False),
        (op.Usage(7), False),
        (op.Usage(10, is_shared=True), False),
        (op.Usage(7, is_shared=True), True),
        (op.Usage(10, snapshots=1), True),
    ],
)
def test_df_shows_the_stored_bytes_only_if_snapshots_or_shared_content_explain_them(machine, usage, has_line) -> None:
    machine.put("/a")

    assert ("stored for" in cli_output.space_lines(machine.ask(op.GetSpace()), None, usage)[-1]) == has_line
