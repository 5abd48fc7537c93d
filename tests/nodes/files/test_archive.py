"""Folders as tar archives: what is saved any tar reads, what any tar wrote is restored, and nothing leads astray."""

from __future__ import annotations

import asyncio
import io
import random
import subprocess
import tarfile
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

from nodes.files.clients import tar, trees
from nodes.files.clients.client import FilesClient
from nodes.files.clients.tar import ArchiveReport
from nodes.files.messages import SMALL_SIZE_MAX
from nodes.files.operations import Attributes, Stat
from tests.nodes.files.standins import Cluster
from zactor.errors import UserError
from zactor.message import Ref
from zactor.version import VERSION

pytestmark = pytest.mark.costly

LARGE = random.Random(2).randbytes(3 * SMALL_SIZE_MAX + 5)


def with_files(work: Callable[[FilesClient], Coroutine[Any, Any, Any]]) -> Any:
    async def run() -> Any:
        return await work(FilesClient(Cluster(), Ref("metadata")))

    return asyncio.run(run())


async def fill(files: FilesClient) -> None:
    """A folder with all that can be in one, and names that only pax headers can hold."""
    await files.mkdir("/docs/empty", parents=True)
    await files.mkdir("/docs/private", mode=0o700)
    await files.put([b"hello"], "/docs/a.txt", mode=0o600, attributes={"a=b\n": bytes(range(256)), "type": b"x"})
    await files.put([LARGE], "/docs/private/large")
    await files.create("/docs/none")
    await files.put([b"key"], "/docs/like/a/key", parents=True)
    await files.symlink("/docs/latest", "private/large")
    await files.put([b"long"], f"/docs/{'ü' * 120}")
    for number in range(40):
        await files.put([bytes(number)], f"/docs/n{number:02}")


Shape = dict[str, tuple[str, int, str, bytes, Attributes]]


async def shape(files: FilesClient, path: str) -> Shape:
    """All below a path: kind, mode, target, content and attributes. Some folders are "implied"."""
    found: Shape = {}
    async for here, item in trees.walk(files, path):
        content = await files.read(here) if item.kind == "file" else b""
        kind = "implied" if item.is_implied else item.kind
        found[here.removeprefix(path)] = (kind, item.mode, item.target, content, item.attributes)
    return found


async def saved(files: FilesClient, path: str) -> bytes:
    sink = io.BytesIO()
    await tar.save(files, path, sink)
    return sink.getvalue()


def tar_of(*members: tuple[str, bytes | str | None], kind: bytes = tarfile.SYMTYPE) -> bytes:
    """An archive of files (with a content), links (to a name) and folders (None)."""
    sink = io.BytesIO()
    with tarfile.open(fileobj=sink, mode="w") as made:
        for name, what in members:
            info = tarfile.TarInfo(name)
            if isinstance(what, bytes):
                info.size = len(what)
                made.addfile(info, io.BytesIO(what))
            else:
                info.type, info.linkname = (kind, what) if what is not None else (tarfile.DIRTYPE, "")
                info.mode = 0o755
                made.addfile(info)
    return sink.getvalue()


def restored(content: bytes) -> tuple[ArchiveReport, Shape]:
    async def work(files: FilesClient) -> Any:
        await files.put([b"kept"], "/outside")
        return await tar.restore(files, io.BytesIO(content), "/to"), await shape(files, "/")

    moved, found = with_files(work)
    assert found["outside"][3] == b"kept"
    return moved, found


async def times(files: FilesClient, path: str) -> dict[str, int]:
    """The times of all files and folders below a path."""
    found = [(here.removeprefix(path), item) async for here, item in trees.walk(files, path)]
    return {here: item.mtime_ns for here, item in found if here and item.kind != "link"}


