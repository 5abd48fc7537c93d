"""What has its name outlives a power failure: the bytes are synced before the rename, and the folder after it."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

from zactor.storage.atomic import make_folders, new_file, write_output, write_whole
from zactor.storage.statefolder import replacing
from zactor.world import Rename, Sync, SyncFolder, Truncate, Write


@pytest.fixture
def order(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The syncs and renames in their order, each with the name of the file or folder."""
    seen: list[str] = []
    fsync, replace = os.fsync, Path.replace

    def synced(handle: int) -> None:
        seen.append(f"sync {os.path.basename(os.readlink(f'/proc/self/fd/{handle}'))}")
        fsync(handle)

    def replaced(path: Path, to: Path) -> Path:
        seen.append(f"rename {path.name} {to.name}")
        return replace(path, to)

    monkeypatch.setattr(os, "fsync", synced)
    monkeypatch.setattr(Path, "replace", replaced)
    return seen


@pytest.mark.linux
def test_a_file_is_synced_before_it_has_its_name_and_the_name_after_that(tmp_path: Path, order: list[str]) -> None:
    write_whole(tmp_path / "note", b"x")

    assert order == ["sync note.part", "rename note.part note", f"sync {tmp_path.name}"]


def test_a_file_that_need_not_last_is_not_waited_for(tmp_path: Path, order: list[str]) -> None:
    write_whole(tmp_path / "book", b"x", durable=False)

    assert order == ["rename book.part book"]


@pytest.mark.linux
def test_each_new_folder_has_its_name_durably(tmp_path: Path, order: list[str]) -> None:
    make_folders(tmp_path / "a" / "b")
    assert order == ["sync a", f"sync {tmp_path.name}"]
    assert (tmp_path / "a" / "b").stat().st_mode & 0o777 == 0o700

    make_folders(tmp_path / "a" / "b")
    assert len(order) == 2


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has files without a name")
def test_an_output_has_no_name_until_it_is_whole(tmp_path):
    def pieces():
        yield bytes(100_000)
        assert [each.read_bytes() for each in tmp_path.iterdir()] == [b"old"]  # all that a kill would leave

    (tmp_path / "out").write_bytes(b"old")
    write_output(tmp_path / "out", pieces())

    assert [each.read_bytes() for each in tmp_path.iterdir()] == [bytes(100_000)]


@pytest.mark.linux
@pytest.mark.parametrize("has_unnamed_files", [False, True])
def test_an_output_is_synced_before_it_has_its_name_and_the_name_after_that(
    tmp_path, monkeypatch, order, has_unnamed_files
):
    if not has_unnamed_files:
        monkeypatch.setattr("zactor.storage.atomic.open_unnamed", lambda *_: None)

    write_output(tmp_path / "out", [b"x"])

    assert [step.split()[0] for step in order] == ["sync", "rename", "sync"]
    assert order[-1] == f"sync {tmp_path.name}"
    assert (tmp_path / "out").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("has_unnamed_files", [False, True])
def test_an_output_that_fails_halfway_leaves_only_the_old_file(tmp_path, monkeypatch, has_unnamed_files):
    def pieces():
        yield b"new"
        raise OSError("the source has failed")

    if not has_unnamed_files:
        monkeypatch.setattr("zactor.storage.atomic.open_unnamed", lambda *_: None)
    (tmp_path / "out").write_bytes(b"old")

    with pytest.raises(OSError, match="the source has failed"):
        write_output(tmp_path / "out", pieces())

    assert [each.read_bytes() for each in tmp_path.iterdir()] == [b"old"]


def test_an_output_follows_a_link_and_goes_into_a_pipe(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(tmp_path / "out")
    os.mkfifo(tmp_path / "pipe")
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)

    write_output(tmp_path / "link", [b"linked"])
    write_output(tmp_path / "pipe", [b"piped"])

    with open(reader, "rb") as pipe:
        assert pipe.read() == b"piped"
    assert (tmp_path / "out").read_bytes() == b"linked"


def test_a_file_of_a_node_is_replaced_by_way_of_an_emptied_and_synced_one() -> None:
    assert list(replacing("node", "sub/file", b"new", "@0.part")) == [
        Truncate("node", "@0.part", 0),
        Write("node", "@0.part", 0, b"new"),
        Sync("node", ("@0.part",)),
        Rename("node", "@0.part", "sub/file"),
        SyncFolder("node", "sub"),
    ]


@pytest.mark.linux
@pytest.mark.parametrize("way", ["unnamed", "linked", "renamed"])
def test_a_new_file_is_synced_before_it_has_its_name_and_replaces_nothing(tmp_path, monkeypatch, order, way) -> None:
    def refuse(*_paths: object) -> None:
        raise PermissionError("this file system has no hard links")

    if way != "unnamed":
        monkeypatch.setattr("zactor.storage.atomic.open_unnamed", lambda *_: None)
    if way == "renamed":
        monkeypatch.setattr(os, "link", refuse)

    with new_file(tmp_path / "save") as file:
        file.write(b"first")
        assert [each.suffix for each in tmp_path.iterdir()] == ([] if way == "unnamed" else [".part"])
    first, last = (step for step in order if step.startswith("sync"))
    with pytest.raises(FileExistsError), new_file(tmp_path / "save") as file:
        file.write(b"second")

    assert first == order[0] not in ("sync save", last)
    assert last == f"sync {tmp_path.name}"
    assert [each.read_bytes() for each in tmp_path.iterdir()] == [b"first"]
