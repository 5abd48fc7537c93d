"""Hard links in the namespace and in its clients: one id, one content and a right count under all names."""

from __future__ import annotations

import asyncio
import io
import subprocess
import tarfile
from dataclasses import dataclass, replace
from random import Random
from typing import Any

import pytest

from nodes.files import cli_output
from nodes.files import operations as op
from nodes.files.clients import fsck, tar, trees
from nodes.files.clients.client import FilesClient
from nodes.files.invariants import _unsound, ids_lead_to_their_files
from nodes.files.messages import AlreadyExists, FileGone, IsAFolder, NotFound, NotUpgraded, ReadOnly, TooManyLinks
from nodes.files.metaserver import folder_snapshots, tree
from nodes.files.metaserver.tables import ROOT
from tests.nodes.files.machine import MIB, restored
from tests.nodes.files.mount.mounts import with_mounts
from tests.nodes.files.standins import Cluster
from tests.nodes.files.test_archive import LARGE, saved, tar_of
from tests.nodes.files.test_ranges import RangeMachine
from zactor.message import Ref

pytestmark = pytest.mark.costly

ANY = op.Guard()
PATHS = ("/a", "/b", "/d/a", "/d/b", "/d/e/a", "/d/e/b", "/d/z")


@pytest.fixture
def machine() -> RangeMachine:
    machine = RangeMachine()
    machine.upgrade()
    machine.do(op.MakeFolder("/d/e", parents=True))
    return machine


def stat_of(machine: RangeMachine, path: str) -> op.Stat:
    return machine.ask(op.GetStat(path, follow=False))


# --- at random, beside a model
@dataclass(eq=False)
class File:
    size: int
    mode: int = 0o644
    xattrs: op.Xattrs = ()


def view_of(files: dict[str, File]) -> dict[str, Any]:
    """Return, for each path, all names of its file, their count, and what the file has."""
    names = {path: [each for each in sorted(files) if files[each] is file] for path, file in files.items()}
    return {path: (names[path], len(names[path]), each.size, each.mode, each.xattrs) for path, each in files.items()}


def view_in(machine: RangeMachine, place: str = "", top: str = "") -> dict[str, Any]:
    stats = {}
    for path in [each.removeprefix(top) for each in PATHS if each.startswith(f"{top}/")]:
        try:
            stats[path] = stat_of(machine, place + path)
        except NotFound:
            continue
    names = {path: [each for each in sorted(stats) if stats[each].id == stat.id] for path, stat in stats.items()}
    return {path: (names[path], each.links, each.size, each.mode, each.xattrs) for path, each in stats.items()}


def change_at_random(machine: RangeMachine, files: dict[str, File], rng: Random) -> None:
    path, other = rng.sample(PATHS, 2)
    file = files.get(path)
    old = files.get(other, File(0))
    verb = rng.choice(("link", "link", "link", "put", "append", "splice", "set", "copy", "compose", "rename", "remove"))
    if file is None or verb == "put":
        size = machine.put(path, rng.randint(1, 99)).size
        files[path] = File(size) if file is None else replace(file, size=size)
    elif verb == "link":
        machine.do(op.MakeHardLink(path, other, replace=True))
        files[other] = file
    elif verb in ("append", "splice"):
        file.size = (machine.append(path, 5) if verb == "append" else machine.splice(path, (file.size + 1, 4))).size
    elif verb == "set":
        file.mode = rng.randrange(0o777)
        file.xattrs = ((b"user.a", rng.randbytes(rng.choice((1, 300)))),)
        machine.all(op.SetMode(path, file.mode), op.SetXattrs(ANY, stat_of(machine, path).id, file.xattrs))
    elif verb == "copy":
        machine.do(op.CopyFile(path, other))
        files[other] = replace(file)
    elif verb == "compose":
        parts = [path, other] if other in files and old is not file and rng.random() < 0.5 else [path]
        machine.do(op.CopyFile(path, path) if len(parts) > 1 else op.Where())  # one of several must not be composed
        machine.do(op.Compose(other, tuple(map(op.Part, parts))))
        size = sum(files[part].size for part in parts)
        files[other] = File(size, old.mode, old.xattrs if other in files else file.xattrs)
        del files[path]
    elif verb == "rename":
        machine.do(op.Rename(path, other))
        files[other] = files.pop(path)
    else:
        machine.do(op.Remove(path))
        del files[path]


