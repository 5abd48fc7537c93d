"""Archives, whole folders and local files: what is kept, what is replaced, and what the user is told."""

from __future__ import annotations

import asyncio
import errno
import io
import os
import signal
import socket
import tarfile
import threading
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.chunks import content_crc, file_checksum
from nodes.files.clients import cli_transfers, localfiles, tar, trees
from nodes.files.clients.cli_transfers import CopyOptions
from nodes.files.clients.client import FilesClient
from nodes.files.clients.localfiles import BAR_STEP_BYTES, no_parts_after_signals, part_of, progress_bar, whole_file
from nodes.files.clients.splicing_user import TrialSplice
from nodes.files.clients.tar_checks import ContentCheck, content_comment
from nodes.files.messages import (
    READ_SIZE,
    SMALL_SIZE_MAX,
    AlreadyExists,
    IsAFolder,
    ReadChunk,
    Replaced,
    StoreSmall,
    WriteChunk,
)
from tests.nodes.files.differential import MemoryFiles, fill_local, local_tree
from tests.nodes.files.timed import BYTES, CHUNK, TimedCluster, changes_in, elapsed_s, timed
from zactor.errors import UserError
from zactor.replication.messages import Query


@pytest.fixture
def files() -> Iterator[MemoryFiles]:
    with closing(MemoryFiles()) as found:
        yield found


