"""Lasting ids, owners, times and locks in the namespace, and the upgrade that allows them."""

from __future__ import annotations

import random
from typing import Any

import msgspec
import pytest

from nodes.files import operations as op
from nodes.files.invariants import ids_lead_to_their_files
from nodes.files.messages import (
    AlreadyExists,
    BadCommit,
    BadPath,
    FileGone,
    IsAFolder,
    LockLost,
    NotAFolder,
    NotEmpty,
    NotUpgraded,
    OtherEra,
    OtherVersion,
    ReadOnly,
    TooMany,
)
from nodes.files.metaserver import locks, snapshots
from nodes.files.metaserver.tables import ROOT
from tests.nodes.files.conftest import System
from tests.nodes.files.machine import CLIENT, restored
from tests.nodes.files.test_sharing import SharingMachine
from tests.nodes.files.test_snapshots import Busy
from zactor.errors import Corrupt, Refused
from zactor.message import encode

pytestmark = pytest.mark.costly

ANY = op.Guard()
PLAIN = op.Settings()
OTHER = 2
"""The session of another mount."""


class IdMachine(SharingMachine):
    def __init__(self) -> None:
        super().__init__()
        self.do(op.AllowIds(), 0)

    def stat(self, path: str) -> op.Stat:
        return self.ask(op.GetStat(path, follow=False))

    def store(self, lasting_id: int, guard: op.Guard = ANY, session: int = CLIENT, **more: Any) -> op.Stat:
        commit = self.written(10, "", session)
        written = op.Written(commit.inode, commit.size, commit.checksum, commit.chunks)
        return self.do(op.StoreFile(guard, lasting_id, written, PLAIN, **more), session)

    def lock(self, session: int, kind: Any, *ends: int, owner: int = 1) -> op.FileLock | None:
        return self.do(op.SetLock(ANY, 9, op.FileLock(owner, kind, *ends, is_flock=not ends)), session).conflict


@pytest.fixture
def machine() -> IdMachine:
    return IdMachine()


# --- ids
def test_an_id_stays_through_puts_appends_renames_and_restarts(machine) -> None:
    machine.do(op.MakeFolder("/d"))
    first = machine.put("/a")
    machine.put("/part")
    steps = [
        lambda: machine.put("/a"),
        lambda: machine.append("/a"),
        lambda: machine.append("/a"),
        lambda: machine.do(op.Create("/a", replace=True)),
        lambda: machine.do(op.Compose("/a", (op.Part("/part"),))),
        lambda: machine.do(op.Compose("/a", (op.Part("/a"),), attributes=(("a", b""),))),
        lambda: machine.store(first.id),
        lambda: machine.store(first.id, is_append=True),
    ]
    for step in steps:
        stored = step()
        machine.do(op.Rename("/a", "/d/b"))
        machine.restart()
        found = machine.ask(op.GetEntry(0, first.id))
        machine.do(op.Rename("/d/b", "/a"))

        assert (stored.id, found.stat.inode, found.stat.name) == (first.id, stored.inode, "b")
        assert found.folder == machine.stat("/d").id


def test_a_copy_a_file_of_a_snapshot_and_a_file_that_takes_the_name_are_other_files(machine) -> None:
    machine.do(op.MakeFolder("/d"))
    ids = [machine.put("/d/a").id, machine.put("/b").id]
    ids.append(machine.do(op.CopyFile("/d/a", "/b")).id)
    machine.snapshot("/d", "s")
    ids.append(machine.stat("/.snapshots/s/a").id)
    machine.do(op.Rename("/b", "/d/a"))
    assert machine.stat("/d/a").id == ids[2]
    machine.do(op.Remove("/d/a"))
    ids.append(machine.put("/d/a").id)

    assert len(set(ids)) == len(ids)
    assert [machine.ask(op.GetEntry(0, each)).stat is None for each in ids] == [True, True, True, False, False]
    with pytest.raises(FileGone):
        machine.store(ids[0])


def test_only_appends_keep_the_origin(machine) -> None:
    put = machine.put("/a")
    origins = [machine.append("/a").origin, machine.append("/a").origin, machine.put("/a").origin]

    assert [each == put.origin for each in origins] == [True, True, False]


