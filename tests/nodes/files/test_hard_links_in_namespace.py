"""Hard links together with all else in the namespace: mounts, pins, joins, compositions, snapshots and restarts."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from random import Random
from typing import Any

import msgspec
import pytest

from nodes.files import operations as op
from nodes.files.invariants import _unsound
from nodes.files.messages import BUCKETS, HOLE, BadCommit, NotFound
from nodes.files.metaserver import folder_snapshots, snapshots, tables, tree
from nodes.files.metaserver.tables import ROOT
from tests.nodes.files.machine import apply_to, restored
from tests.nodes.files.test_ranges import RangeMachine
from tests.nodes.files.test_sharing import READER
from zactor.errors import Refused
from zactor.message import decoder, encode

ANY = op.Guard()
ONE = ((b"user.a", b"1"),)


@pytest.fixture
def machine() -> RangeMachine:
    machine = RangeMachine()
    machine.upgrade()
    machine.all(op.MakeFolder("/d/e", parents=True), op.MakeFolder("/f"))
    return machine


def stat_of(machine: RangeMachine, path: str) -> op.Stat:
    return machine.ask(op.GetStat(path, follow=False))


def stats_below(machine: RangeMachine, folder: str = "") -> dict[str, op.Stat]:
    found = {}
    for stat in machine.ask(op.GetPage(folder or "/")).items:
        found[f"{folder}/{stat.name}"] = stat
        if stat.kind == "folder":
            found |= stats_below(machine, f"{folder}/{stat.name}")
    return found


# --- at random
def kept_by_a_snapshot(stats: dict[str, op.Stat], top: str) -> dict[str, Any]:
    """Return, for each path below `top`, the names of its file there, and what a snapshot keeps of the file."""
    inside = {path.removeprefix(top): stat for path, stat in stats.items() if path.startswith(f"{top}/")}
    names = {path: [each for each in inside if inside[each].id == stat.id] for path, stat in inside.items()}
    return {
        path: (names[path], each.size, each.checksum, each.mode, each.mtime_ns, each.ctime_ns, each.xattrs)
        for path, each in inside.items()
    }


def change_at_random(machine: RangeMachine, stats: dict[str, op.Stat], rng: Random) -> None:
    """Make a change of a client, a mount or the leader, which may be refused."""
    folders = {"": ROOT} | {path: stat.id for path, stat in stats.items() if stat.kind == "folder"}
    folder = rng.choice(list(folders))
    place = op.Place(folders[folder], rng.choice("abz"))
    to = f"{folder}/{place.name}"
    leaves = [path for path in stats if path not in folders]
    if not leaves or rng.random() < 0.1:
        machine.put(to, rng.randint(1, 99))
        return
    path = rng.choice(leaves)
    stat = stats[path]
    source = op.Place(folders[path.rpartition("/")[0]], stat.name)
    parts = (op.Part(path), op.Part(rng.choice(leaves)))
    changes = [
        *[op.MakeHardLink(path, to, replace=True), op.LinkEntry(ANY, stat.id, place)] * 4,
        op.Rename(path, to),
        op.Rename(rng.choice(list(stats)), to),
        op.MoveEntry(ANY, source, place),
        op.RemoveEntry(ANY, source),
        op.Compose(to, parts[:1]),
        op.Compose(to, parts),
        op.CopyFile(path, to),
        op.MakeEntry(ANY, place, rng.choice(("file", "link")), op.Settings(), target="nowhere", special="pipe"),
        op.SetXattrs(ANY, stat.id, ((b"user.a", rng.randbytes(rng.choice((1, 300)))),)),
        op.StoreFile(ANY, stat.id, None, op.Settings()),
    ]
    verb = rng.choice(("append", "splice", "splice", "join", "pin", *["other"] * 10))
    if verb == "append":
        machine.append(path, 5)
    elif verb == "splice":
        machine.splice(path, (rng.randint(0, stat.size + 1), 4))
    elif verb == "join" and stat.kind == "file" and getattr(machine.namespace.tables.leaf(stat.inode), "log_id", 0):
        join = machine.joining(path, tuple(each for each in machine.ranges(path) if each.chunk != HOLE))
        machine.splice(rng.choice([each for each in leaves if stats[each].id == stat.id]), (0, 1))
        machine.all(join, op.Abandon(join.inode), session=0)
    elif verb == "pin":
        machine.do(op.Pin(path, reads_ranges=True), READER)
    else:
        machine.do(rng.choice(changes))


def check_counts(machine: RangeMachine, stats: dict[str, op.Stat]) -> None:
    names = Counter(stat.id for stat in stats.values())
    sizes = {stat.id: stat.size for stat in stats.values() if stat.kind == "file"}
    space = machine.ask(op.GetSpace())
    assert [stat.links for stat in stats.values()] == [names[stat.id] for stat in stats.values()]
    assert (space.files, space.bytes) == (len(sizes), sum(sizes.values()))


@pytest.mark.parametrize("seed", range(3))
def test_snapshots_counts_and_a_restarted_replica_stay_right_through_all_changes(machine, monkeypatch, seed) -> None:
    monkeypatch.setattr(folder_snapshots, "STEP_WORK", 3)
    monkeypatch.setattr(tables, "BLOCK_ENTRIES", 2)
    rng = Random(seed)
    stats = stats_below(machine)
    for number in range(8):
        top = rng.choice(["", *(path for path, stat in stats.items() if stat.kind == "folder")])
        kept = kept_by_a_snapshot(stats, top)
        machine.all(op.TakeSnapshot(top or "/", str(number)), op.TakeSnapshot("/", "given up"))
        machine.do(op.ContinueSnapshots(), 0)
        parts = machine.namespace.snapshot()
        read = []
        start = len(machine.log)
        for _ in range(12):
            with suppress(Refused):
                change_at_random(machine, stats, rng)
            machine.do(op.ContinueSnapshots() if rng.random() < 0.2 else op.Where(), 0)
            read += [part for part in [next(parts, None)] if part]
            stats = stats_below(machine)
            check_counts(machine, stats)
        machine.do(op.RemoveSnapshot("given up"))
        machine.finish()

        replica = restored([*read, *parts])
        assert [apply_to(replica, entry) for entry in machine.log[start:]] == machine.answers[start:]
        assert (replica.digest(), _unsound(machine.namespace)) == (machine.namespace.digest(), None)
        place = f"/.snapshots/{number}"
        assert kept_by_a_snapshot(stats_below(machine, place), place) == kept
        machine.all(op.RemoveSnapshot(str(number - 1)))
        if number % 2:
            machine.end(READER)
            machine.end(1)

    machine.all(op.RemoveSnapshot("7"), *map(op.Remove, reversed(stats)))
    machine.finish()
    assert (machine.ask(op.GetUsage()), machine.namespace.tables.leaves) == (op.Usage(0), {})


# --- renames
def test_a_move_reports_only_a_file_that_has_lost_its_last_name_and_frees_that(machine) -> None:
    old = machine.put("/a")
    chunks = machine.chunks("/a")
    machine.do(op.MakeHardLink("/a", "/b"))
    for name, replaced, freed in (("a", 0, []), ("b", old.id, chunks)):
        machine.put("/new")

        moved = machine.do(op.MoveEntry(ANY, op.Place(ROOT, "new"), op.Place(ROOT, name)))

        assert (moved.replaced, machine.freed_chunks()) == (replaced, freed)
    with pytest.raises(NotFound, match="none"):
        machine.do(op.MoveEntry(ANY, op.Place(ROOT, "none"), op.Place(ROOT, "other")))


# --- compositions
@pytest.mark.parametrize("to", ["/part", "/free", "/taken"])
def test_a_composition_of_one_shared_part_has_one_name_and_the_id_of_the_file_that_it_continues(machine, to) -> None:
    machine.put("/part")
    part = machine.append("/part")
    taken = machine.put("/taken")
    before = stat_of(machine, "/")

    made = machine.do(op.Compose(to, (op.Part("/part"),)))

    assert (made.id, made.links, made.size) == (taken.id if to == "/taken" else part.id, 1, 20)
    assert (machine.ask(op.GetEntry(0, made.id)).stat, _unsound(machine.namespace)) == (made, None)
    assert (stat_of(machine, "/") == before) == (to == "/part"), "a name that stays with its file leaves the folder"


def test_a_composition_of_several_parts_is_a_new_file_and_leaves_a_part_its_other_name(machine) -> None:
    for path in ("/a", "/b", "/c"):
        first = machine.put(path)
        machine.do(op.SetXattrs(ANY, first.id, ONE))
    composed = machine.do(op.Compose("/cb", (op.Part("/c"), op.Part("/b"))))
    assert (composed.id != first.id, composed.xattrs) == (True, ())
    assert machine.do(op.Compose("/cb", (op.Part("/cb"),))).id == composed.id
    assert machine.ask(op.GetShares("/cb")).own == 0
    chunks = machine.chunks("/cb") + machine.chunks("/a")
    whole = op.Compose("/all", (op.Part("/cb"), op.Part("/a")))
    with pytest.raises(BadCommit, match="cannot be used as a part"):
        machine.do(whole)
    machine.do(op.MakeHardLink("/cb", "/twin"))

    machine.do(whole)

    assert (machine.chunks("/all"), machine.names()) == (chunks, ["all", "d", "f", "twin"])
    assert (stat_of(machine, "/twin").id, stat_of(machine, "/twin").links) == (composed.id, 1)
    machine.do(op.Remove("/all"))
    assert machine.freed_chunks() == chunks[2:]


@pytest.mark.parametrize("change", [op.Remove("/f/b"), op.SetMode("/f/b", 0o600), op.Create("/f/b", replace=True)])
def test_an_unfinished_snapshot_keeps_a_file_that_is_changed_by_a_name_outside_of_it(machine, change) -> None:
    machine.put("/d/e/a")
    machine.do(op.MakeHardLink("/d/e/a", "/f/b"))
    expected = kept_by_a_snapshot(stats_below(machine), "/d")
    machine.do(op.TakeSnapshot("/d", "s"))

    machine.do(change)
    machine.finish()

    assert kept_by_a_snapshot(stats_below(machine, "/.snapshots"), "/.snapshots/s") == expected


# --- queries
def test_content_is_a_names_own_until_another_name_or_file_has_it(machine) -> None:
    plain = machine.put("/a", 7)
    assert (machine.ask(op.GetShares("/a")), machine.ask(op.GetUsage()).is_shared) == (op.Shares(7, {}, b""), False)
    for change in (op.MakeHardLink("/a", "/b"), op.CopyFile("/a", "/b")):
        machine.do(change)

        assert [machine.ask(op.GetShares(path)) for path in ("/a", "/b")] == [op.Shares(0, {plain.inode: 7}, b"")] * 2
        assert machine.ask(op.GetUsage()).is_shared


def test_a_scan_of_some_buckets_finds_a_linked_chunk_once_and_no_other(machine) -> None:
    linked = machine.put("/a")
    machine.put("/b")
    machine.do(op.MakeHardLink("/a", "/c"))

    found = machine.namespace.inodes.scan(b"", 99, [linked.inode % BUCKETS])

    assert [each.chunk for each in found.chunks] == machine.chunks("/a")


def test_a_mount_is_told_that_a_name_is_missing(machine) -> None:
    assert machine.ask(op.GetEntry(0, ROOT, "none")).stat is None
    assert machine.ask(op.GetWay(0, ROOT, "d/none")).steps[-1].stat is None


@pytest.mark.parametrize(
    ("limit", "lacking", "count", "more"), [(3, 0, 3, False), (2, 0, 2, True), (3, 1, 2, True), (9, 1, 2, True)]
)
def test_a_page_has_more_only_if_it_leaves_a_name_out(machine, monkeypatch, limit, lacking, count, more) -> None:
    monkeypatch.setattr(tree, "PAGE_XATTRS_SIZE_MAX", 3 * len(encode(ONE)) - lacking)
    for name in "abc":
        machine.do(op.SetXattrs(ANY, machine.put(f"/f/{name}").id, ONE))

    for page in (machine.ask(op.GetPage("/f", "", limit)), machine.ask(op.GetKeys("/f", limit=limit))):
        assert (len(page.items), page.more) == (count, more)


# --- earlier stages of the format
def test_a_shared_part_is_composed_before_there_are_ids() -> None:
    machine = RangeMachine()
    machine.put("/a")
    machine.do(op.CopyFile("/a", "/b"))

    machine.do(op.Compose("/c", (op.Part("/b"),)))

    assert (machine.names(), machine.chunks("/c")) == (["a", "c"], machine.chunks("/a"))


def test_a_snapshot_of_files_with_one_name_is_stored_as_0_5_stores_it(monkeypatch) -> None:
    monkeypatch.setattr(folder_snapshots, "STEP_WORK", 1)
    machine = RangeMachine()
    machine.do(op.AllowIds(), 0)
    for path in ("/d/a", "/d/b"):
        machine.put(path, below="/")
    machine.do(op.TakeSnapshot("/d", "s"))
    machine.do(op.ContinueSnapshots(), 0)

    parts = map(snapshots.decode_part, machine.namespace.snapshot())
    ((state,),) = [msgspec.structs.astuple(part) for part in parts if isinstance(part, snapshots.SharingPart)]

    assert (machine.namespace.folder_snapshots.is_busy, len(decoder(list[Any])(state))) == (True, 2)
