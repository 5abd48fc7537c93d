"""What a save reads, and what a restore keeps, replaces and reports. No member leaves its folder."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import asyncio
import io
import tarfile
import threading
from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.chunks import content_crc, file_checksum
from nodes.files.clients import localfiles, tar
from nodes.files.clients.client import FilesClient
from nodes.files.clients.tar_checks import ContentCheck, content_comment
from nodes.files.messages import READ_SIZE, SMALL_SIZE_MAX, IsAFolder, ReadChunk, Replaced, WriteChunk
from tests.nodes.files.differential import MemoryFiles
from tests.nodes.files.timed import BYTES, TimedCluster, changes_in, timed
from tests.nodes.files.tree_copies import files  # noqa: F401 - a fixture
from zactor.errors import UserError


def member(name: str, kind: bytes = tarfile.REGTYPE, content: bytes = b"", **fields: Any) -> bytes:
    info = tarfile.TarInfo(name)
    for field, value in {"type": kind, "size": len(content), **fields}.items():
        setattr(info, field, value)
    return info.tobuf(tarfile.PAX_FORMAT) + content + bytes(-len(content) % tarfile.BLOCKSIZE)


def restore(files: MemoryFiles, top: str, *members: bytes, **how: Any) -> tar.ArchiveReport:
    return files.run(lambda client: tar.restore(client, io.BytesIO(b"".join(members) + bytes(1024)), top, **how))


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
