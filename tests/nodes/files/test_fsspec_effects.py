"""What each form of a call of fsspec changes, in a file system in memory. A file's content is its first name."""

from __future__ import annotations

import errno
import io
import os
import warnings
from collections.abc import Callable, Iterator
from contextlib import closing, nullcontext, suppress
from pathlib import Path
from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.clients.fsspec_pairs import may_match_below
from nodes.files.clients.os_errors import as_os_error
from nodes.files.messages import NoRoom, NotFound, StoreSmall
from tests.nodes.files.differential import MemoryFiles, Tree, as_fsspec, fill_local, local_tree
from tests.nodes.files.timed import changes_in
from zactor.errors import Refused
from zactor.replication.messages import Query

pytestmark = pytest.mark.costly

TREE: Tree = {"/f": b"f", "/d": None, "/d/x": b"x", "/d/s": None, "/d/s/y": b"y", "/e": None, "/ld": "d", "/no": "-"}
DEEP = {"recursive": True}


@pytest.fixture
def files() -> Iterator[MemoryFiles]:
    with closing(MemoryFiles()) as found:
        found.fill(TREE)
        yield found


@pytest.fixture
def fs(files: MemoryFiles) -> Iterator[Any]:
    with as_fsspec(files) as found:
        yield found


def effect_of(call: Callable[[], object], tree: Callable[[], Tree]) -> str:
    """Describe a call's effect on `TREE`: its error or warning, `-removed`, `folder/`, `file=content`, `link>to`."""
    words = []
    with warnings.catch_warnings(record=True) as warned:
        warnings.simplefilter("always", UserWarning)
        try:
            call()
        except (OSError, ValueError, NotImplementedError) as error:
            words.append(
                errno.errorcode[error.errno] if isinstance(error, OSError) else " ".join(str(error).split()[:3])
            )
    words += [f"({str(each.message).partition('folder ')[2].partition(' is left')[0]})" for each in warned]
    after = tree()
    words += [f"-{path}" for path in TREE if path not in after]
    for path, what in sorted(after.items()):
        if TREE.get(path, ...) != what:
            words.append(
                f"{path}={what.decode()}" if isinstance(what, bytes) else f"{path}>{what}" if what else f"{path}/"
            )
    return " ".join(words)


