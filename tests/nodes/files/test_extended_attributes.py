"""Extended attributes in the namespace and in its clients: their rules, and all that keeps them."""

from __future__ import annotations

import io
import tarfile

import pytest

from nodes.files import cli_output
from nodes.files import operations as op
from nodes.files.clients import tar, trees
from nodes.files.messages import XATTRS_SIZE_MAX, AlreadyExists, AttributesTooLarge, BadPath, NoSuchXattr, ReadOnly
from nodes.files.metaserver import tree
from nodes.files.metaserver.tables import ROOT
from tests.nodes.files.mount.mounts import with_mounts
from tests.nodes.files.test_archive import LARGE, saved
from tests.nodes.files.test_ranges import RangeMachine

ANY = op.Guard()
ONE = ((b"user.a", b"1"),)
ODD = {b"user.a=b%3D\n\xff": bytes(range(256)), b"user.zactor": b"", b"user.zactor.implied": b"1"}


@pytest.fixture
def machine() -> RangeMachine:
    machine = RangeMachine()
    machine.upgrade()
    return machine


def test_they_stay_through_each_new_version_and_a_restart_and_go_with_copies_and_snapshots(machine) -> None:
    old = machine.put("/d/a", below="/")
    for path in ("/", "/d", "/d/a"):
        stat = machine.do(op.SetXattrs(ANY, machine.ask(op.GetStat(path)).id, ONE))
    assert (stat.inode, stat.mtime_ns, stat.ctime_ns > old.ctime_ns) == (old.inode, old.mtime_ns, True)

    machine.put("/d/a")
    machine.append("/d/a")
    machine.splice("/d/a", (1, 1))
    machine.do(op.CopyFile("/d/a", "/b"))
    machine.all(op.TakeSnapshot("/", "s"), op.SetXattrs(ANY, old.id, ((b"user.a", None),)))
    machine.finish()
    machine.restart()

    paths = ("/", "/d", "/b", "/.snapshots/s", "/.snapshots/s/d", "/.snapshots/s/d/a", "/d/a")
    assert [machine.ask(op.GetStat(path)).xattrs for path in paths] == [*[ONE] * 6, ()]


def test_a_wrong_change_is_refused_whole(machine) -> None:
    file = machine.put("/a").id
    machine.do(op.SetXattrs(ANY, file, ONE, must_exist=False))
    machine.snapshot("/", "s")
    room = XATTRS_SIZE_MAX - len(b"user.a1user.b")
    names = (b"user.", b"trusted.a", b"user.\0", b"user." + b"x" * 251)
    refusals = [
        *((BadPath, op.SetXattrs(ANY, file, ((b"user.b", b""), (name, b"")))) for name in names),
        (AlreadyExists, op.SetXattrs(ANY, file, ONE, must_exist=False)),
        (NoSuchXattr, op.SetXattrs(ANY, file, ((b"user.b", None),), must_exist=True)),
        (AttributesTooLarge, op.SetXattrs(ANY, file, ((b"user.b", bytes(room + 1)),))),
        (ReadOnly, op.SetXattrs(ANY, machine.ask(op.GetStat("/.snapshots/s/a")).id, ONE)),
        (BadPath, op.MakeEntry(ANY, op.Place(ROOT, "d"), "folder", op.Settings(xattrs=((b"a", b""),)))),
    ]
    digest = machine.namespace.digest()

    for error, change in refusals:
        with pytest.raises(error):
            machine.do(change)

    assert machine.namespace.digest() == digest
    assert len(machine.do(op.SetXattrs(ANY, file, ((b"user.b", bytes(room)),))).xattrs) == 2
    longest = (b"user." + b"x" * 250, b"")
    assert machine.do(op.SetXattrs(ANY, ROOT, (longest, *ONE))).xattrs == (*ONE, longest)


def test_a_page_with_many_of_them_ends_early(machine, monkeypatch) -> None:
    monkeypatch.setattr(tree, "PAGE_XATTRS_SIZE_MAX", 30)
    for name in "abcde":
        machine.do(op.SetXattrs(ANY, machine.put(f"/{name}").id, ONE))

    for page in (machine.ask(op.GetPage("/")), machine.ask(op.GetKeys("/"))):
        assert (len(page.items), page.more) == (2, True)
    assert machine.names(page=9) == list("abcde")


@with_mounts
async def test_a_copied_tree_and_a_restored_archive_have_them(m) -> None:
    await m.files.put(b"small", "/t/d/small", parents=True, attributes={"type": b"x"})
    await m.files.put(LARGE, "/t/large")
    await m.files.mkdir("/t/plain", mode=0o700)
    await m.files.set_time("/t/plain", 0)  # which needs no other pax record
    paths = ("d", "d/small", "large", "plain")
    for path in paths:
        await m.files.set_xattrs(f"/t/{path}", ODD)
    await m.files.put(b"old", "/restored/large", parents=True)
    await m.files.set_xattrs("/restored/large", dict(ONE))

    await trees.copy_tree(m.files, "/t", "/copied")
    report = await tar.restore(m.files, io.BytesIO(await saved(m.files, "/t")), "/restored")

    found = [await m.files.stat(f"/{top}/{path}") for top in ("copied", "restored") for path in paths]
    assert ([dict(each.xattrs) for each in found], report.problems) == ([ODD] * 8, [])
    assert (found[5].attributes, found[7].is_implied) == ((("type", b"x"),), False)


@with_mounts
async def test_a_record_is_whole_where_its_length_gets_another_digit(m) -> None:
    values = {b"user.%d" % size: bytes(size) for size in (*range(70, 78), *range(970, 973))}
    await m.files.create("/t/f", parents=True)
    await m.files.set_xattrs("/t/f", values)

    await tar.restore(m.files, io.BytesIO(await saved(m.files, "/t")), "/to")

    assert dict((await m.files.stat("/to/f")).xattrs) == values


@with_mounts
async def test_of_another_programs_archive_those_under_user_are_restored_if_they_fit(m) -> None:
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as made:
        for name, value in ((".", "1"), ("a", "1"), ("large", "x" * XATTRS_SIZE_MAX)):
            info = tarfile.TarInfo(name)
            info.type = tarfile.DIRTYPE if name == "." else tarfile.REGTYPE
            info.pax_headers = {"SCHILY.xattr.user.a": value, "SCHILY.xattr.security.selinux": "label"}
            made.addfile(info)

    report = await tar.restore(m.files, io.BytesIO(archive.getvalue()), "/to")

    top, file, large = [await m.files.stat(path) for path in ("/to", "/to/a", "/to/large")]
    assert (top.xattrs, file.xattrs, large.xattrs) == (ONE, ONE, ())
    assert [each.partition(": the extended")[0] for each in report.warnings] == ["large: lacks its extended attributes"]
    assert report.problems == []
    assert (cli_output.json_of(file)["xattrs"], cli_output.card(file)[-1]) == (
        {"user.a": "MQ=="},
        "xattr     user.a  '1'",
    )


@with_mounts
async def test_the_saved_folder_itself_keeps_them_with_its_mode_and_time(m):
    await m.files.mkdir("/private", mode=0o700)
    await m.files.put(b"pay", "/private/list")
    await m.files.set_xattrs("/private", dict(ONE))
    await m.files.change([op.SetTime("/private", 5)])
    sink = io.BytesIO()

    await tar.save(m.files, "/private", sink)
    await tar.restore(m.files, io.BytesIO(sink.getvalue()), "/back")

    found = await m.files.stat("/back")
    assert (found.mode, found.mtime_ns, found.xattrs) == (0o700, 5, ONE)
