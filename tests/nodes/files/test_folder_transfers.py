"""A put or get of files and folders: what is skipped or resumed, and what the user is told."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import asyncio
import errno
import io
import os
import socket
from pathlib import Path
from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.clients import cli_transfers, trees
from nodes.files.clients.cli_transfers import CopyOptions
from nodes.files.clients.localfiles import part_of
from nodes.files.clients.splicing_user import TrialSplice
from nodes.files.messages import (
    READ_SIZE,
    SMALL_SIZE_MAX,
    AlreadyExists,
    NoRoom,
    ReadChunk,
    StoreBatch,
    StoreSmall,
    WriteChunk,
)
from tests.nodes.files.differential import MemoryFiles, fill_local, local_tree
from tests.nodes.files.timed import BYTES, CHUNK, TimedCluster, timed
from tests.nodes.files.tree_copies import files  # noqa: F401 - a fixture
from zactor.errors import UserError
from zactor.replication.messages import Query


class Sink(io.BytesIO):
    """A pipe that takes only a part of a large write."""

    def write(self, content: Any) -> int:
        return super().write(content[: READ_SIZE // 2])


@pytest.mark.parametrize(("size", "at_once"), [(9, 3), (10, trees.LARGE_AT_ONCE)])
@timed
async def test_small_and_large_files_have_their_own_limits(tmp_path, monkeypatch, size, at_once):
    monkeypatch.setattr(trees, "SMALL_AT_ONCE", 3)
    monkeypatch.setattr(trees, "LARGE_SIZE", 10)
    fill_local(tmp_path, {f"/{name}": bytes(size) for name in "abcd"})
    cluster = TimedCluster()
    cluster.slow({StoreSmall: 1.0})

    await trees.put_tree(cluster.files, tmp_path, "/to", resume=True)  # which puts no files in batches

    assert cluster.most_at_once[StoreSmall] == at_once
    assert (await trees.copy_tree(cluster.files, "/to", "/copy")).bytes == 4 * size


@pytest.mark.parametrize(("resume", "skipped"), [(False, 0), (True, 1)])
@timed
async def test_only_resume_skips_a_file_and_never_one_that_has_grown(tmp_path, resume, skipped):
    files = TimedCluster().files
    fill_local(tmp_path, {"/same": b"1", "/grown": b"1"})
    await trees.put_tree(files, tmp_path, "/to")

    (tmp_path / "grown").write_bytes(b"12")
    put = await trees.put_tree(files, tmp_path, "/to", resume=resume)
    (tmp_path / "grown").write_bytes(b"123")
    got = await trees.get_tree(files, "/to", tmp_path, resume=resume)

    assert (put.skipped, got.skipped, local_tree(tmp_path)) == (skipped, skipped, {"/same": b"1", "/grown": b"12"})


@pytest.mark.parametrize(("local", "stored"), [(b"1", b"2"), (b"2", b"1")])
@timed
async def test_resume_does_not_skip_a_file_of_the_same_size_with_other_bytes(tmp_path, local, stored):
    files = TimedCluster().files
    fill_local(tmp_path, {"/a": local})
    await files.put(stored, "/a")

    await trees.get_tree(files, "/a", tmp_path / "a", resume=True)

    assert local_tree(tmp_path) == {"/a": stored}


@pytest.mark.parametrize(("name", "other"), [("/first", "/second"), ("/second", "/first")])
@timed
async def test_resume_drops_its_part_if_an_older_or_newer_file_takes_the_name_meanwhile(tmp_path, name, other):
    cluster = TimedCluster()
    contents = {"/first": BYTES[: CHUNK + 1], "/second": BYTES[1 : CHUNK + 2]}
    for path, content in contents.items():
        await cluster.files.put(content, path)
    part_of(tmp_path / "a").write_bytes(contents[name][:CHUNK])

    def rename(_server: str, message: Any) -> None:
        if isinstance(message, Query) and isinstance(op.decode_question(message.body), op.GetContent):
            cluster.own(op.Rename(other, name))

    cluster.after = rename
    await trees.get_tree(cluster.files, name, tmp_path / "a", resume=True)

    assert local_tree(tmp_path) == {"/a": contents[other]}


@timed
async def test_resume_pins_only_a_file_of_which_it_must_read_bytes(tmp_path):
    cluster = TimedCluster()
    fill_local(tmp_path, {"/plain": b"abc", "/spliced": b"aBc"})
    await cluster.files.put(b"abc", "/plain")
    await TrialSplice(3, 3, [(1, b"B")]).store(cluster.files, await cluster.files.put(b"abc", "/spliced"))
    cluster.asked.clear()

    report = await trees.put_tree(cluster.files, tmp_path, "/", resume=True)

    assert (report.skipped, [each.path for each in cluster.sent(op.Pin)]) == (2, ["/spliced"])


def test_what_cannot_be_copied_is_in_the_report_and_replaces_nothing(files: MemoryFiles, tmp_path: Path) -> None:
    files.fill({"/file": b"1", "/folder": None})
    os.mkfifo(tmp_path / "pipe")

    reports = [
        files.put_tree(tmp_path, "/folder"),
        files.put_tree(tmp_path, "/.."),
        files.copy_tree("/file", "/folder"),
    ]
    with pytest.raises(AlreadyExists):
        files.run(lambda client: trees.link(client, "/file", "folder"))

    errors = [type(each.error).__name__ for report in reports for each in report.problems]
    assert errors == ["OSError", "BadPath", "IsAFolder"]
    assert files.tree() == {"/file": b"1", "/folder": None}


@pytest.mark.parametrize("refusal", [errno.EPERM, errno.EACCES])
def test_a_get_waits_for_the_reader_of_a_pipe_and_not_for_a_socket(files, tmp_path, monkeypatch, refusal):
    monkeypatch.setattr(trees, "PIPE_POLL_S", 0.001)
    monkeypatch.chdir(tmp_path)
    files.fill({"/file": b"1", "/empty": b""})
    os.mkfifo("pipe")

    async def work(client: Any) -> bytes:
        get = asyncio.create_task(trees.get_file(client, "/file", Path("pipe")))
        await asyncio.sleep(0)
        with open(os.open("pipe", os.O_RDWR | os.O_NONBLOCK), "rb") as pipe:
            await get
            for path in ("/file", "/empty"):
                assert (await trees.get_tree(client, path, Path("pipe"), resume=True)).files == 1
            return pipe.read()

    def forbid(*_arguments: Any) -> int:
        raise PermissionError(refusal, "Permission denied")

    assert files.run(work) == b"11"
    with monkeypatch.context() as patch:
        patch.setattr(os, "open", forbid)
        with pytest.raises(PermissionError):
            files.run(lambda client: asyncio.wait_for(trees.get_file(client, "/file", Path("pipe")), 1))
    with socket.socket(socket.AF_UNIX) as own:
        own.bind("socket")
        with pytest.raises(OSError, match="socket"):
            files.run(lambda client: trees.get_file(client, "/file", Path("socket")))


@pytest.mark.parametrize("size", [READ_SIZE, READ_SIZE + 1])
@timed
async def test_a_sink_that_takes_parts_gets_all_bytes(size):
    cluster = TimedCluster()
    await cluster.files.put(BYTES[:size], "/a")
    sink = Sink()

    await trees.pour(cluster.files, "/a", sink)

    assert (sink.getvalue() == BYTES[:size], len(cluster.sent(op.Pin))) == (True, size - READ_SIZE)


@timed
async def test_a_large_file_goes_to_its_sink_before_all_of_it_is_fetched():
    cluster = TimedCluster()
    await cluster.files.put(2 * BYTES, "/a")
    fetched = []

    class Watching(io.BytesIO):
        def write(self, content: Any) -> int:
            fetched.append(len(cluster.sent(ReadChunk)))
            return super().write(content)

    sink = Watching()
    await trees.pour(cluster.files, "/a", sink)

    assert (sink.getvalue() == 2 * BYTES, fetched[0] < fetched[-1]) == (True, True)


@pytest.mark.parametrize("command", ["put", "put -r", "cp", "cp -r", "copy"])
def test_a_private_file_stays_private_when_a_copy_replaces_it(files, tmp_path, command):
    (tmp_path / "open").mkdir()
    (tmp_path / "open/a").write_bytes(b"new")
    (tmp_path / "open/a").chmod(0o664)
    files.put_tree(tmp_path / "open", "/open")
    files.mkdir("/to/open", parents=True)
    files.put(b"old", "/to/open/a", mode=0o600)
    source, target = ("/open", "/to") if "-r" in command else ("/open/a", "/to/open/a")
    options = CopyOptions(recursive="-r" in command)

    if command == "copy":
        files.copy(source, target)
    elif "put" in command:
        files.run(lambda client: cli_transfers.put(client, [f"{tmp_path}{source}"], target, options))
    else:
        files.run(lambda client: cli_transfers.copy(client, [source], target, options))

    assert (files.read("/to/open/a"), files.stat("/to/open/a").mode) == (b"new", 0o600)


def test_put_keeps_the_mode_of_a_file_and_not_that_of_a_pipe(files, tmp_path):
    fill_local(tmp_path, {"/file": b"1"})
    (tmp_path / "file").chmod(0o751)
    reading, writing = os.pipe()
    os.write(writing, b"2")
    os.close(writing)

    for source, target in ((f"{tmp_path}/file", "/file"), (f"/dev/fd/{reading}", "/pipe")):
        assert files.run(lambda client: cli_transfers.put(client, [source], target, CopyOptions())) == 0  # noqa: B023
    os.close(reading)

    assert [(files.read(each), files.stat(each).mode) for each in ("/file", "/pipe")] == [(b"1", 0o751), (b"2", 0o644)]


@pytest.mark.parametrize(
    ("source", "size", "shift", "code"),
    [
        ("file", SMALL_SIZE_MAX + 1, 0, 0),
        ("file", SMALL_SIZE_MAX + 1, 1, 2),
        ("file", SMALL_SIZE_MAX, 1, 0),
        ("-", SMALL_SIZE_MAX + 1, 1, 0),
    ],
)
def test_put_fails_for_a_large_named_file_that_gets_other_bytes_meanwhile(
    files, tmp_path, monkeypatch, source, size, shift, code
):
    monkeypatch.chdir(tmp_path)
    local = tmp_path / "file"
    local.write_bytes(BYTES[:size])
    os.utime(local, (1, 1))

    def write(_server: str, message: Any) -> None:
        if isinstance(message, WriteChunk | StoreSmall):
            local.write_bytes(BYTES[shift : shift + size])

    files.cluster.after = write
    with local.open() as standard_input:
        monkeypatch.setattr("sys.stdin", standard_input)
        assert files.run(lambda client: cli_transfers.put(client, [source], "/file", CopyOptions())) == code


def test_get_goes_on_with_a_part_and_needs_a_folder_behind_a_slash(files, tmp_path):
    files.fill({"/d/file": b"1"})
    part_of(tmp_path / "file").write_bytes(b"stale")

    def get(source: str, target: str, **flags: bool) -> int:
        return files.run(
            lambda client: cli_transfers.get(client, [source], f"{tmp_path}/{target}", CopyOptions(**flags))
        )

    assert (get("/d/file", "file", resume=True), local_tree(tmp_path)) == (0, {"/file": b"1"})
    with pytest.raises(UserError, match="file/ is not a folder"):
        get("/d", "file/", recursive=True)


def test_each_problem_is_one_line_with_its_path_and_the_first_gives_the_code(files, tmp_path, capsys):
    fill_local(tmp_path, {"/d": None, "/d/folder": b"", "/d/mine": b"12", "/d/odd": b"1"})
    os.mkfifo(tmp_path / "d/pipe")
    files.fill({"/d/folder": None})
    errors = {b"12": OSError(errno.EIO, "unreadable", "mine"), b"1": KeyError("bug")}

    def fail(_server: str, message: Any) -> None:
        if isinstance(message, StoreBatch):
            raise NoRoom("not for a batch")
        if isinstance(message, StoreSmall):
            raise errors[message.content]

    async def work(error: Exception) -> None:
        raise error

    files.cluster.before = fail
    assert files.run(lambda client: cli_transfers.put(client, [f"{tmp_path}/d"], "/", CopyOptions(recursive=True))) == 1
    assert asyncio.run(cli_transfers.for_each([OSError("first"), AlreadyExists("second")], work)) == 2

    lines = capsys.readouterr().err.replace(str(tmp_path.resolve()), "LOCAL").replace("zactor: ", "").splitlines()
    assert sorted(line.partition(";")[0] for line in lines) == [
        "/d/folder is a folder, but LOCAL/d/folder is not",
        "/d/odd: KeyError: 'bug'",
        "/d/pipe: the source LOCAL/d/pipe is not a regular file, a folder or a link",
        "first",
        "mine: unreadable",
        "second",
    ]


@pytest.mark.parametrize("resume", [False, True])
@timed
async def test_a_get_keeps_the_modes_of_its_targets_and_applies_the_umask_to_new_ones(tmp_path, resume):
    files = TimedCluster().files
    for folder, mode in (("/d", 0o755), ("/d/new", 0o555)):
        await files.mkdir(folder, mode=mode)
    for name, mode in (("old", 0o644), ("new/tool", 0o4777), ("new/sealed", 0o400)):
        await files.put(b"stored", f"/d/{name}", mode=mode)
    (tmp_path / "old").write_bytes(b"local")
    (tmp_path / "old").chmod(0o400)
    tmp_path.chmod(0o700)

    before = os.umask(0o027)
    try:
        report = await trees.get_tree(files, "/d", tmp_path, resume=resume)
    finally:
        os.umask(before)

    modes = [(tmp_path / name).stat().st_mode & 0o7777 for name in (".", "old", "new", "new/tool", "new/sealed")]
    assert (report.problems, modes) == ([], [0o700, 0o400, 0o550, 0o750, 0o400])
    assert (tmp_path / "old").read_bytes() == b"stored"