@pytest.mark.parametrize("seed", range(4))
def test_names_snapshots_and_totals_agree_with_a_model_through_changes_and_restarts(machine, monkeypatch, seed) -> None:
    monkeypatch.setattr(folder_snapshots, "STEP_WORK", 2)
    rng = Random(seed)
    files: dict[str, File] = {}
    for number in range(16):
        top = rng.choice(("", "/d"))
        machine.do(op.TakeSnapshot(top or "/", str(number)))
        kept = view_of({path.removeprefix(top): file for path, file in files.items() if path.startswith(f"{top}/")})
        frozen = machine.namespace.snapshot()
        digest = machine.namespace.digest()
        for step in range(8):
            change_at_random(machine, files, rng)
            machine.do(op.ContinueSnapshots() if rng.random() < 0.3 else op.Where(), 0)
            assert view_in(machine) == view_of(files)
            if step == 2:
                assert restored(list(frozen)).digest() == digest
                before = machine.namespace.tables
                machine.restart()
                after = machine.namespace.tables
                assert (after.keys_by_id, after.hard_links) == (before.keys_by_id, before.hard_links)
        machine.finish()
        space = machine.ask(op.GetSpace())
        assert (space.files, space.bytes) == (len({*files.values()}), sum(each.size for each in {*files.values()}))
        shown = view_in(machine, f"/.snapshots/{number}", top)
        assert shown == kept
        assert _unsound(machine.namespace) is None
        machine.do(op.RemoveSnapshot(str(number)))

    machine.all(*map(op.Remove, files))
    machine.finish()
    assert (machine.ask(op.GetUsage()), machine.namespace.tables.leaves) == (op.Usage(0), {})
    assert not machine.namespace.folder_snapshots.linked_copies


# --- rules
def test_a_put_keeps_the_id_of_a_file_with_one_name_and_else_replaces_that_name(machine) -> None:
    first = machine.put("/a")
    machine.do(op.MakeHardLink("/a", "/d/b"))

    other = machine.put("/d/b")

    assert other.id != first.id
    assert stat_of(machine, "/d").mtime_ns == other.ctime_ns
    assert (stat_of(machine, "/a").inode, machine.freed()) == (first.inode, [])
    assert machine.put("/a").id == first.id


def test_each_name_that_comes_or_goes_sets_the_ctime_and_a_write_leaves_the_folders(machine) -> None:
    stat = machine.put("/a", mtime_ns=5)
    links = [op.MakeHardLink("/a", path) for path in ("/d/a", "/d/b", "/d/c")]
    for change in (*links, op.Remove("/d/a"), op.Create("/d/b", replace=True)):
        machine.do(change)
        before, stat = stat, stat_of(machine, "/a")
        assert (stat.ctime_ns > before.ctime_ns, stat.mtime_ns) == (True, 5)
    folders = [stat_of(machine, path) for path in ("/", "/d")]

    machine.append("/a")

    assert [stat_of(machine, path) for path in ("/", "/d")] == folders


def test_a_symbolic_link_and_a_pipe_may_have_several_names(machine) -> None:
    machine.do(op.MakeLink("/link", "d"))
    machine.do(op.MakeLink("/other", "d/e"))
    machine.do(op.MakeEntry(ANY, op.Place(ROOT, "pipe"), "file", op.Settings(), special="pipe"))
    machine.put("/other/file")

    link = machine.do(op.MakeHardLink("/link", "/other", replace=True))
    pipe = machine.do(op.MakeHardLink("/pipe", "/d/pipe"))

    assert (link.kind, link.links, pipe.special, pipe.links) == ("link", 2, "pipe", 2)
    assert stat_of(machine, "/other/pipe").id == pipe.id, "the path no longer leads through the replaced link"
    assert (machine.append("/pipe").special, stat_of(machine, "/d/pipe").links) == ("", 1)