@pytest.mark.parametrize(
    ("verb", "arguments", "options", "effect"),
    [
        ("copy", ("/f", "/e"), {}, "/e/f=f"),
        ("copy", ("/f", "/n/"), {}, "/n/ /n/f=f"),
        ("copy", ("/f", ["/n"]), {}, "/n=f"),
        ("copy", ("/d/s", "/e"), DEEP, "/e/s/ /e/s/y=y"),
        ("copy", ("/d/s", "/n/"), DEEP, "/n/ /n/s/ /n/s/y=y"),
        ("copy", ("/d/s/", "/e"), DEEP, "/e/y=y"),
        ("copy", ("/d/s/", "/ld"), DEEP, "/d/y=y"),
        ("copy", (["/d/s"], ["/ld"]), DEEP, "/d/y=y"),
        ("copy", ("/d", "/n"), {"maxdepth": 1, **DEEP}, "/n/ /n/x=x"),
        ("copy", ("/d", "/n"), {"maxdepth": 2, **DEEP}, "/n/ /n/s/ /n/s/y=y /n/x=x"),
        ("copy", ("/d", "/n"), {"maxdepth": 0, **DEEP}, "maxdepth must be"),
        ("copy", ("/d/*", "/e"), {"maxdepth": 1, **DEEP}, "/e/x=x"),
        ("copy", ("/[d]", "/n"), {"maxdepth": 2, **DEEP}, "/n/ /n/x=x"),
        ("copy", ("/d/**", "/e"), {}, "/e/s/ /e/s/y=y /e/x=x"),
        ("copy", ("/e/**", "/n"), DEEP, "/n/"),
        ("copy", ("/d/**", "/"), DEEP, "/s/ /s/y=y /x=x"),
        ("copy", ("/f/x", "/n"), {}, "ENOTDIR"),
        ("copy", ("/d/*/*", "/e"), {}, "/e/y=y"),
        ("copy", ("/d/**/[xy]", "/e"), {}, "/e/s/ /e/s/y=y /e/x=x"),
        ("copy", ("/[d]/*", "/e"), DEEP, "/e/s/ /e/s/y=y /e/x=x"),
        ("copy", ("/d/**", "/e"), {"maxdepth": 2, **DEEP}, "/e/s/ /e/s/y=y /e/x=x"),
        ("copy", ("/ld", "/n"), DEEP, "/n/ /n/s/ /n/s/y=y /n/x=x"),
        ("copy", ("/n?", "/e"), {}, "/e/no>-"),
        ("copy", ("/d/?", "/e"), {}, "(/d/s) /e/x=x"),
        ("copy", ("/d/?", "/e"), DEEP, "/e/s/ /e/s/y=y /e/x=x"),
        ("copy", ("/[de]", "/n"), {}, "(/d and of 1 more)"),
        ("copy", ("/z*", "/n"), {"on_error": "ignore"}, ""),
        ("copy", ("/ld", "/n"), {}, "(/ld)"),
        ("copy", (["/d", "/d/x", "/e"], ["/m", "/m/x", "/n"]), {}, "/m/ /m/x=x /n/"),
        ("copy", (["/d", "/f"], ["/m"]), {}, "got 2 sources"),
        ("copy", (["/f"], ["/m", "/n"]), {}, "got 1 sources"),
        ("copy", ("/no", "/n"), {}, "ENOENT"),
        ("copy", ("/no", "/n"), DEEP, "/n>-"),
        ("copy", (["/z", "/f"], "/e"), {"on_error": "ignore", **DEEP}, "/e/f=f"),
        ("cp_file", ("/d", "/n"), {}, "/n/"),
        ("mv", ("/f", "/f"), {}, ""),
        ("mv", ("/d", "/d"), {}, ""),
        ("mv", ("/z", "/z"), {}, "ENOENT"),
        ("mv", ("/f/", "/e"), {"maxdepth": 1}, "-/f /e/f=f"),
        ("mv", ("/f", "/e"), {}, "-/f /e/f=f"),
        ("mv", ("/f", "/n/"), {}, "-/f /n/ /n/f=f"),
        ("mv", ("/f", ["/n"]), {}, "-/f /n=f"),
        ("mv", ("/d/s", "/n"), {}, "-/d/s -/d/s/y /n/ /n/y=y"),
        ("mv", (["/ld", "/no"], "/e"), {}, "-/ld -/no /e/ld>d /e/no>-"),
        ("mv", ("/d", "/n"), {"maxdepth": 1, **DEEP}, "-/d/x /n/ /n/x=x"),
        ("rm", (["/f", "/e"],), {}, "EISDIR"),
        ("rm", (["/f", "/z*"],), {}, "ENOENT"),
        ("rm", (["/ld", "/ld/x"],), {}, "-/d/x -/ld"),
        ("rm", ("/d/*",), DEEP, "-/d/x -/d/s -/d/s/y"),
        ("rm", ("/d/*",), {"maxdepth": 1, **DEEP}, "-/d/x"),
        ("rm", ("/",), DEEP, " ".join(f"-{path}" for path in TREE)),
        ("rm_file", ("/e",), {}, "EISDIR"),
        ("rmdir", ("/f",), {}, "ENOTDIR"),
        ("mkdir", ("/n/m", False), {}, "ENOENT"),
        ("mkdir", ("/n/m",), {}, "/n/ /n/m/"),
        ("makedirs", ("/", True), {}, ""),
        ("makedirs", ("/e",), {}, "EEXIST"),
        ("touch", ("/n", False), {}, "/n="),
        ("touch", ("/f", False), {}, "touch(truncate=False) is not"),
        ("pipe_file", ("/f", b"new", "append"), {}, "mode must be"),
        ("open", ("/f", "xb"), {}, "EEXIST"),
        ("open", ("/e", "wb"), {}, "EISDIR"),
    ],
)
def test_a_call_changes_exactly_what_it_names(files, fs, verb, arguments, options, effect):
    assert effect_of(lambda: getattr(fs, verb)(*arguments, **options), files.tree) == effect


