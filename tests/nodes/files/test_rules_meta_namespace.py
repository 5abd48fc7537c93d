"""Rules of the namespace at their borders: what is refused, which times and ids a change gives, and what is stored."""

from __future__ import annotations

import pickle
from random import Random
from typing import Any

import msgspec
import pytest

from nodes.files import operations as op
from nodes.files.messages import (
    CHUNKS_MAX,
    AlreadyExists,
    BadCommit,
    BadPath,
    LeaseExpired,
    NoRoom,
    NotAFolder,
    NotFound,
    NotUpgraded,
    StaleVersion,
    TooMany,
    WrongVolume,
    chunk_id,
)
from nodes.files.metaserver import by_id, folder_snapshots, keyorder, locks, namespace, snapshots, splicing, tree
from nodes.files.metaserver.formats import FORMAT
from nodes.files.metaserver.inodes import ChunkVerdict
from nodes.files.metaserver.migrate import bring_over
from nodes.files.metaserver.open_files import Writes
from nodes.files.metaserver.placement import footprint
from nodes.files.metaserver.superblock import CLOCK_STEP, INODES_MAX, ORIGIN_SHIFT
from nodes.files.metaserver.tables import ROOT
from tests.nodes.files.machine import MIB, Machine, restored
from tests.nodes.files.test_former import LOG, MACHINE, NODE, Former
from tests.nodes.files.test_ranges import RangeMachine
from tests.nodes.raft.disks import run
from zactor.errors import Corrupt, Refused
from zactor.message import encode
from zactor.system.checksum import crc32c

ANY = op.Guard()
PLAIN = op.Settings()


class NewMachine(RangeMachine):
    def stat(self, path: str) -> op.Stat:
        return self.ask(op.GetStat(path, follow=False))

    @property
    def last_ns(self) -> int:
        """The time of the last change."""
        return self.log[-1].time_ns

    def keys(self, *fields: Any, **more: Any) -> list[str]:
        return [each.name for each in self.ask(op.GetKeys("/", *fields, **more)).items]


@pytest.fixture
def machine() -> NewMachine:
    machine = NewMachine()
    machine.upgrade()
    return machine


# --- beside older replicas
def states_of_a_story(upgrade: op.Change) -> tuple[int, int]:
    """Return the digest after some changes, and a checksum of their outcomes and of a listing."""
    machine = Machine()
    machine.servers("a", "b", "c")
    machine.do(upgrade, 0)
    for path, size in (("/d/1", 10), ("/d/2", 2 * MIB), ("/d/3", 10), ("/d/4", 10)):
        machine.put(path, size, below="/")
    machine.put("/old", mtime_ns=5, attributes=(("type", b"text"),))
    machine.do(op.Compose("/whole", (op.Part("/d/3"), op.Part("/d/4"))))
    machine.all(op.MakeFolder("/d"), op.MakeFolder("/d/empty"), op.SetMode("/d/1", 0o600), op.Pin("/d/2"))
    if isinstance(upgrade, op.AllowIds):
        machine.all(op.TakeSnapshot("/", "kept"), op.TakeSnapshot("/d", "open"))
        machine.do(op.SetMode("/d/empty", 0o700))
        machine.do(op.PinFile(op.Guard(), machine.ask(op.GetStat("/old")).id))
    else:
        machine.answers.append(machine.namespace.query(encode(op.GetKeys("/", delimiter=b"/"))))
    return machine.namespace.digest(), crc32c(b"".join(machine.answers))


@pytest.mark.parametrize(
    ("upgrade", "of_0_5"),
    [
        (op.Where(), (0x901C9D1643709DB8, 0xAD1EB724)),
        (op.AllowSharing(), (0x0488D72F23D2758E, 0x80F021B5)),
        (op.AllowIds(), (0x2F8075FCF38A935E, 0xD1EBEA3B)),
    ],
)
def test_until_the_format_is_allowed_state_and_outcomes_have_the_bytes_of_version_0_5(upgrade, of_0_5) -> None:
    assert states_of_a_story(upgrade) == of_0_5