def test_a_wrong_link_is_refused_with_the_cause_and_changes_nothing(machine, monkeypatch) -> None:
    monkeypatch.setattr(tree, "HARD_LINKS_MAX", 2)
    single = machine.put("/d/a")
    full = machine.put("/b")
    machine.do(op.MakeHardLink("/b", "/c"))
    machine.snapshot("/d", "s")
    refusals = [
        (NotFound, op.MakeHardLink("/none", "/x")),
        (AlreadyExists, op.MakeHardLink("/d/a", "/b")),
        (AlreadyExists, op.LinkEntry(ANY, single.id, op.Place(ROOT, "b"))),
        (IsAFolder, op.MakeHardLink("/d", "/x")),
        (IsAFolder, op.MakeHardLink("/d/a", "/d/e", replace=True)),
        (ReadOnly, op.MakeHardLink("/.snapshots/s/a", "/x")),
        (ReadOnly, op.MakeHardLink("/d/a", "/.snapshots/s/x")),
        (TooManyLinks, op.LinkEntry(ANY, full.id, op.Place(ROOT, "x"))),
        (FileGone, op.LinkEntry(ANY, 1 << 40, op.Place(ROOT, "x"))),
        (AlreadyExists, op.Rename("/b", "/c", replace=False)),
        (AlreadyExists, op.MoveEntry(ANY, op.Place(ROOT, "b"), op.Place(ROOT, "c"), replace=False)),
    ]
    digest = machine.namespace.digest()

    for error, change in refusals:
        with pytest.raises(error):
            machine.do(change)
    assert machine.do(op.MakeHardLink("/b", "/c", replace=True)).links == 2
    assert machine.do(op.MoveEntry(ANY, op.Place(ROOT, "b"), op.Place(ROOT, "c"))).replaced == 0

    assert machine.namespace.digest() == digest


def test_repairs_find_a_chunk_once_and_a_report_has_each_name(machine) -> None:
    stat = machine.put("/a", 2 * MIB)
    machine.do(op.MakeHardLink("/a", "/d/b"))
    machine.do(op.Lost("s0"), 0)

    assert [each.chunk for each in machine.namespace.inodes.scan(b"", 99).chunks] == machine.chunks("/a")
    assert [each.path for each in machine.ask(op.GetProblems()).problems] == ["/a", "/a", "/d/b", "/d/b"]
    machine.do(op.Relocate(stat.inode, 0, machine.content("/a").chunks[0].servers, ("s1",)), 0)
    assert machine.content("/d/b").chunks[0].servers == ("s1",)


def test_a_large_record_is_stored_once_for_all_its_names(machine) -> None:
    machine.put("/a", attributes=(("large", bytes(4_000)),))
    machine.all(*(op.MakeHardLink("/a", f"/{number}") for number in range(50)))

    assert sum(map(len, machine.namespace.snapshot())) < 6_000


def test_the_check_of_ids_finds_names_that_have_different_versions(machine) -> None:
    first = machine.put("/a")
    machine.do(op.Pin("/a"))
    machine.do(op.MakeHardLink("/a", "/b"))
    machine.append("/a")
    tables = machine.namespace.tables

    tables.entries[tables.keys_by_id[first.id]] = first.inode

    assert "different versions" in ids_lead_to_their_files(machine.namespace)


# --- earlier stages of the format
def test_until_the_upgrade_links_are_refused_and_new_settings_are_skipped_as_0_5_does() -> None:
    machine = RangeMachine()
    machine.do(op.AllowIds(), 0)
    stat = machine.put("/a")
    changes = (op.MakeHardLink("/a", "/b"), op.LinkEntry(ANY, stat.id, op.Place(ROOT, "b")), op.SetXattrs(ANY, 1, ()))

    for change in changes:
        with pytest.raises(NotUpgraded):
            machine.do(change)
    machine.do(op.SetSettings(ANY, stat.id, op.Settings(ctime_ns=1 << 60, xattrs=((b"user.a", b""),))))

    assert (stat_of(machine, "/a").ctime_ns < 1 << 60, stat_of(machine, "/a").xattrs) == (True, ())
    assert machine.namespace.tables.leaves[stat.inode].endswith(b"\x00\x00\xc0\xc0\xa0\x00"), "`device` ends the facts"


# --- clients
async def fill(files: FilesClient) -> None:
    await files.put(b"small", "/t/a/small", parents=True)
    await files.put(LARGE, "/t/b/large", parents=True)
    await files.create("/t/empty")
    await files.symlink("/t/link", "a")
    for source, path in (("a/small", "a/twin"), ("a/small", "b/small"), ("b/large", "large"), ("link", "link2")):
        await files.hard_link(f"/t/{source}", f"/t/{path}")
    await files.hard_link("/t/empty", "/outside")


GROUPS = [["a/small", "a/twin", "b/small"], ["b/large", "large"], ["empty"], ["link", "link2"]]


async def groups_in(files: FilesClient, top: str) -> list[list[str]]:
    """Return the names of each file and link below a folder."""
    names: dict[int, list[str]] = {}
    async for path, stat in trees.walk(files, top):
        if stat.kind != "folder":
            names.setdefault(stat.id, []).append(path.removeprefix(f"{top}/"))
    return sorted(names.values())