@pytest.mark.parametrize(
    ("links", "call", "effect"),
    [
        ({"/a": "ld"}, lambda fs: fs.rm(["/a/x", "/ld"]), "-/d/x -/ld /a>ld"),
        ({"/e/l": "/d"}, lambda fs: fs.copy("/e/**", "/n", **DEEP), "/e/l>/d /n/ /n/l>/d"),
    ],
)
def test_a_link_that_one_call_meets_twice_does_not_mislead_it(files, fs, links, call, effect):
    files.fill(links)

    assert effect_of(lambda: call(fs), files.tree) == effect


@pytest.mark.parametrize(
    ("call", "trigger", "changes", "effect"),
    [
        (
            lambda fs: fs.rm(["/f", "/no"]),
            op.Remove("/no"),
            [op.Remove("/f"), op.MakeFolder("/f"), op.Create("/f/new")],
            "ENOTEMPTY -/no /f/ /f/new=",
        ),
        (
            lambda fs: fs.mv(["/d/s"], ["/n"], **DEEP),
            op.Rename("/d/s/y", "/n/y"),
            [op.Remove("/d/s"), op.Create("/d/s")],
            "-/d/s/y /d/s= /n/ /n/y=y",
        ),
    ],
)
def test_a_call_removes_nothing_of_another_kind_that_has_taken_a_name_meanwhile(
    files, fs, call, trigger, changes, effect
):
    files.cluster.after = lambda _server, message: trigger in changes_in(message) and files.cluster.own(*changes)

    assert effect_of(lambda: call(fs), files.tree) == effect


def test_a_source_that_cannot_be_examined_is_not_skipped_as_a_missing_one(files: MemoryFiles, fs: Any) -> None:
    def refuse_once(_server: str, message: Any) -> None:
        if isinstance(message, Query) and b"/d/x" in message.body:
            files.cluster.before = lambda _server, _message: None
            raise Refused("not now")

    files.cluster.before = refuse_once
    with pytest.raises(OSError, match="not now"):
        fs.copy(["/d/x"], "/e", on_error="ignore")


def write_and_copy_a_folder_that_was_removed(fs: Any) -> None:
    fs.rm(["/d", "/f"], recursive=True)
    fs.mkdir("/d")
    fs.pipe_file("/f", b"new", mode="create")
    fs.copy("/d", "/n", recursive=True)


@pytest.mark.parametrize(
    ("calls", "effect"),
    [
        (lambda fs: [fs.mv("/f", "/m"), fs.mv(["/m"], ["/n"]), fs.copy("/z", "/o", on_error="ignore")], "-/f /n=f"),
        (lambda fs: [fs.rm("/d", recursive=True), fs.copy(["/d/x"], "/e")], "ENOENT"),
        (lambda fs: [fs.rm("/d/x"), fs.pipe_file("/d/s/y", b"new", mode="create")], "EEXIST"),
        (lambda fs: [fs.rm("/d/x"), fs.touch("/n"), fs.copy("/d", "/m", recursive=True, maxdepth=1)], "-/d/x /m/ /n="),
        (lambda fs: [fs.rm("/f"), fs.copy("/d/x", "/f"), fs.copy("/f", "/n"), fs.mkdir("/f")], "EEXIST"),
        (lambda fs: [fs.rm("/e", recursive=True), fs.pipe_file("/e/n", b"new")], "/e/n=new"),
        (lambda fs: [fs.rm("/e", recursive=True), fs.put("file", "/e")], "/e=local"),
        (lambda fs: [fs.put("file", "/n"), fs.rm("/z*")], "ENOENT"),
        (lambda fs: fs.rm("/no"), "-/no"),
        (write_and_copy_a_folder_that_was_removed, "-/d/x -/d/s -/d/s/y /f=new /n/"),
    ],
)
def test_a_call_in_a_transaction_sees_the_calls_before_it(files, fs, tmp_path, monkeypatch, calls, effect):
    monkeypatch.chdir(tmp_path)
    Path("file").write_bytes(b"local")

    def transact() -> None:
        with fs.transaction:
            calls(fs)
            assert files.tree() == TREE

    assert effect_of(transact, files.tree) == effect