def test_what_is_saved_and_restored_is_the_same() -> None:
    async def work(files: FilesClient) -> None:
        await fill(files)
        for number, time_ns in enumerate((0, 1, -1, -1_500_000_000, 10**18 + 1, (1 << 62) + 1)):
            await files.set_time(f"/docs/n{number:02}", time_ns)
        await files.set_time("/docs/private", 77)
        moved = await tar.restore(files, io.BytesIO(await saved(files, "/docs")), "/copy")

        assert await shape(files, "/copy") == await shape(files, "/docs")
        assert await times(files, "/copy") == await times(files, "/docs")
        assert (moved.files, moved.folders, moved.links, moved.problems) == (45, 4, 1, [])

    with_files(work)


def test_what_is_saved_is_read_by_tar(tmp_path: Path) -> None:
    async def work(files: FilesClient) -> tuple[bytes, Stat]:
        await fill(files)
        return await saved(files, "/docs"), await files.stat("/docs/a.txt")

    content, stat = with_files(work)
    (tmp_path / "docs.tar").write_bytes(content)
    done = subprocess.run(["tar", "xf", "docs.tar"], cwd=tmp_path, check=True, capture_output=True)

    assert done.stderr == b""
    assert len(content) % 10_240 == 0
    assert (tmp_path / "private" / "large").read_bytes() == (tmp_path / "latest").read_bytes() == LARGE
    assert (tmp_path / ("ü" * 120)).read_bytes() == b"long"
    assert (tmp_path / "a.txt").stat().st_mode & 0o777 == 0o600
    assert (tmp_path / "a.txt").stat().st_mtime_ns == stat.mtime_ns
    assert (tmp_path / "empty").is_dir()


@pytest.mark.parametrize("compression", ["", "--gzip", "--xz"])
def test_what_tar_wrote_is_restored(tmp_path: Path, compression: str) -> None:
    source = tmp_path / "source"
    (source / "deep").mkdir(parents=True)
    (source / "deep" / "large").write_bytes(LARGE)
    (source / "small").write_bytes(b"small")
    (source / "same").hardlink_to(source / "small")
    (source / "link").symlink_to("deep/large")
    made = subprocess.run(["tar", "cf", "-", *compression.split(), "."], cwd=source, check=True, capture_output=True)

    moved, found = restored(made.stdout)

    assert moved.problems == []
    assert found["to/deep/large"][3] == found["to/link"][3] or found["to/link"][2] == "deep/large"
    assert found["to/deep/large"][3] == LARGE
    assert found["to/small"][3] == found["to/same"][3] == b"small"


def test_one_file_is_saved_under_its_name_and_who_wrote_the_archive_stands_before_it() -> None:
    async def work(files: FilesClient) -> bytes:
        await fill(files)
        return await saved(files, "/docs/a.txt")

    with tarfile.open(fileobj=io.BytesIO(with_files(work))) as made:
        assert made.getnames() == ["a.txt"]
        assert made.pax_headers == {"comment": f"zactor {VERSION}"}


def test_files_that_are_there_are_replaced_and_others_stay() -> None:
    async def work(files: FilesClient) -> dict[str, Any]:
        await files.mkdir("/to")
        await files.put([b"old"], "/to/a")
        await files.put([b"old"], "/to/b")
        await files.symlink("/to/link", "/nowhere")
        await tar.restore(files, io.BytesIO(tar_of(("a", b"new"), ("link", "a"), ("a", b"newer"))), "/to")
        return await shape(files, "/to")

    found = with_files(work)
    assert (found["/a"][3], found["/b"][3], found["/link"][2]) == (b"newer", b"old", "a")


def test_a_folder_that_the_archive_does_not_name_is_made() -> None:
    _, found = restored(tar_of(("deep/er/small", b"1"), ("deep/large", LARGE)))

    assert found["to/deep/er/small"][3] == b"1"
    assert found["to/deep/large"][3] == LARGE


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (tar_of(("../outside", b"evil"), ("good", b"1")), "may lead outside of the target folder"),
        (tar_of(("a/../../outside", LARGE), ("good", b"1")), "may lead outside of the target folder"),
        (tar_of(("up", "/"), ("up/outside", b"evil"), ("good", b"1")), "leads through the link /to/up"),
        (tar_of(("pipe", ""), ("good", b"1"), kind=tarfile.FIFOTYPE), "is not a file, folder or link"),
        (tar_of(("hard", "../outside"), ("good", b"1"), kind=tarfile.LNKTYPE), "may lead outside of the target folder"),
        (tar_of(("hard", "nothing"), ("good", b"1"), kind=tarfile.LNKTYPE), "nothing"),
        (tar_of((f"{'n' * 300}", b"1"), ("good", b"1")), "255"),
        (tar_of(("file", b"1"), ("file/below", b"1"), ("good", b"1")), "file"),
    ],
)
def test_a_member_that_may_not_be_is_named_and_the_others_are_restored(content: bytes, words: str) -> None:
    moved, found = restored(content)

    (problem,) = moved.problems
    assert words in problem
    assert found["to/good"][3] == b"1"


