"""No copy, move or removal loses or skips a file without a word: at random beside GNU's tools, and case by case."""

from __future__ import annotations

import errno
import io
import os
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from nodes.files.clients import cli_transfers, fsspec_transfers
from nodes.files.clients.cli_transfers import CopyOptions
from nodes.files.clients.client import FilesClient
from nodes.files.clients.localfiles import read_pieces, whole_file
from nodes.files.operations import MakeFolder, Rename
from tests.nodes.files.differential import MemoryFiles, Tree, as_fsspec, fill_local, local_tree, run_seed
from tests.nodes.files.timed import changes_in
from zactor.errors import Refused
from zactor.replication.messages import Query

RECURSIVE = CopyOptions(recursive=True)

needs_gnu = pytest.mark.skipif(sys.platform != "linux", reason="it compares with GNU's tools")


@pytest.fixture
def files() -> Iterator[MemoryFiles]:
    with closing(MemoryFiles()) as found:
        yield found


@pytest.fixture
def fs(files: MemoryFiles) -> Iterator[Any]:
    with as_fsspec(files) as found:
        yield found


def leaves(tree: Tree) -> Tree:
    return {path: what for path, what in tree.items() if what is not None}


# --- at random
@pytest.mark.extra
@needs_gnu
@pytest.mark.parametrize("seed", range(2))
def test_random_operations_do_what_gnu_does_or_are_refused(seed: int) -> None:
    verdicts = Counter(map(run_seed, range(40 * seed, 40 * seed + 40)))

    least = 8 if seed < 2 else 1  # a fresh seed of `bin/fuzz` may draw few of one sort
    assert verdicts["equal"] >= least
    assert verdicts["both refuse"] >= least


@needs_gnu
def test_the_comparison_knows_that_a_link_may_replace_an_empty_folder() -> None:
    assert run_seed(8691336905) == "equal"


# --- commands
@pytest.mark.parametrize("verb", ["copy", "move"])
@pytest.mark.parametrize(
    ("sources", "words"),
    [
        (["/jan/log", "/feb/log"], "have the same target"),
        (["/jan/log", "/all/log"], "is a source itself"),
        (["/jan/log", "/also/log"], "is a source itself"),
    ],
)
def test_a_source_replaces_no_other_one(
    files: MemoryFiles, capsys: pytest.CaptureFixture[str], verb: str, sources: list[str], words: str
) -> None:
    files.fill({"/jan/log": b"/jan/log", "/feb/log": b"/feb/log", "/all/log": b"/all/log", "/also": "all"})
    contents = {files.read(source) for source in sources}
    how = [RECURSIVE] if verb == "copy" else []

    code = files.run(lambda client: getattr(cli_transfers, verb)(client, sources, "/all", *how))

    assert code == 1
    assert words in capsys.readouterr().err
    assert contents <= set(files.tree().values())


def test_files_of_two_folders_that_merge_do_not_replace_each_other(files: MemoryFiles) -> None:
    files.fill({"/a/d/x": b"1", "/b/d/x": b"2", "/b/d/y": b"3", "/to": None})

    assert files.run(lambda client: cli_transfers.copy(client, ["/a/d", "/b/d"], "/to", RECURSIVE)) == 1
    assert (files.read("/to/d/x"), files.read("/to/d/y")) == (b"1", b"3")


def test_a_link_is_not_moved_onto_its_own_file(files: MemoryFiles, fs: Any) -> None:
    files.fill({"/file": b"1", "/link": "file"})

    assert files.run(lambda client: cli_transfers.move(client, ["/link"], "/file")) == 1
    with pytest.raises(FileExistsError, match="with a link to itself"):
        fs.mv("/link", "/file")
    assert files.read("/file") == b"1"


def test_a_local_link_to_a_folder_is_put_as_a_link(files: MemoryFiles, tmp_path: Path) -> None:
    fill_local(tmp_path, {"/build": None, "/build/report": b"local", "/latest": "build"})
    files.fill({"/build/report": b"stored"})

    assert files.put_tree(tmp_path / "latest", "/latest").problems == []
    assert leaves(files.tree()) == {"/build/report": b"stored", "/latest": "build"}