@pytest.mark.parametrize(("verb", "arguments"), [("pipe_file", ("/n", b"new")), ("put_file", (__file__, "/n"))])
def test_the_mode_create_in_a_transaction_replaces_no_file_that_has_come_meanwhile(files, fs, verb, arguments):
    def transact() -> None:
        with fs.transaction:
            getattr(fs, verb)(*arguments, mode="create")
            files.put(b"other", "/n")

    assert effect_of(transact, files.tree) == "EEXIST /n=other"


@pytest.mark.parametrize("verb", ["put", "get"])
def test_put_and_get_find_their_targets_as_copy_does(files, fs, tmp_path, verb):
    odd: Tree = {"/[a]": None, "/[a]/1": b"1", "/[a]/2": None, "/[a]/2/3": b"3"}
    fill_local(tmp_path, TREE | odd)
    files.fill(odd)
    here, there = (tmp_path, "") if verb == "put" else ("", tmp_path)

    def calls() -> None:
        for source, target in (("f", "e"), ("f", "n"), ("[a]/*/", "e"), ("[a]/1", "o")):
            getattr(fs, verb)(f"{here}/{source}", f"{there}/{target}", recursive=True)
        getattr(fs, verb)([f"{here}/f"], [f"{there}/m"])
        getattr(fs, verb)(f"{'file://' if here else 'zactor://memory'}{here}/[a]/2", f"{there}/d", recursive=True)

    def tree() -> Tree:
        found = files.tree() if verb == "put" else local_tree(tmp_path)
        return {path: what for path, what in found.items() if path not in odd}

    assert effect_of(calls, tree) == "/d/2/ /d/2/3=3 /e/2/ /e/2/3=3 /e/f=f /m=f /n=f /o=1"


def test_a_pipe_is_written_in_place_and_is_put_only_by_its_own_name(files, fs, tmp_path):
    os.mkfifo(tmp_path / "pipe")
    with open(os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK), "rb") as pipe:
        fs.get_file("/f", tmp_path / "pipe")
        assert pipe.read() == b"f"

    assert effect_of(lambda: fs.put(str(tmp_path), "/n", recursive=True), files.tree) == "EINVAL"
    reading, writing = os.pipe()
    os.write(writing, b"piped")
    os.close(writing)
    assert effect_of(lambda: fs.put(f"/dev/fd/{reading}", "/n"), files.tree) == "/n=piped"
    os.close(reading)


def test_a_move_to_another_topology_replaces_a_link_and_not_the_file_behind_it(files: MemoryFiles) -> None:
    with closing(MemoryFiles("other")) as other, as_fsspec(files, other) as fs:
        other.fill({"/kept": b"kept", "/link": "kept"})
        fs.mv("/f", "zactor://other/link")

        assert other.tree() == {"/kept": b"kept", "/link": b"f"}
        assert [fs.unstrip_protocol(each) for each in ("d", "zactor://other/d")] == [
            "zactor://memory/d",
            "zactor://other/d",
        ]


def test_a_move_to_another_topology_keeps_the_root_and_after_a_failure_the_old_target(files: MemoryFiles) -> None:
    def refuse(_server: str, message: Any) -> None:
        if isinstance(message, StoreSmall):
            raise NoRoom("full")

    with closing(MemoryFiles("other")) as other, as_fsspec(files, other) as fs:
        fs.mv("/", "zactor://other/", recursive=True)
        assert (files.tree(), other.tree()) == ({}, TREE)
        files.put(b"new", "/f")
        other.cluster.before = refuse

        assert effect_of(lambda: fs.mv("/f", "zactor://other/f"), other.tree) == "ENOSPC"
        assert files.tree() == {"/f": b"new"}