@pytest.mark.parametrize("seed", range(6))
def test_ids_lead_to_their_files_after_any_changes_and_come_back_from_a_snapshot(seed) -> None:
    busy = Busy(seed)
    machine = busy.machine
    busy.run(60)
    machine.do(op.AllowIds(), 0)
    gone: set[int] = set()
    for step in range(40):
        before = set(machine.namespace.tables.keys_by_id)
        frozen = machine.namespace.snapshot()
        digest = machine.namespace.digest()
        busy.run(5)
        machine.all(op.CopyFile(busy.known(), busy.path()), op.TakeSnapshot("/a", str(step % 2)))
        machine.all(op.Append(*msgspec.structs.astuple(machine.written(9, busy.known()))))
        machine.all(op.RemoveSnapshot(str(step % 5)), op.ContinueSnapshots(), session=0)
        tables = machine.namespace.tables
        gone |= before - tables.keys_by_id.keys()

        assert restored(list(frozen)).digest() == digest
        assert ids_lead_to_their_files(machine.namespace) is None
        assert gone.isdisjoint(tables.keys_by_id)
        again = machine.restored().tables
        assert (again.keys_by_id, again.subfolders, again.folder_facts) == (
            tables.keys_by_id,
            tables.subfolders,
            tables.folder_facts,
        )


def test_the_check_of_ids_finds_one_that_is_lost_or_given_twice(machine) -> None:
    first = machine.put("/a")
    machine.put("/b")
    second = machine.put("/b")
    tables = machine.namespace.tables
    tables.set_facts(second.inode, msgspec.structs.replace(tables.facts(second.inode), id=first.id))

    assert "id" in ids_lead_to_their_files(machine.namespace)


# --- owners and times
def test_each_change_sets_ctime_and_only_a_new_name_sets_the_time_of_the_folder(machine) -> None:
    machine.do(op.MakeFolder("/d"))
    file = machine.put("/d/a", mtime_ns=5)
    machine.do(op.SetTime("/d", 7))
    ctime_ns = file.ctime_ns
    for step in (
        lambda: machine.do(op.SetMode("/d/a", 0o600)),
        lambda: machine.do(op.SetTime("/d/a", 5)),
        lambda: machine.do(op.SetSettings(ANY, file.id, op.Settings(owner=3, group=4))),
        lambda: machine.put("/d/a", mtime_ns=5),
        lambda: machine.append("/d/a", mtime_ns=5),
    ):
        step()
        stat = machine.stat("/d/a")
        assert (stat.ctime_ns > ctime_ns, stat.mtime_ns, machine.stat("/d").mtime_ns) == (True, 5, 7)
        ctime_ns = stat.ctime_ns

    machine.snapshot("/d", "s")
    machine.do(op.Rename("/d/a", "/d/b"))

    moved = machine.stat("/d/b")
    kept = machine.stat("/.snapshots/s/a")
    assert (moved.ctime_ns > ctime_ns, moved.owner, moved.group, moved.mode) == (True, 3, 4, 0o600)
    assert machine.stat("/d").mtime_ns == machine.stat("/d").ctime_ns == moved.ctime_ns
    assert (kept.ctime_ns, kept.owner, kept.is_read_only) == (ctime_ns, 3, True)


def test_times_are_those_of_the_day_while_the_clock_of_the_log_catches_up(machine) -> None:
    now_ns = (len(machine.log) + 1) * 1_000
    machine.do(op.SetClock(now_ns + 2_000), 0)
    machine.restart()

    times_ns = [machine.do(op.Create(f"/{index}")).mtime_ns - now_ns for index in range(1, 41)]

    assert times_ns[16] == 2_000 + 16_000, "17 units of the log's clock are 16 of the day"
    assert times_ns[33:] == list(range(34_000, 41_000, 1_000)), "from then on the clocks agree"


def test_a_file_has_the_time_of_day_after_the_metadata_server_was_down_for_long() -> None:
    system = System(servers=2)
    system.run(1)
    system.kill("metadata")
    system.run(300)
    system.restart("metadata")
    system.run(20)

    (stat,) = system.change(op.Create("/a"))

    assert abs(system.actors()["metadata"].wall_ns() - stat.ctime_ns) < 10**8