def test_a_link_that_the_archive_brings_is_not_written_through() -> None:
    moved, found = restored(tar_of(("outside", "/outside"), ("outside", b"file")))

    assert moved.problems == []
    assert found["to/outside"][0:4:3] == ("file", b"file")


def test_a_time_is_not_set_through_a_link_of_the_archive() -> None:
    """A folder with a time, and a link of the same name in its place."""

    async def work(files: FilesClient) -> tuple[int, int]:
        await files.mkdir("/outside")
        before = (await files.stat("/outside")).mtime_ns
        await tar.restore(files, io.BytesIO(tar_of(("name", None), ("name", "/outside"))), "/to")
        assert (await files.stat("/to/name", follow=False)).kind == "link"
        return before, (await files.stat("/outside")).mtime_ns

    before, after = with_files(work)
    assert before == after != 0


@pytest.mark.parametrize("time", ["nan", "inf", "1e30", "no"])
def test_a_time_that_no_file_can_have_is_left_out(time: str) -> None:
    info = tarfile.TarInfo("a")
    info.pax_headers = {"mtime": time}
    moved, found = restored(info.tobuf(tarfile.PAX_FORMAT) + bytes(10_240))

    assert moved.problems == []
    assert found["to/a"][0] == "file"


@pytest.mark.parametrize("content", [b"no archive", LARGE, tar_of(("large", LARGE))[:-100_000]])
def test_what_is_no_whole_archive_is_said(content: bytes) -> None:
    with pytest.raises(UserError, match="not a tar archive, or it is incomplete"):
        restored(content)


def test_a_file_that_goes_while_the_folder_is_saved_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    async def work(files: FilesClient) -> ArchiveReport:
        await fill(files)
        real: Callable[[str, io.BytesIO], Awaitable[Stat]] = files.get

        async def get(path: str, sink: io.BytesIO) -> Stat:
            if path == "/docs/n07":
                await files.remove(path)
            return await real(path, sink)

        monkeypatch.setattr(files, "get", get)
        return await tar.save(files, "/docs", io.BytesIO())

    moved = with_files(work)
    assert moved.problems == ["/docs/n07: was removed before it was read"]
    assert moved.files == 44


def test_whatever_a_put_fails_with_is_said_with_its_file(monkeypatch: pytest.MonkeyPatch) -> None:
    real = FilesClient.put

    async def put(files: FilesClient, source: Any, path: str, **how: Any) -> Any:
        if path.endswith("odd"):
            raise AssertionError("nobody expects this")
        return await real(files, source, path, **how)

    monkeypatch.setattr(FilesClient, "put", put)

    moved, found = restored(tar_of(("odd", b"1"), ("good", b"1")))

    assert moved.problems == ["odd: AssertionError: nobody expects this"]
    assert found["to/good"][3] == b"1"


def test_names_in_another_encoding_go_through_an_archive() -> None:
    async def work(files: FilesClient) -> Any:
        await files.mkdir("/a")
        await files.put([b"1"], "/a/caf\udce9")
        await files.put([b"2"], "/a/Icon\r")
        sink = io.BytesIO()
        await tar.save(files, "/a", sink)
        await tar.restore(files, io.BytesIO(sink.getvalue()), "/b")
        return await shape(files, "/b")

    assert set(with_files(work)) == {"", "/caf\udce9", "/Icon\r"}