class Sink(io.BytesIO):
    """A pipe that takes only a part of a large write."""

    def write(self, content: Any) -> int:
        return super().write(content[: READ_SIZE // 2])


def member(name: str, kind: bytes = tarfile.REGTYPE, content: bytes = b"", **fields: Any) -> bytes:
    info = tarfile.TarInfo(name)
    for field, value in {"type": kind, "size": len(content), **fields}.items():
        setattr(info, field, value)
    return info.tobuf(tarfile.PAX_FORMAT) + content + bytes(-len(content) % tarfile.BLOCKSIZE)


def restore(files: MemoryFiles, top: str, *members: bytes, **how: Any) -> tar.ArchiveReport:
    return files.run(lambda client: tar.restore(client, io.BytesIO(b"".join(members) + bytes(1024)), top, **how))


# --- save
@timed
async def test_a_save_reads_a_few_small_files_ahead_pins_large_ones_and_writes_as_it_goes(monkeypatch):
    monkeypatch.setattr(tar, "AT_ONCE", 3)
    monkeypatch.setattr(tar, "PIECE_SIZE", SMALL_SIZE_MAX)
    cluster = TimedCluster()
    for name, size in zip("abcdefg", (1, 1, 1, 1, 0, SMALL_SIZE_MAX, SMALL_SIZE_MAX + 1), strict=True):
        await cluster.files.put(BYTES[:size], f"/{name}", mtime_ns=10**9)
    await cluster.files.symlink("/link", "a")
    cluster.slow({ReadChunk: 1.0})
    sink = io.BytesIO()
    shown = []

    await tar.save(cluster.files, "/", sink, shown.append)

    assert (cluster.most_at_once[ReadChunk], [each.path for each in cluster.sent(op.Pin)]) == (3, ["/g"])
    assert (len(shown), shown[-1], len(cluster.sent(ReadChunk))) == (3, sink.tell(), 6)
    with tarfile.open(fileobj=io.BytesIO(sink.getvalue())) as archive:
        assert (archive.getmember("e").pax_headers, archive.getmember("link").size) == (archive.pax_headers, 0)
        assert archive.getmember("e").offset_data - archive.getmember("e").offset == tarfile.BLOCKSIZE


@timed
async def test_a_save_whose_sink_fails_ends_the_reads_that_it_has_begun(monkeypatch):
    monkeypatch.setattr(tar, "PIECE_SIZE", 1)
    cluster = TimedCluster()
    for name in "ac":
        await cluster.files.mkdir(f"/{name}")
    await cluster.files.put(b"1", "/b")
    cluster.slow({ReadChunk: 4.0})
    sink = io.BytesIO()
    sink.close()

    with pytest.raises(ValueError, match="closed file"):
        await tar.save(cluster.files, "/", sink)
    await asyncio.sleep(0.01)

    assert asyncio.all_tasks() == {asyncio.current_task()}


@timed
async def test_a_save_fails_if_it_loses_a_file_of_which_it_has_written_the_header():
    cluster = TimedCluster()
    for name in "ab":
        await cluster.files.put(BYTES[: SMALL_SIZE_MAX + 1], f"/{name}")

    def lose(_server: str, message: Any) -> None:
        if isinstance(message, ReadChunk):
            cluster.end_sessions()
            cluster.own(op.Remove("/a"))

    cluster.after = lose
    cluster.slow({ReadChunk: 3.0})
    with pytest.raises(Replaced, match="/a was replaced or removed"):
        await tar.save(cluster.files, "/", io.BytesIO())


# --- restore
@pytest.mark.parametrize("top", ["", "/to"])
def test_a_restore_gives_old_folders_their_modes_and_times_and_replaces_links_and_no_file(files, top):
    files.fill({"/kept": b"kept", "/link": "kept", "/file": b"file"} | ({"/d": None} if top else {}), top)
    files.create(f"{top}/d/first", parents=True)  # in the root, `d` is an implied folder
    files.symlink(f"{top}/d/link", "../kept")
    files.remove(f"{top}/d/first")
    shown = []

    report = restore(
        files,
        top or "/",
        member(".", tarfile.DIRTYPE, mode=0o710, mtime=5),
        member(".", tarfile.SYMTYPE, linkname="elsewhere", mode=0o777),
        member("d", tarfile.DIRTYPE, mode=0o700, pax_headers={"mtime": "9223372036.854775808"}),
        member("d/link", content=b"12", pax_headers={"comment": "crc32c 00000000 2x1"}),
        member("link", content=b"345"),
        member("file", tarfile.DIRTYPE),
        member("soft", tarfile.SYMTYPE, linkname="kept"),
        member("hard", tarfile.LNKTYPE, linkname="soft", size=7),
        progress=shown.append,
    )

    tree = {"/kept": b"kept", "/d": None, "/d/link": b"12", "/link": b"345", "/file": b"file", "/soft": "kept"}
    found = {path.removeprefix(top): what for path, what in files.tree().items() if path != top}
    assert found == tree | {"/hard": "kept"}
    assert ([each.partition(":")[0] for each in report.problems], shown) == (["file"], [2, 5])
    folder = files.stat(top or "/")
    assert (folder.mode, folder.mtime_ns, files.stat(f"{top}/d").mode) == (0o710, 5 * 10**9, 0o700)


@pytest.mark.parametrize("sign", [1, -1])
@pytest.mark.parametrize(("time_ns", "is_kept"), [((1 << 63) - 1, True), (1 << 63, False)])
def test_a_restore_keeps_each_time_that_fits_63_bits_and_a_sign(files, sign, time_ns, is_kept):
    report = restore(files, "/", member("a", pax_headers={"mtime": f"{sign * time_ns}e-9"}))

    assert (report.problems, files.stat("/a").mtime_ns == sign * time_ns) == ([], is_kept)


@pytest.mark.parametrize("error", [-1, 0, 1])
def test_a_content_is_right_only_with_its_very_checksum(error: int) -> None:
    check = ContentCheck(content_comment(file_checksum([content_crc(b"12")]) + error, [2]))

    check.add(b"12")

    assert check.is_right == (not error)


def test_a_restore_reports_a_refused_file_in_the_words_of_the_refusal(files: MemoryFiles) -> None:
    files.fill({"/d": None})
    with pytest.raises(IsAFolder) as refused:
        files.put(b"1", "/d")

    assert restore(files, "/", member("d", content=b"1")).problems == [f"d: {refused.value}"]


def test_a_link_replaces_an_empty_folder_that_is_the_last_entry_of_an_implied_one(files: MemoryFiles) -> None:
    files.create("/implied/first", parents=True)
    files.mkdir("/implied/empty")
    files.remove("/implied/first")

    report = restore(files, "/", member("implied/empty", tarfile.SYMTYPE, linkname="x"))

    assert (report.problems, files.tree()) == ([], {"/implied": None, "/implied/empty": "x"})


def test_a_source_that_fails_without_a_text_is_named_by_its_error(files: MemoryFiles) -> None:
    class Failing:
        def read(self, _size: int) -> bytes:
            raise MemoryError

    with pytest.raises(UserError, match=r"it is incomplete or damaged: MemoryError$"):
        files.run(lambda client: tar.restore(client, Failing(), "/"))


def test_a_folder_that_replaces_a_link_has_nothing_of_what_was_behind_the_link(files: MemoryFiles) -> None:
    files.fill({"/real/sub/old": "nowhere", "/link": "real"})

    report = restore(
        files,
        "/",
        member("link/sub/new", tarfile.SYMTYPE, linkname="nowhere"),
        member("link", tarfile.DIRTYPE),
        member("link/sub/old", content=b"1"),
        member("link/sub/new", content=b"2"),
    )

    behind = {"/real": None, "/real/sub": None, "/real/sub/old": "nowhere", "/real/sub/new": "nowhere"}
    assert report.problems == []
    assert files.tree() == behind | {"/link": None, "/link/sub": None, "/link/sub/old": b"1", "/link/sub/new": b"2"}


@pytest.mark.parametrize("kind", [tarfile.SYMTYPE, tarfile.DIRTYPE, tarfile.REGTYPE], ids=["link", "folder", "file"])
def test_a_file_is_stored_before_a_later_member_replaces_the_link_on_its_way(files, monkeypatch, kind):
    files.fill({"/outside": None, "/to/real": None, "/to/link": "real"})
    put = FilesClient.put

    async def slow_put(*arguments: Any, **options: Any) -> op.Stat:
        await asyncio.sleep(0.01)
        return await put(*arguments, **options)

    monkeypatch.setattr(FilesClient, "put", slow_put)
    report = restore(files, "/to", member("link/a", content=b"1"), member("link", kind, linkname="/outside"))

    assert (report.problems, [path for path in files.tree() if path.endswith("/a")]) == ([], ["/to/real/a"])


LATER = member("later", tarfile.SYMTYPE, linkname="/too")


@pytest.mark.parametrize(
    ("members", "words"),
    [
        ([member("out/new", content=b"1")], "to /too,"),
        ([member("out/deep/new", tarfile.DIRTYPE)], "to /too/deep,"),
        ([member("out/old", tarfile.SYMTYPE, linkname="nowhere")], "to /too,"),
        ([member("up/too/new", content=b"1")], "to /too,"),
        ([member("up/new", content=b"1")], "to /,"),
        ([member("new", tarfile.LNKTYPE, linkname="out/old")], "to /too,"),
        ([LATER, member("here/later/new", content=b"1")], "to /too,"),
        ([member("later", tarfile.DIRTYPE), LATER, member("here/later/new", content=b"1")], "to /too,"),
        (
            [member("here/later", tarfile.SYMTYPE, linkname="/too"), member("later/new", content=b"1")],
            "/to/later, which comes from the same archive",
        ),
        ([LATER, member("dangling/new", content=b"1")], "to /too,"),
    ],
)
def test_a_link_that_was_there_leads_no_member_out_of_the_folder(files, members, words):
    files.fill({"/too/old": b"old", "/to/out": "/too", "/to/up": "..", "/to/here": ".", "/to/dangling": "later"})

    (problem,) = restore(files, "/to", *members).problems

    assert "leads through" in problem
    assert words in problem
    assert {path: what for path, what in files.tree().items() if path.endswith(("old", "new"))} == {"/too/old": b"old"}


@pytest.mark.parametrize("target", ["real", "/to/real", "../to/real", "/alias"])
def test_a_link_that_was_there_is_followed_within_the_folder(files: MemoryFiles, target: str) -> None:
    files.fill({"/to/real": None, "/to/link": target, "/alias": "to/real"})

    report = restore(files, "/to", member("link/deep/a", content=b"1"), member("real/deep/a", content=b"2"))

    assert (report.problems, files.tree()["/to/real/deep/a"]) == ([], b"2")


def test_a_restore_names_a_folder_whose_time_it_cannot_set(files: MemoryFiles) -> None:
    def remove(_server: str, message: Any) -> None:
        if any(isinstance(each, op.SetTime) for each in changes_in(message)):
            files.cluster.own(op.Remove("/d"))

    files.cluster.before = remove
    (problem,) = restore(files, "/", member("d", tarfile.DIRTYPE)).problems

    assert problem.startswith("/d: its modification time was not set")


def test_a_restore_holds_few_files_in_memory_and_waits_for_a_source_that_stalls(files, monkeypatch):
    monkeypatch.setattr(tar, "AT_ONCE", 2)
    monkeypatch.setattr(localfiles, "STALL_S", 0.001)
    small = b"".join(member(name, content=b"1") for name in "abcde")
    puts = []

    class Stalling(io.BytesIO):
        def read1(self, size: int = -1) -> bytes:
            threading.Event().wait(0 if self.tell() else 0.01)
            return self.read(size)

    async def work(client: Any) -> None:
        put = client.put

        async def counted_put(*arguments: Any, **options: Any) -> op.Stat:
            puts.append(options["size"] == 1)
            await asyncio.sleep(0.002)
            stat = await put(*arguments, **options)
            puts.append(-(options["size"] == 1))
            return stat

        client.put = counted_put
        await tar.restore(client, Stalling(small + member("large", content=BYTES)[: READ_SIZE + 9_000]), "/")

    with pytest.raises(UserError, match="Files stored so far: 5"):
        files.run(work)
    assert max(sum(puts[:end]) for end in range(len(puts))) <= 2
    assert any(isinstance(message, WriteChunk) for _, message in files.cluster.asked)
    assert not ContentCheck("crc32c 00000000 2x1").is_right


# --- folders
@pytest.mark.parametrize(("size", "at_once"), [(9, 3), (10, trees.LARGE_AT_ONCE)])
@timed
async def test_small_and_large_files_have_their_own_limits(tmp_path, monkeypatch, size, at_once):
    monkeypatch.setattr(trees, "SMALL_AT_ONCE", 3)
    monkeypatch.setattr(trees, "LARGE_SIZE", 10)
    fill_local(tmp_path, {f"/{name}": bytes(size) for name in "abcd"})
    cluster = TimedCluster()
    cluster.slow({StoreSmall: 1.0})

    await trees.put_tree(cluster.files, tmp_path, "/to")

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


# --- the commands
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


# --- local files
@pytest.mark.parametrize(("keep_part", "mode"), [(False, 0o440), (True, 0o640)])
def test_a_whole_file_replaces_the_file_behind_a_link_with_its_mode(tmp_path: Path, keep_part: bool, mode: int) -> None:
    fill_local(tmp_path, {"/file": b"old", "/link": "file"})
    (tmp_path / "file").chmod(0o440)

    with whole_file(tmp_path / "link", keep_part=keep_part) as file:
        file.write(b"new")

    assert local_tree(tmp_path) == {"/file": b"new", "/link": "file"}
    assert (tmp_path / "file").stat().st_mode & 0o777 == mode


@pytest.mark.parametrize(("number", "name"), [(errno.ENOSPC, "other"), (errno.EIO, None)])
def test_an_error_that_is_not_about_the_written_file_keeps_its_name(tmp_path, number, name):
    with pytest.raises(OSError) as raised, whole_file(tmp_path / "file"):
        raise OSError(number, "failed", name)

    assert raised.value.filename == name


def test_a_signal_removes_the_parts_that_no_resume_needs_and_an_ignored_signal_stays_so(tmp_path, monkeypatch):
    handlers = {signal.SIGTERM: signal.SIG_DFL, signal.SIGHUP: signal.SIG_IGN}
    raised = []
    with monkeypatch.context() as patch:
        patch.setattr(signal, "getsignal", handlers.get)
        patch.setattr(signal, "signal", handlers.__setitem__)
        patch.setattr(signal, "raise_signal", raised.append)
        with (
            suppress(EOFError),
            no_parts_after_signals(),
            whole_file(tmp_path / "a"),
            whole_file(tmp_path / "b", keep_part=True),
        ):
            assert handlers[signal.SIGHUP] == signal.SIG_IGN
            handlers[signal.SIGTERM](signal.SIGTERM, None)
            assert (list(tmp_path.iterdir()), raised) == ([part_of(tmp_path / "b")], [signal.SIGTERM])
            raise EOFError


def test_another_thread_than_the_main_one_leaves_the_signals_alone() -> None:
    def handler_within() -> object:
        with no_parts_after_signals():
            return signal.getsignal(signal.SIGTERM)

    assert asyncio.run(asyncio.to_thread(handler_within)) == signal.getsignal(signal.SIGTERM)


@timed
async def test_a_piece_wakes_its_consumer_at_once():
    queue = localfiles.ThreadQueue(b"")
    asyncio.get_running_loop().call_later(0.125, queue.send, b"1")
    asyncio.get_running_loop().call_later(0.25, queue.end)

    assert [(piece, elapsed_s()) async for piece in queue.pieces()] == [(b"1", 0.125)]


def test_a_bar_is_drawn_after_each_step_and_at_the_end_unless_it_is_quiet(monkeypatch: pytest.MonkeyPatch) -> None:
    class Terminal(io.StringIO):
        def isatty(self) -> bool:
            return True

    terminal = Terminal()
    monkeypatch.setattr("sys.stderr", terminal)
    monkeypatch.setenv("TERM", "xterm")
    drawn = []

    with progress_bar("a", BAR_STEP_BYTES + 2) as show, progress_bar("b", None, quiet=True) as nothing:
        for done in (0, *range(BAR_STEP_BYTES - 1, BAR_STEP_BYTES + 4)):
            show(done)
            drawn.append(terminal.getvalue().count("\ra ["))

    assert (drawn, nothing) == ([1, 1, 2, 2, 3, 3], None)