def test_a_special_file_is_an_empty_file_to_others_and_content_makes_it_another_file(machine) -> None:
    place = op.Place(ROOT, "disk")
    made = machine.do(op.MakeEntry(ANY, place, "file", op.Settings(0o660, 1, 6), special="block", device=0x801))
    machine.restart()

    assert machine.stat("/disk") == made
    assert (made.kind, made.size, made.special, made.device, made.group) == ("file", 0, "block", 0x801, 6)
    with pytest.raises(BadCommit):
        machine.store(made.id)
    replaced = machine.put("/disk")
    assert (replaced.special, replaced.id == made.id) == ("", False)


def test_a_folder_counts_its_folders_and_a_link_may_have_long_names(machine) -> None:
    machine.do(op.MakeFolder("/d/a", parents=True))
    machine.do(op.MakeFolder("/d/b"))
    machine.do(op.MakeLink("/d/link", "x" * 300))
    machine.do(op.Rename("/d/a", "/d/b"))

    assert (machine.stat("/").folders, machine.stat("/d").folders) == (1, 1)


# --- requests by id
def test_requests_by_id_are_refused_with_the_cause_and_change_nothing(machine) -> None:
    machine.put("/d/f", below="/")
    folder = machine.stat("/d").id
    file = machine.stat("/d/f")
    machine.snapshot("/d", "s")
    kept = machine.stat("/.snapshots/s")
    free = machine.do(op.ReserveIds(ANY, 1)).first
    refusals = [
        (AlreadyExists, op.MakeEntry(ANY, op.Place(folder, "f"), "folder", PLAIN)),
        (NotAFolder, op.MakeEntry(ANY, op.Place(file.id, "x"), "file", PLAIN)),
        (FileGone, op.MakeEntry(ANY, op.Place(free, "x"), "file", PLAIN)),
        *((BadPath, op.MakeEntry(ANY, op.Place(folder, name), "file", PLAIN)) for name in ("", "a/b", "..", "x" * 256)),
        (BadPath, op.MakeEntry(ANY, op.Place(folder, "link"), "link", PLAIN)),
        (ReadOnly, op.MakeEntry(ANY, op.Place(kept.id, "x"), "file", PLAIN)),
        (ReadOnly, op.SetSettings(ANY, kept.id, op.Settings(0))),
        (NotAFolder, op.RemoveEntry(ANY, op.Place(folder, "f"), is_folder=True)),
        (IsAFolder, op.RemoveEntry(ANY, op.Place(ROOT, "d"))),
        (NotEmpty, op.RemoveEntry(ANY, op.Place(ROOT, "d"), is_folder=True)),
        (OtherVersion, op.RemoveEntry(ANY, op.Place(folder, "f"), expected=free)),
        (OtherVersion, op.StoreFile(ANY, file.id, None, PLAIN, expected=free)),
        (BadCommit, op.StoreFile(ANY, folder, None, PLAIN)),
        (BadCommit, op.StoreFile(ANY, file.id, None, PLAIN, is_append=True)),
        *(
            (BadCommit, op.StoreFile(ANY, bad, None, PLAIN, place=op.Place(ROOT, "x")))
            for bad in (1, file.id, free + 1)
        ),
        (FileGone, op.PinFile(ANY, folder)),
        (Refused, op.SetLock(ANY, file.id, op.FileLock(1, "shared", 5, 4))),
        (OtherEra, op.ReserveIds(op.Guard(era=123), 1)),
    ]
    digest = machine.namespace.digest()

    for error, change in refusals:
        with pytest.raises(error):
            machine.do(change)

    assert machine.namespace.digest() == digest
    assert machine.store(free, place=op.Place(ROOT, "x")).id == free


def test_a_rewind_begins_an_era_and_ends_all_locks(machine) -> None:
    file = machine.put("/a")
    era = machine.ask(op.GetEntry(0, ROOT)).era
    machine.lock(CLIENT, "exclusive")

    machine.namespace.rewound(1 << 36)

    with pytest.raises(OtherEra):
        machine.ask(op.GetEntry(era, file.id))
    with pytest.raises(LockLost):
        machine.store(file.id, op.Guard(0, CLIENT, era))
    assert machine.lock(OTHER, "exclusive") is None