def test_a_tree_is_not_written_through_the_links_of_its_target(files: MemoryFiles, tmp_path: Path) -> None:
    new: Tree = {"/new": None, "/new/folder": None, "/new/folder/x": b"new", "/new/file": b"new"}
    old: Tree = {"/kept": None, "/kept/x": b"kept", "/to": None, "/to/folder": "../kept", "/to/file": "../kept/x"}
    files.fill(new | old)
    fill_local(tmp_path, new | old)

    for report in (
        files.put_tree(tmp_path / "new", "/to"),
        files.get_tree("/new", tmp_path / "to"),
        files.copy_tree("/new", "/to"),
    ):
        assert len(report.problems) == 2
    assert files.tree() == local_tree(tmp_path) == new | old


def test_a_folder_is_not_copied_into_itself_by_way_of_a_link(files: MemoryFiles) -> None:
    files.fill({"/d/x": b"1", "/link": "d"})

    with pytest.raises(Refused, match="cannot be copied into itself"):
        files.copy_tree("/d", "/link/copy")


def test_resume_copies_the_file_behind_a_named_link(files: MemoryFiles, tmp_path: Path) -> None:
    files.fill({"/file": b"1", "/link": "file"})

    assert files.run(lambda client: cli_transfers.get(client, ["/link"], str(tmp_path), CopyOptions(resume=True))) == 0
    assert local_tree(tmp_path) == {"/link": b"1"}