@with_mounts
async def test_du_and_fsck_count_a_file_once(m) -> None:
    await fill(m.files)

    sizes = [each async for each in cli_output.stored_sizes(m.files, "/t", await m.files.usage())]
    reports = [each async for each in fsck.check(m.files, "/t")]

    total = 5 + len(LARGE)
    assert sizes == [("/t/a", 5, 5), ("/t/b", total, total), ("/t", total, total)]
    assert (sum(each.files for each in reports), any(each.problems for each in reports)) == (3, False)
    stat = await m.files.stat("/t/b/small")
    assert (cli_output.json_of(stat)["links"], cli_output.card(stat)[-1]) == (3, "links     3")
    single = await m.files.create("/single")
    assert (list(cli_output.json_of(single))[-1], cli_output.card(single)[-1][:5]) == ("id", "mtime")


@with_mounts
async def test_an_archive_has_the_content_once_and_brings_the_links_back_also_over_themselves(m) -> None:
    await fill(m.files)
    archive = await saved(m.files, "/t")

    for _ in range(2):
        report = await tar.restore(m.files, io.BytesIO(archive), "/again")

        assert (report.files, report.links, report.problems) == (3, 5, [])
        assert await groups_in(m.files, "/again") == GROUPS
    assert (await m.files.read("/again/large"), len(archive) < 1.5 * len(LARGE)) == (LARGE, True)
    done = await asyncio.to_thread(
        subprocess.run, ["tar", "x"], input=archive, cwd=m.folder, check=True, capture_output=True
    )
    assert (done.stderr, (m.folder / "b/small").stat().st_nlink, (m.folder / "link2").lstat().st_nlink) == (b"", 3, 2)


@pytest.mark.parametrize("change", ["put", "remove"])
@with_mounts
async def test_a_first_name_that_changes_during_a_save_is_no_content_for_the_second(m, monkeypatch, change) -> None:
    async def get_later(path: str, sink: Any) -> op.Stat:
        await (m.files.put(b"new", path) if change == "put" else m.files.remove(path))
        return await FilesClient.get(m.files, path, sink)

    await m.files.put(b"old", "/a")
    await m.files.hard_link("/a", "/b")
    monkeypatch.setattr(m.files, "get", get_later)

    with tarfile.open(fileobj=io.BytesIO(await saved(m.files, "/"))) as archive:
        assert archive.extractfile("b").read() == b"old"


@pytest.mark.parametrize(("hard_links", "groups"), [(False, [["a"], ["b"]]), (True, [["a", "b"]])])
@with_mounts
async def test_the_links_of_another_programs_archive_need_the_flag(m, hard_links, groups) -> None:
    archive = tar_of(("a", b"one"), ("b", "a"), kind=tarfile.LNKTYPE)

    await tar.restore(m.files, io.BytesIO(archive), "/to", hard_links=hard_links)

    assert (await groups_in(m.files, "/to"), await m.files.read("/to/b")) == (groups, b"one")


@with_mounts
async def test_no_member_goes_through_a_further_name_of_a_symbolic_link(m) -> None:
    await m.files.symlink("/link", "/elsewhere")
    await m.files.hard_link("/link", "/twin")
    archive = io.BytesIO(await saved(m.files, "/"))
    with tarfile.open(fileobj=archive, mode="a") as more:
        more.addfile(tarfile.TarInfo("twin/file"))
    await m.files.mkdir("/elsewhere")

    report = await tar.restore(m.files, io.BytesIO(archive.getvalue()), "/to")

    assert ("leads through the link /to/twin" in report.problems[0], await m.stored("/elsewhere")) == (True, {})


@with_mounts
async def test_a_file_system_that_is_not_upgraded_gets_copies_and_says_so(m) -> None:
    await m.files.put(b"one", "/a")
    await m.files.hard_link("/a", "/b")
    await m.files.set_xattrs("/a", {b"user.a": b""})
    older = FilesClient(Cluster(), Ref("metadata"))

    report = await tar.restore(older, io.BytesIO(await saved(m.files, "/")), "/")

    assert [each.partition(" have not enabled hard links")[0] for each in report.problems] == [
        "a: lacks its extended attributes: the metadata servers",
        "b: is a copy of a, since the metadata servers",
    ]
    assert await older.read("/b") == b"one"