# --- locks
def test_a_lock_outlives_a_restart_and_ends_with_its_session_whose_successor_cannot_commit(machine) -> None:
    file = machine.put("/a")
    guard = op.Guard(0, CLIENT, machine.namespace.superblock.era)
    assert machine.lock(CLIENT, "exclusive") is None
    machine.restart()
    assert machine.lock(OTHER, "shared").session == CLIENT
    assert machine.lock(OTHER, "exclusive", 0, 9) is None, "fcntl does not see flock"
    machine.store(file.id, guard)

    machine.end(CLIENT)

    assert machine.lock(OTHER, "exclusive") is None
    with pytest.raises(LockLost):
        machine.store(file.id, guard, session=3)


@pytest.mark.parametrize("seed", range(4))
def test_ranges_agree_with_a_lock_for_each_byte(seed) -> None:
    rng = random.Random(seed)
    table = locks.LockTable()
    held: dict[tuple[int, int], str] = {}  # by owner and byte
    for _ in range(300):
        owner = rng.randrange(3)
        start = rng.randrange(16)
        wanted = op.FileLock(owner, rng.choice(("none", "shared", "exclusive")), start, rng.randrange(start, 16))
        span = range(wanted.start, wanted.end + 1)
        rivals = {kind for (other, byte), kind in held.items() if other != owner and byte in span}
        is_free = wanted.kind == "none" or not rivals or {wanted.kind, *rivals} == {"shared"}
        assert (table.conflict(1, wanted) is None) == is_free
        if is_free:
            table.set(1, wanted)
            held |= {(owner, byte): wanted.kind for byte in span}
            held = {key: kind for key, kind in held.items() if kind != "none"}
        found = [lock for _, lock in table.all()]
        assert held == {(each.owner, byte): each.kind for each in found for byte in range(each.start, each.end + 1)}
        assert len(found) == sum(held.get((who, byte - 1)) != kind for (who, byte), kind in held.items())


def test_locks_have_limits_and_can_always_be_given_up(machine, monkeypatch) -> None:
    monkeypatch.setattr(locks, "FILE_LOCKS_MAX", 2)
    monkeypatch.setattr(locks, "SESSION_FILES_MAX", 1)
    machine.lock(CLIENT, "shared", 0, 0)
    machine.lock(CLIENT, "shared", 2, 2)

    with pytest.raises(TooMany, match="too many locks"):
        machine.lock(CLIENT, "shared", 4, 4)
    with pytest.raises(TooMany, match="can lock at most 1"):
        machine.do(op.SetLock(ANY, 10, op.FileLock(1, "shared")))
    machine.do(op.DropLocks(ANY))
    assert not machine.namespace.locks


# --- the upgrade
def test_before_the_upgrade_all_is_as_in_0_4_and_then_an_old_file_has_its_inode_as_id(monkeypatch) -> None:
    machine = SharingMachine()
    machine.put("/a")
    old = machine.append("/a")
    assert len(msgspec.msgpack.decode(machine.answers[-1])[0]) == 11, "the tag, and the ten fields of 0.4"
    assert machine.ask(op.GetStat("/")).mtime_ns == old.mtime_ns
    assert snapshots.decode_head(next(iter(list(machine.namespace.snapshot())))).format == 3
    (denied,) = machine.all(op.MakeFolder("/d"), op.ReserveIds(ANY, 1))
    assert (denied.error, machine.names()) == (NotUpgraded.wire, ["a"]), "0.4 cannot decode any change of that body"
    with pytest.raises(NotUpgraded):
        machine.ask(op.GetEntry(0, ROOT))
    with pytest.raises(Refused, match="only the metadata server"):
        machine.do(op.AllowIds())
    machine.restart()

    machine.do(op.AllowIds(), 0)

    found = machine.ask(op.GetStat("/a"))
    assert (old.id, found.id, found.ctime_ns, found.owner) == (0, old.inode, old.mtime_ns, None)
    assert machine.put("/a").id == old.inode
    parts = list(machine.namespace.snapshot())
    monkeypatch.setattr(snapshots, "FORMAT", 3)
    with pytest.raises(Corrupt, match="format 4"):
        restored(parts)


def test_ids_wait_until_each_replica_has_shown_its_version(monkeypatch) -> None:
    with monkeypatch.context() as older:
        older.setattr("nodes.files.metaserver.upgrading.ASK_IDS", encode(("unknown",)))  # refused, as by version 0.4
        system = System(servers=2, replicas=3)
        assert system.append("/log", b"a").id == 0
    system.run(3)

    assert system.append("/log", b"a").id > 0
    assert {system.actors()[name].namespace.stored_format for name in system.metadata} == {5}