def test_names_and_bytes_are_read_as_fsspec_specifies(files: MemoryFiles, fs: Any) -> None:
    files.fill({"/e/[a]": b"0123", "/e/file": "[a]", "/e/folder": "/d"})
    files.chmod("/f", 0o600)
    fs.copy("/f", "/n")
    assert fs.info("/n")["mode"] & 0o777 == 0o600
    sink = io.BytesIO()
    fs.get_file("/f", sink)

    listed = [(each["type"], each["islink"], each.get("destination")) for each in fs.ls("/e")]
    assert listed == [("file", False, None), ("file", True, "[a]"), ("link", True, "/d")]
    assert (fs.info("/ld")["type"], fs.ls("/f", detail=False), fs.glob("/d/*/")) == ("directory", ["/f"], ["/d/s"])
    assert (fs.glob("/e/[a]"), fs.glob("/e/[a]", detail=True)["/e/[a]"]["size"]) == (["/e/[a]"], 4)
    assert [fs.cat_file("/e/file", *ends) for ends in ((1, None), (None, -1), (3, 1))] == [b"123", b"012", b""]
    assert (sink.getvalue(), fs.get_mapper("/d").__getitem__("z", b"default")) == (b"f", b"default")
    assert [fs.glob(each) for each in ("/f", "/no", "/z")] == [["/f"], [], []]
    assert may_match_below("/a**/c", "/ab/b/c")
    assert may_match_below("/[a]/b", "/[a]")


@pytest.mark.parametrize("how", [{"mode": "wb"}, {"mode": "w"}, {"mode": "wb", "compression": "gzip"}])
@pytest.mark.parametrize("fails", [False, True])
def test_a_written_file_appears_only_if_its_block_succeeds(fs: Any, how: dict[str, str], fails: bool) -> None:
    content = b"new" if "b" in how["mode"] else "new"

    with pytest.raises(EOFError) if fails else nullcontext(), fs.open("/n", **how) as file:
        file.write(content)
        if fails:
            raise EOFError

    assert fs.exists("/n") != fails
    if not fails:
        with suppress(EOFError), fs.open("/n", **how | {"mode": how["mode"].replace("w", "r")}) as file:
            assert file.read() == content
            raise EOFError


@pytest.mark.parametrize(("is_taken", "effect"), [(False, "/n=0123456789"), (True, "EEXIST /n=other")])
def test_a_large_file_is_sent_while_it_is_written_and_its_close_reports_a_refusal(
    files, fs, monkeypatch, is_taken, effect
):
    monkeypatch.setattr("nodes.files.clients.fsspec_file.PIECE_SIZE", 4)

    def write() -> None:
        with fs.open("/n", "xb") as file:
            files.fill({"/n": b"other"} if is_taken else {})
            file.write(b"0123456789")
            assert (file.seekable(), file.seek(0, io.SEEK_END)) == (False, 10)
            with pytest.raises(OSError, match="uploaded data cannot be changed"):
                file.seek(9)

    assert effect_of(write, files.tree) == effect


def test_a_writer_may_seek_and_a_discarded_file_is_not_committed(fs: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nodes.files.clients.fsspec_file.PIECE_SIZE", 4)
    with fs.transaction:
        with fs.open("/f", "wb") as kept, fs.open("/n", "wb") as discarded:
            for position, content in ((0, b"abcde"), (1, b"B"), (6, b"g")):
                assert kept.seekable()
                kept.seek(position)
                kept.write(content)
            discarded.discard()
        assert not kept.seekable()

    assert (fs.cat("/f"), fs.exists("/n")) == (b"aBcde\0g", False)


def test_a_folder_is_made_at_once_and_only_a_transaction_makes_it_again(files: MemoryFiles, fs: Any) -> None:
    with fs.transaction:
        fs.makedirs("/n", exist_ok=True)
        assert fs.isdir("/n")
    with fs.open("/n/a", "wb") as file:
        file.write(b"a")
    file.commit()  # a second time
    assert fs.cat("/n/a") == b"a"

    with pytest.raises(FileNotFoundError), fs.open("/e/a", "wb"):
        files.remove("/e")


@pytest.mark.parametrize(
    ("failure", "text"), [(NotFound("why"), "why"), (NoRoom("why"), "why"), (Refused("why"), "Refused: why")]
)
def test_an_error_without_a_number_of_its_own_names_its_type(failure: Exception, text: str) -> None:
    with pytest.raises(OSError) as raised, as_os_error("/f"):
        raise failure

    assert (raised.value.strerror, raised.value.filename) == (text, "/f")