@pytest.mark.parametrize("volume", [2, 99])  # the first is the index at which ids are allowed
def test_an_era_begins_with_the_first_permission_of_ids_and_after_that_only_with_a_rewind(volume) -> None:
    machine = Machine()
    machine.do(op.Format(volume), 0)
    machine.namespace.rewound(50)
    with pytest.raises(NotUpgraded):
        machine.ask(op.GetEntry(0, ROOT))
    eras = []
    for _ in range(2):
        machine.do(op.AllowIds(), 0)
        eras.append(machine.ask(op.GetEntry(0, ROOT)).era)
    machine.namespace.rewound(60)

    assert eras[0] == eras[1] != machine.ask(op.GetEntry(0, ROOT)).era


@pytest.mark.parametrize(("index", "inode"), [(INODES_MAX - 1, INODES_MAX - 1), (INODES_MAX, INODES_MAX // CLOCK_STEP)])
def test_a_leader_skips_inodes_by_its_index_or_by_the_clock_once_that_is_too_large(machine, index, inode) -> None:
    machine.namespace.superblock.lead(index)

    assert machine.do(op.Create("/a")).inode == inode


def test_chunks_are_foreign_from_just_below_the_origin_and_from_the_next_inode_on(machine) -> None:
    machine.namespace.take_origin(100 << ORIGIN_SHIFT)
    machine.do(op.Lead(), 0)
    last = machine.do(op.Create("/a")).inode

    verdicts = [machine.namespace.inodes.verdict("s0", chunk_id(inode, 0), 1, 1) for inode in (99, 100, last, last + 1)]

    assert verdicts == [ChunkVerdict.FOREIGN, ChunkVerdict.GARBAGE, ChunkVerdict.GARBAGE, ChunkVerdict.FOREIGN]


@pytest.mark.parametrize(
    ("gap", "text"),
    [
        ("journal", "journal.2 is missing"),
        (1, "6 comes directly after change 4"),
        (-1, "4 comes directly after change 4"),
    ],
)
def test_a_former_folder_with_a_gap_is_not_converted(gap, text) -> None:
    former = Former()
    run(former.live(with_snapshot=False))
    if gap == "journal":
        run(former.begin(3))
    else:
        former.index += gap
        run(former.log(former.change(2, 3, op.Create("/late"))))

    with pytest.raises(Corrupt, match=text):
        run(bring_over(former.disk, MACHINE, NODE, Random(1), LOG))


def test_a_snapshot_keeps_the_owner_of_the_root_and_is_refused_with_a_short_column(machine) -> None:
    root = machine.do(op.SetSettings(ANY, ROOT, op.Settings(owner=7)))
    machine.restart()
    assert (machine.stat("/"), root.owner) == (root, 7)
    machine.put("/a")
    *first, last = machine.namespace.snapshot()

    with pytest.raises(Corrupt, match="unequal numbers of names"):
        restored([*first, encode(msgspec.structs.replace(snapshots.decode_part(last), records=[]))])


# --- refusals
@pytest.mark.parametrize(
    ("change", "error", "text"),
    [
        (op.RemoveKey("/", is_folder=True), NotFound, "/: it does not refer to a folder"),
        (op.RemoveKey("/f", is_folder=True), NotFound, "/f: it does not refer to a folder"),
        (op.TakeSnapshot("/", ".."), BadPath, "cannot be the name of a snapshot"),
        (op.RemoveKey("/d"), NotFound, "/d: it does not refer to a file"),
        (op.RemoveEntry(ANY, op.Place(ROOT, "none")), NotFound, "there is no file or folder none"),
        (op.Create("/dangling", replace=True, below="/"), NotFound, "'x' in the path /dangling does not exist"),
    ],
)
def test_a_refusal_names_its_cause_and_changes_nothing(machine, change, error, text) -> None:
    machine.all(op.Create("/f"), op.MakeFolder("/d"), op.MakeLink("/dangling", "x/y"))
    before = machine.namespace.digest()

    with pytest.raises(error, match=text):
        machine.do(change)

    assert machine.namespace.digest() == before


@pytest.mark.parametrize("step", [-1, 1])
def test_a_change_with_a_number_that_is_off_by_one_is_refused_and_changes_nothing(machine, step) -> None:
    machine.do(op.Format(5), 0)
    (inode,) = machine.do(op.Begin((MIB + 5,)), 2).inodes
    machine.do(op.Allocate(inode, 1, 5), 2)
    machine.all(*[op.Rechain(inode, index, 1, ("s0", "s1")) for index in (0, 1)], session=2)
    before = machine.namespace.digest()

    def commit(size: int = MIB + 5, first_size: int = MIB, version: int = 2) -> op.Commit:
        chunks = tuple(op.SealedChunk(each, 7, version, ("s0", "s1")) for each in (first_size, 5))
        return op.Commit(inode, "/a", size, 0, chunks)

    machine.do(op.Abandon(inode), 2 + step)
    for change, session, error in (
        (commit(), 2 + step, LeaseExpired),
        (commit(size=MIB + 5 + step), 2, BadCommit),
        (commit(size=MIB + 5 + step, first_size=MIB + step), 2, BadCommit),
        (commit(version=2 + step), 2, BadCommit),
        (op.Rechain(inode, 0, 2 + step, ()), 2, StaleVersion),
        (op.Format(5 + step), 0, AlreadyExists),
        (op.AllowFormat(FORMAT + step), 0, Refused),
        (op.Report("s0", 100 + step, "", 9, 1, 8), 0, WrongVolume),
        (op.Report("s1", 101 + step, "", 9, 1, 8), 0, WrongVolume),
        (op.Report("s0", 101, "", 9, 0, 9) if step > 0 else op.Report("s1", 100, "", 9, 0, 9), 0, WrongVolume),
    ):
        with pytest.raises(error):
            machine.do(change, session)

    assert machine.namespace.digest() == before
    assert machine.do(op.Allocate(inode, CHUNKS_MAX - 1, 1), 2).version == 1
    assert machine.do(commit(), 2).size == MIB + 5


def test_a_chunk_that_moves_and_comes_back_leaves_the_record_of_its_file_as_it_was(machine) -> None:
    inode = machine.put("/a").inode
    servers = machine.content("/a").chunks[0].servers
    before = machine.namespace.digest()

    machine.do(op.Relocate(inode, 0, servers, servers[::-1]), 0)
    machine.do(op.Relocate(inode, 0, servers[::-1], servers), 0)

    assert machine.namespace.digest() == before


def test_a_new_file_cannot_be_an_append(machine) -> None:
    new_id = machine.do(op.ReserveIds(ANY, 1)).first
    put = machine.written(10, "")
    written = op.Written(put.inode, put.size, put.checksum, put.chunks)

    with pytest.raises(BadCommit, match="must refer to an existing file, and to the uploaded data"):
        machine.do(op.StoreFile(ANY, new_id, written, PLAIN, place=op.Place(ROOT, "a"), is_append=True))


def test_a_path_is_too_long_also_if_its_folder_was_just_used(machine) -> None:
    folder = ("/" + "\U0001f600" * 60) * 16
    machine.do(op.Create(f"{folder}/{'a' * 239}", below="/"))

    with pytest.raises(BadPath, match="4097 bytes"):
        machine.do(op.Create(f"{folder}/{'a' * 240}"))


# --- puts and pins
def test_a_put_reserves_its_first_chunk_and_is_refused_if_the_whole_has_no_room() -> None:
    machine = Machine()
    machine.servers("a", "b", room=4 * MIB)
    machine.do(op.Begin((10, None, MIB + 1)))
    assert machine.ask(op.GetSpace()).servers[0].reserved == footprint(10) + 2 * footprint(MIB)

    with pytest.raises(NoRoom):
        machine.do(op.Begin((2 * MIB,)))


def test_a_new_chain_needs_the_present_version_and_may_avoid_an_unknown_server(machine) -> None:
    (inode,) = machine.do(op.Begin((10,))).inodes

    assert machine.do(op.Rechain(inode, 0, 1, ("s0",), 1, ("unknown",))) == op.Placed(2, ("s0", "s1"))
    for index, text in (
        (0, "is at version 2, but the request expects it to be at version 1"),
        (1, "was not allocated"),
    ):
        with pytest.raises(StaleVersion, match=text):
            machine.do(op.Rechain(inode, index, 1, ()))


@pytest.mark.parametrize("is_by_id", [False, True])
@pytest.mark.parametrize("path", ["/a", "/plain"])
def test_the_pins_of_one_body_list_a_limited_number_of_ranges_or_chunks(machine, monkeypatch, is_by_id, path) -> None:
    monkeypatch.setattr(namespace, "CHUNKS_MAX", 6)
    machine.put("/plain", 3 * MIB)
    machine.put("/a", 100)
    machine.splice("/a", (50, 1))
    pin = op.PinFile(ANY, machine.stat(path).id, reads_ranges=True) if is_by_id else op.Pin(path, reads_ranges=True)

    assert [isinstance(each, op.Denied) for each in machine.all(pin, pin, pin)] == [False, False, True]
    with pytest.raises(NotUpgraded, match=r"^the file was written in place"):
        machine.ask(op.GetPinned(machine.stat("/a").inode))


def test_a_scan_stops_at_as_many_chunks_as_names_and_the_shares_of_a_folder_are_those_of_its_files(machine) -> None:
    machine.put("/a", 2 * MIB)
    machine.put("/b", 5)
    machine.all(op.MakeFolder("/d"), op.MakeLink("/link", "a"))

    assert [len(machine.namespace.inodes.scan(b"", limit).chunks) for limit in (2, 3)] == [2, 3]
    assert machine.ask(op.GetShares("/")) == op.Shares(2 * MIB + 5, {}, b"")


def test_nothing_is_remembered_of_a_reader_and_a_folder_that_have_gone(machine) -> None:
    inode = machine.do(op.Create("/d/e/a", below="/")).inode

    machine.all(op.Pin("/d/e/a"), op.Unpin(inode), op.Remove("/d/e/a"))

    assert (machine.namespace.pins.held, machine.namespace.tables.subfolders) == ({}, {})


# --- ids and times
def test_a_session_whose_puts_and_locks_have_ended_takes_no_memory(machine) -> None:
    table = locks.LockTable()
    for kind in ("shared", "none"):
        table.set(1, op.FileLock(1, kind, session=1))
    machine.put("/a")

    assert pickle.dumps(table) == pickle.dumps(locks.LockTable())
    assert pickle.dumps(machine.namespace.writes) == pickle.dumps(Writes(machine.namespace.servers))


def test_the_cache_of_folders_takes_only_short_paths_and_begins_again_when_it_is_full(machine, monkeypatch) -> None:
    monkeypatch.setattr(tree, "KNOWN_FOLDERS_MAX", 2)
    monkeypatch.setattr(tree, "KNOWN_LENGTH_MAX", 3)
    machine.all(*[op.Create(f"/{name}/f", below="/") for name in ("a", "b", "c", "dd")])
    machine.restart()
    sizes = []
    for name in ("a", "dd", "b", "c"):
        machine.stat(f"/{name}/f")
        sizes.append(len(pickle.dumps(machine.namespace.tree)))

    assert sizes[0] == sizes[1] == sizes[3] < sizes[2]


def test_the_ctime_that_a_mount_has_shown_is_kept_unless_the_file_would_not_get_a_later_one(machine) -> None:
    made = machine.do(op.MakeEntry(ANY, op.Place(ROOT, "a"), "file", op.Settings(ctime_ns=50)))

    changes = [op.SetSettings(ANY, made.id, op.Settings(ctime_ns=shown_ns)) for shown_ns in (50, 7, 54)]

    assert [each.ctime_ns for each in (made, *machine.all(*changes))] == [50, 51, 52, 54]


@pytest.mark.parametrize("mtime_ns", [5, 10**18])
def test_a_folder_gets_a_new_time_when_a_name_gets_another_file_and_not_with_a_new_version(machine, mtime_ns) -> None:
    made = machine.put("/a", mtime_ns=mtime_ns)
    made_ns = machine.last_ns
    assert (made.mtime_ns, made.ctime_ns, machine.stat("/").mtime_ns) == (mtime_ns, made_ns, made_ns)

    machine.put("/a")
    assert machine.append("/a", mtime_ns=7).mtime_ns == 7
    assert machine.stat("/").mtime_ns == made_ns

    copy = machine.do(op.CopyFile("/a", "/a"))
    assert (machine.stat("/").mtime_ns, copy.is_read_only) == (machine.last_ns, False)


def test_a_composed_file_has_the_id_of_what_it_replaces_or_of_its_only_part_or_a_new_one(machine) -> None:
    ids = {}
    for name in "abcd":
        machine.put(f"/{name}")
        ids[name] = machine.put(f"/{name}").id

    moved = machine.do(op.Compose("/moved", (op.Part("/a"),)))
    new = machine.do(op.Compose("/new", (op.Part("/moved"), op.Part("/b"))))
    replacing = machine.do(op.Compose("/d", (op.Part("/c"),)))

    assert (moved.id, new.id, replacing.id) == (ids["a"], new.inode, ids["d"])


@pytest.mark.parametrize("mode", [0o754, 0o756])
def test_an_implied_folder_that_is_made_keeps_its_ctime_unless_it_gets_another_mode(machine, mode) -> None:
    machine.all(op.Create("/same/a", below="/"), op.Create("/other/a", below="/"))
    made_ns = machine.last_ns

    machine.all(op.MakeFolder("/same"), op.MakeFolder("/other", mode=mode))

    assert [machine.stat(path).ctime_ns for path in ("/same", "/other")] == [made_ns, machine.last_ns]


def test_a_link_ignores_a_mode_and_leads_from_the_root_if_its_target_is_absolute(machine) -> None:
    folder = machine.do(op.MakeEntry(ANY, op.Place(ROOT, "d"), "folder", PLAIN)).id
    link = machine.do(op.MakeEntry(ANY, op.Place(folder, "link"), "link", op.Settings(0o600, mtime_ns=5), "/d"))

    assert (link.mode, link.mtime_ns, machine.ask(op.GetStat("/d/link")).id) == (0o777, 5, folder)


def test_a_way_ends_at_a_file_and_lists_a_small_folder_if_that_is_wanted(machine, monkeypatch) -> None:
    monkeypatch.setattr(by_id, "WAY_NAMES_MAX", 2)
    machine.all(op.Create("/d/a", below="/"), op.Create("/d/b"))

    def way(names: str, *, wants_names: bool = True) -> tuple[int, str | None]:
        found = machine.ask(op.GetWay(0, ROOT, names, wants_names))
        return len(found.steps), found.names

    assert [way("d"), way("d", wants_names=False), way("d/a/x")] == [(1, "a/b"), (1, None), (2, None)]
    machine.do(op.Create("/d/c"))
    assert way("d") == (1, None)


# --- locks
@pytest.mark.parametrize(("first", "second"), [(1, 2), (2, 1)])
def test_a_refused_lock_is_not_held_and_a_session_takes_only_its_own_locks_along(machine, first, second) -> None:
    def lock(session: int, kind: Any) -> op.FileLock | None:
        return machine.do(op.SetLock(ANY, 9, op.FileLock(1, kind)), session).conflict

    assert [lock(1, "shared"), lock(2, "shared"), lock(3, "exclusive").session] == [None, None, 1]
    machine.end(first)
    assert lock(4, "exclusive").session == second
    machine.end(second)
    assert lock(4, "exclusive") is None


@pytest.mark.parametrize("other", [0, 2])
def test_a_session_at_its_limit_of_locked_files_may_unlock_and_then_lock_another(monkeypatch, other) -> None:
    monkeypatch.setattr(locks, "SESSION_FILES_MAX", 1)
    table = locks.LockTable()
    held = op.FileLock(1, "shared", 5, 9, session=1)
    table.set(1, held)
    table.set(1, op.FileLock(1, "shared", session=other))
    replaced = [table.replaced_by(1, op.FileLock(1, "none", start, session=1)) for start in (9, 10)]
    assert replaced == [[held], []]
    with pytest.raises(TooMany):
        table.set(2, held)

    for file in (2, 1):
        table.set(file, op.FileLock(1, "none", session=1))
    table.set(3, held)

    assert table.on(3) == [held]


# --- keys
def test_an_older_client_is_shown_no_long_and_no_escaped_keys(machine, monkeypatch) -> None:
    monkeypatch.setattr(keyorder, "KEY_SIZE_MAX", 3)
    names = ["abc", "abcd", "\U000f0001"]
    machine.all(*[op.Create(f"/{name}") for name in names])
    assert (machine.keys(), machine.keys(is_complete=True)) == (["abc"], names)

    monkeypatch.setattr(keyorder, "KEY_SIZE_MAX", 4)
    assert machine.keys() == ["abc", "abcd"]
    with pytest.raises(NotAFolder):
        machine.ask(op.GetKeys("/abc"))


def test_keys_go_on_within_a_folder_and_one_that_no_path_reaches_stands_for_its_keys(machine, monkeypatch) -> None:
    machine.all(*[op.Create(path, below="/") for path in ("/a/x", "/a/y", "/a-b", "/b/c/z", "/bb/c/z")])
    assert machine.keys(after=b"a/x") == ["a/y", "b/c/z", "bb/c/z"]
    assert machine.keys(b"b/") == ["b/c/z"]

    monkeypatch.setattr(keyorder, "PATH_SIZE_MAX", 4)

    assert machine.keys(b"b") == ["b/c/z", "bb/c/"]


# --- snapshots of folders
def test_a_snapshot_keeps_its_moment_while_names_change_at_before_and_behind_its_progress(machine, monkeypatch):
    monkeypatch.setattr(folder_snapshots, "STEP_WORK", 2)
    before = {name: machine.put(f"/d/{name}", 1, below="/").size for name in "bdfh"}
    machine.do(op.TakeSnapshot("/d", "then"))
    machine.do(op.ContinueSnapshots(), 0)
    assert machine.ask(op.GetSnapshots()).items[0].files == 2
    for name in "abcdef":
        machine.put(f"/d/{name}", 2)
    machine.finish()

    assert {each.name: each.size for each in machine.ask(op.GetPage("/.snapshots/then")).items} == before
    assert machine.ask(op.GetSnapshots()).items[0].files == 4


def test_a_step_of_a_snapshot_stays_in_its_folder_to_the_last_unit_of_work(machine, monkeypatch) -> None:
    monkeypatch.setattr(folder_snapshots, "STEP_WORK", 3)
    for path, size in (("/d/a/x", 1), ("/d/b", 10), ("/d/c", 100), ("/d/e", 1_000)):
        machine.put(path, size, below="/")
    machine.do(op.TakeSnapshot("/d", "then"))

    machine.do(op.ContinueSnapshots(), 0)

    assert machine.ask(op.GetSnapshots()).items[0].bytes == 110


def test_a_removed_snapshot_is_freed_in_steps_that_count_parts_and_chunks(machine, monkeypatch) -> None:
    for name in "abc":
        machine.put(f"/d/{name}", below="/")
    machine.snapshot("/d", "then")
    machine.all(*[op.Remove(f"/d/{name}") for name in "abc"], op.RemoveSnapshot("then"))
    monkeypatch.setattr(folder_snapshots, "STEP_WORK", 3)

    assert (machine.finish(), len(machine.freed()), machine.ask(op.GetUsage())) == (4, 3, op.Usage(0))


# --- ranges
def test_copies_need_no_join_until_they_are_written_and_are_then_joined_each_by_itself(machine) -> None:
    machine.put("/a", 100)
    machine.all(op.CopyFile("/a", "/b"), op.CopyFile("/a", "/c"))
    machine.restart()
    assert machine.namespace.lifetimes.unmerged == {}
    for path in ("/b", "/c"):
        machine.splice(path, (50, 1))

    machine.do(machine.joining("/b", machine.ranges("/b")), 0)

    assert [len(machine.ranges(path)) for path in ("/b", "/c")] == [1, 3]


@pytest.mark.parametrize(("most", "outcome"), [(4, op.Denied), (5, op.Done)])
def test_a_join_may_leave_a_file_with_the_most_ranges_and_no_more(machine, monkeypatch, most, outcome) -> None:
    machine.put("/a", 100)
    machine.splice("/a", (50, 1))
    join = machine.joining("/a", (machine.ranges("/a")[0].within(10, 20),))
    monkeypatch.setattr(splicing, "RANGES_MAX", most)

    assert isinstance(machine.all(join, session=0)[0], outcome)


def test_a_composed_file_counts_the_holes_of_its_parts(machine) -> None:
    for path in ("/a", "/b"):
        machine.put(path, 10)
        machine.splice(path, size=30)

    assert machine.do(op.Compose("/c", (op.Part("/a"), op.Part("/b")))).hole_size == 40