def test_a_pipe_that_does_not_block_is_not_taken_for_ended(files: MemoryFiles) -> None:
    reading, writing = os.pipe()
    os.set_blocking(reading, False)

    class LatePipe(io.FileIO):
        def read(self, size: int | None = -1, /) -> bytes:
            piece = super().read(size)
            if piece is None and is_late:
                os.write(writing, b"late")
                os.close(writing)
            return piece

    with LatePipe(reading) as pipe:
        is_late = False
        with pytest.raises(BlockingIOError):
            files.put(pipe, "/a")
        is_late = True

        async def pieces(_files: FilesClient) -> list[bytes]:
            return [piece async for piece in read_pieces(pipe) if piece != b""]

        assert files.run(pieces) == [b"late"]


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A local folder in which `private` cannot be read, also by root."""
    fill_local(tmp_path, {"/open": None, "/open/a": b"1", "/private": None, "/private/b": b"2"})

    def refusing(real: Callable[[Any], Any], path: Any) -> Any:
        if str(path).endswith("private"):
            raise PermissionError(errno.EACCES, "Permission denied", path)
        return real(path)

    for name in ("listdir", "scandir"):
        monkeypatch.setattr(os, name, partial(refusing, getattr(os, name)))
    return tmp_path


def test_a_folder_that_cannot_be_read_is_named(files: MemoryFiles, home: Path) -> None:
    (problem,) = files.put_tree(home, "/home").problems

    assert (problem.path, type(problem.error)) == ("/home/private", PermissionError)
    assert leaves(files.tree()) == {"/home/open/a": b"1"}


# --- fsspec
@pytest.mark.parametrize("source", ["", "/*", "/*/?", "/**/b"])
def test_fsspec_raises_for_a_folder_that_cannot_be_read(fs: Any, home: Path, source: str) -> None:
    with pytest.raises(PermissionError, match="private"):
        fs.put(f"{home}{source}", "/home/", recursive=True)

    assert fs.find("/") == []


def test_a_pattern_need_not_read_folders_that_it_cannot_match(fs: Any, home: Path) -> None:
    fs.put(f"{home}/o*/?", "/home/")

    assert fs.find("/") == ["/home/a"]


def test_a_pattern_passes_over_a_folder_that_goes_meanwhile(fs: Any, home: Path, monkeypatch) -> None:
    def scan_unless_gone(path: Any) -> Any:
        return scan(f"{path} has gone" if str(path).endswith("private") else path)

    scan = os.scandir
    monkeypatch.setattr(os, "scandir", scan_unless_gone)
    fs.put(f"{home}/*/?", "/home/")

    assert fs.find("/") == ["/home/a"]


def test_a_listing_that_fails_is_not_taken_for_an_empty_folder(files: MemoryFiles, fs: Any) -> None:
    files.fill({"/d/sub/x": b"1"})

    def before(_server: str, message: Any) -> None:
        if isinstance(message, Query) and b"/d/sub" in message.body:
            raise Refused("not now")

    files.cluster.before = before
    for call in (lambda: fs.find("/d"), lambda: fs.glob("/d/**"), lambda: fs.isdir("/d/sub")):
        with pytest.raises(OSError, match="not now"):
            call()


D: Tree = {"/d/a.csv": b"a", "/d/b.csv": b"b", "/d/old/c.csv": b"c"}


@pytest.mark.parametrize(
    ("source", "target", "how", "expected"),
    [
        ("/d/*", "/d/old/", {"recursive": True}, OSError),
        ("/d/*", "/e/", {}, IsADirectoryError),
        ("/d/*.txt", "/e/", {}, FileNotFoundError),
        (["/d/a.csv", "/d/none"], "/e/", {"recursive": True}, FileNotFoundError),
        (["/d/a.csv", "/d/b.csv"], ["/d/b.csv", "/d/a.csv"], {}, FileExistsError),
        (["/d/a.csv", "/d/b.csv"], ["/x"], {}, ValueError),
        ("/d/*.csv", "/d/", {}, D),
        ("/d/*.csv", "/d/old/", {}, {"/d/old/a.csv": b"a", "/d/old/b.csv": b"b", "/d/old/c.csv": b"c"}),
        ("/d/**/*.csv", "/d/old", {}, {"/d/old/a.csv": b"a", "/d/old/b.csv": b"b", "/d/old/old/c.csv": b"c"}),
        (["/d/b.csv", "/d/a.csv"], ["/x", "/d/b.csv"], {}, {"/x": b"b", "/d/b.csv": b"a", "/d/old/c.csv": b"c"}),
        ("/d", "/e", {"recursive": True, "maxdepth": 1}, {"/e/a.csv": b"a", "/e/b.csv": b"b", "/d/old/c.csv": b"c"}),
        (["/d"], ["/e"], {"recursive": True}, {"/e/a.csv": b"a", "/e/b.csv": b"b", "/e/old/c.csv": b"c"}),
    ],
)
def test_mv_moves_all_that_it_takes_away_or_changes_nothing(
    files: MemoryFiles, fs: Any, source: Any, target: Any, how: dict[str, Any], expected: Any
) -> None:
    files.fill(D)

    if isinstance(expected, dict):
        fs.mv(source, target, **how)
    else:
        with pytest.raises(expected):
            fs.mv(source, target, **how)

    assert leaves(files.tree()) == (expected if isinstance(expected, dict) else D)


def test_mv_leaves_a_folder_that_another_client_makes_where_a_moved_file_was(files: MemoryFiles, fs: Any) -> None:
    files.fill({"/a": b"a"})

    def make_folder(_server: str, message: Any) -> None:
        if any(isinstance(each, Rename) for each in changes_in(message)):
            files.cluster.own(MakeFolder("/a"))

    files.cluster.after = make_folder
    fs.mv(["/a"], ["/b"])

    assert files.tree() == {"/a": None, "/b": b"a"}


def test_a_recursive_copy_keeps_links_to_folders_and_to_nowhere(files: MemoryFiles, fs: Any, tmp_path: Path) -> None:
    files.fill({"/d/sub/x": b"1", "/d/folder": "sub", "/d/file": "sub/x", "/d/broken": "nowhere"})
    expected = {"/sub/x": b"1", "/folder": "sub", "/file": b"1", "/broken": "nowhere"}

    fs.cp("/d", "/copy", recursive=True)
    fs.get("/d/", str(tmp_path), recursive=True)
    fs.put(f"{tmp_path}/", "/back", recursive=True)

    assert leaves(local_tree(tmp_path)) == expected
    for top in ("/copy", "/back"):
        assert {top + path: what for path, what in expected.items()}.items() <= files.tree().items()


@pytest.mark.parametrize(("source", "target"), [("/d", "/e"), ("/d/*", "/e/"), (["/d"], "/e/"), (["/d"], ["/e"])])
def test_a_copy_without_recursive_warns_of_folders(files: MemoryFiles, fs: Any, source: Any, target: Any) -> None:
    files.fill(D)

    with pytest.warns(UserWarning, match="recursive=True"):
        fs.cp(source, target)


def test_a_missing_source_is_passed_over_only_on_request(files: MemoryFiles, fs: Any) -> None:
    files.fill(D)

    fs.cp(["/d/a.csv", "/d/none"], "/e/", on_error="ignore")

    assert fs.find("/e") == ["/e/a.csv"]


def test_rm_with_a_depth_leaves_what_is_deeper_or_behind_a_link(files: MemoryFiles, fs: Any) -> None:
    files.fill(D | {"/link": "d", "/d/empty": None})

    fs.rm("/link", recursive=True, maxdepth=1)
    assert leaves(files.tree()) == D
    fs.rm("/d", recursive=True, maxdepth=1)
    assert files.tree() == {"/d": None, "/d/old": None, "/d/old/c.csv": b"c"}


def test_a_move_to_another_topology_removes_only_the_version_that_it_has_copied(
    files: MemoryFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    files.fill({"/d/a": b"1", "/d/link": "a", "/late": b"old"})
    copy_file = fsspec_transfers.copy_file

    def copy_and_replace(fs: Any, source: str, target: str) -> int:
        version = copy_file(fs, source, target)
        files.put(b"new", source)
        return version

    with closing(MemoryFiles("other")) as other, as_fsspec(files, other) as fs:
        fs.mv("/d", "zactor://other/e", recursive=True)
        monkeypatch.setattr(fsspec_transfers, "copy_file", copy_and_replace)
        with pytest.raises(OSError, match="version"):
            fs.mv("/late", "zactor://other/late")

        assert leaves(other.tree()) == {"/e/a": b"1", "/e/link": "a", "/late": b"old"}
    assert files.tree() == {"/late": b"new"}


# --- transactions
def _replace_folder(fs: Any) -> None:
    fs.rm("/d", recursive=True)
    fs.mkdir("/d")
    fs.pipe("/d/new", b"new")


def _write_and_rename(fs: Any) -> None:
    fs.pipe("/part", b"new")
    fs.mv("/part", "/d/a.csv")


def _copy_and_remove(fs: Any) -> None:
    fs.cp("/d/a.csv", "/d/b.csv")
    fs.rm_file("/d/a.csv")


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda fs: fs.touch("/d/a.csv"), D | {"/d/a.csv": b""}),
        (lambda fs: fs.cp_file("/d/a.csv", "/d/b.csv"), D | {"/d/b.csv": b"a"}),
        (_replace_folder, {"/d/new": b"new"}),
        (_write_and_rename, D | {"/d/a.csv": b"new"}),
        (_copy_and_remove, {"/d/b.csv": b"a", "/d/old/c.csv": b"c"}),
    ],
)
def test_a_transaction_changes_files_at_its_end_or_not_at_all(
    files: MemoryFiles, fs: Any, change: Callable[[Any], None], expected: Tree
) -> None:
    files.fill(D)

    with suppress(KeyError), fs.transaction:
        change(fs)
        raise KeyError
    assert leaves(files.tree()) == D

    with fs.transaction:
        change(fs)
    assert leaves(files.tree()) == expected


def test_a_transaction_does_not_remove_what_it_has_just_written(files: MemoryFiles, fs: Any) -> None:
    files.fill(D)

    with fs.transaction:
        fs.pipe("/d/new.csv", b"new")
        with pytest.raises(OSError, match="the old file or the new one"):
            fs.rm("/d/*.csv")
        with pytest.raises(FileNotFoundError):
            fs.rm("/none")

    assert leaves(files.tree()) == D | {"/d/new.csv": b"new"}


def test_a_file_that_is_open_at_the_end_of_its_transaction_is_an_error(fs: Any) -> None:
    with pytest.raises(OSError, match="still open"), fs.transaction:
        (file := fs.open("/a", "wb")).write(b"1")

    assert fs.find("/") == []
    file.discard()  # an older fsspec leaves that undone, and the file would warn during another test


@pytest.mark.parametrize("paths", ["", ["/a", ""]])
def test_an_empty_path_does_not_remove_or_move_all_files(files: MemoryFiles, fs: Any, paths: Any) -> None:
    files.fill({"/a": b"a", "/b": None})

    with pytest.raises(FileNotFoundError, match="an empty path"):
        fs.rm(paths, recursive=True)
    with pytest.raises(FileNotFoundError, match="an empty path"):
        fs.mv(paths, "/b", recursive=True)

    assert files.tree() == {"/a": b"a", "/b": None}


@pytest.mark.parametrize("verb", ["put", "get", "copy"])
def test_a_link_replaces_the_empty_folder_that_a_copy_of_0_3_made_of_it(
    files: MemoryFiles, fs: Any, tmp_path: Path, verb: str
) -> None:
    tree: Tree = {"/from/v1/a": b"a", "/from/latest": "v1", "/to/latest": None}
    files.fill(tree)
    fill_local(tmp_path, {"/from/v1": None} | tree)
    source = f"{tmp_path if verb == 'put' else ''}/from/"
    target = f"{tmp_path if verb == 'get' else ''}/to/"

    getattr(fs, verb)(source, target, recursive=True)

    assert (local_tree(tmp_path) if verb == "get" else files.tree())["/to/latest"] == "v1"


# --- local files
@pytest.mark.parametrize("how", ["file", "folder", "fsspec"])
@pytest.mark.parametrize("mode", ["r+b", "ab"], ids=["overwritten", "grown"])
def test_a_file_that_is_overwritten_during_its_put_is_named(
    files: MemoryFiles,
    fs: Any,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    how: str,
    mode: str,
) -> None:
    local, put = tmp_path / "table", FilesClient.put
    local.write_bytes(bytes(100_000))
    os.utime(local, (1, 1))

    async def put_beside_a_writer(*arguments: Any, **options: Any) -> Any:
        stored = await put(*arguments, **options)
        with local.open(mode) as file:
            file.write(b"new")
        return stored

    monkeypatch.setattr(FilesClient, "put", put_beside_a_writer)
    said = ""

    if how == "fsspec":
        try:
            fs.put(local, "/copy")
        except OSError as error:
            said = str(error)
    else:
        source = str(local if how == "file" else tmp_path)
        code = files.run(lambda client: cli_transfers.put(client, [source], "/copy", RECURSIVE))
        said = capsys.readouterr().err
        assert bool(code) == bool(said)

    assert "changed while it was read" in said if mode == "r+b" else not said


def test_a_private_file_is_replaced_by_a_private_one(tmp_path: Path) -> None:
    archive = tmp_path / "a.tar"
    archive.touch(0o600)

    with whole_file(archive) as file:
        assert os.fstat(file.fileno()).st_mode & 0o777 == 0o600


def test_a_full_local_disk_is_an_error_that_names_the_file(tmp_path: Path) -> None:
    with pytest.raises(OSError, match=r"a\.tar"), whole_file(tmp_path / "a.tar"):
        raise OSError(errno.ENOSPC, "No space left on device")

    assert not list(tmp_path.iterdir())


def test_a_local_folder_is_refused_before_anything_is_written() -> None:
    with pytest.raises(IsADirectoryError), whole_file(Path()):
        pytest.fail("the block has begun")
