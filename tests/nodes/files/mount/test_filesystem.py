"""The system calls of a mount, on a file system in memory: when a version appears, who sees it, and what fails."""

from __future__ import annotations

import asyncio
import errno
import os
import random

import pytest

from nodes.files.messages import BLOCK_SIZE, READ_SIZE, NoRoom, ReadChunk, StoreSmall
from nodes.files.mount import remote
from nodes.files.mount.reading import AHEAD_SIZE_MAX
from nodes.files.mount.reservations import clean_up
from nodes.files.operations import Report
from tests.nodes.files.mount.mounts import (
    APPEND,
    EXCLUSIVE,
    NEW,
    Mounts,
    close,
    errno_of,
    fill_local_disk,
    names,
    read,
    with_mounts,
    write,
    written,
)
from zactor.errors import ConnectionLost
from zactor.replication.messages import Query, Submit

pytestmark = pytest.mark.costly

LARGE = random.Random(1).randbytes(3 * BLOCK_SIZE + 5)


def fill_servers(m: Mounts, room: int = 0) -> None:
    m.cluster.own(*(Report(name, index + 1, "", 1 << 34, 0, room) for index, name in enumerate(m.cluster.servers)))


def cut_off(_server: str, _message: object) -> None:
    raise ConnectionLost("the topology is down")


def reconnect(m: Mounts) -> None:
    m.cluster.before = m.cluster.after = lambda _server, _message: None


# --- versions
@pytest.mark.parametrize("end", ["flush", "sync", "release"])
@pytest.mark.parametrize("content", [b"small", LARGE], ids=len)
@with_mounts
async def test_a_file_appears_on_other_mounts_when_it_is_closed_or_synced(m, end, content):
    handle = await written(m.a, "/f", content)

    assert (await names(m.a), await read(m.a, "/f")) == (["f"], content)
    assert await names(m.b) == []
    before = await m.a.status("/f")

    await getattr(m.a, end)(handle)

    assert await read(m.b, "/f") == content
    assert await m.b.status("/f") == before


@with_mounts
async def test_a_descriptor_stores_again_after_its_own_store(m):
    handle = await written(m.a, "/f", b"one", os.O_RDWR | os.O_CREAT)
    await m.a.sync(handle)
    await m.a.write(handle, b" two", 3)
    await m.a.sync(handle)
    await m.a.write(handle, b" three", None)
    await m.a.sync(handle)

    assert await m.a.read(handle, 0, 99) == await read(m.b, "/f") == b"one two three"


@pytest.mark.parametrize("change", ["replace", "append", "remove", "rename onto", "create"])
@with_mounts
async def test_close_fails_with_estale_if_another_writer_was_faster(m, change):
    if change != "create":
        await m.files.put(b"old", "/f")
    handle = await written(m.a, "/f", b"mine")
    if change == "remove":
        await m.b.remove("/f")
    elif change == "rename onto":
        await m.files.put(b"theirs", "/g")
        await m.b.rename("/g", "/f")
    else:
        await write(m.b, "/f", b"theirs", APPEND if change == "append" else NEW)
    theirs = await m.stored()

    assert await errno_of(m.a.flush(handle)) == errno.ESTALE
    assert await errno_of(m.a.write(handle, b"more", 4)) == errno.ESTALE, "or the next store would have a hole"
    assert await errno_of(close(m.a, handle)) == errno.ESTALE
    assert await m.stored() == theirs
    assert await names(m.a) == list(theirs)
    assert m.said == ["/f: the changes are discarded: another writer has changed the file since it was opened"]


@with_mounts
async def test_whoever_opens_a_file_sees_the_stored_version_and_not_a_stale_draft(m):
    await m.files.put(b"old", "/f")
    await written(m.a, "/f", b"stale")
    await write(m.b, "/f", b"new")

    assert await read(m.a, "/f") == b"new"
    assert (await m.a.status("/f")).size == 3


@pytest.mark.parametrize("content", [b"small", LARGE], ids=len)
@with_mounts
async def test_a_reader_keeps_its_version_and_releases_it(m, content):
    await m.files.put(content, "/f")
    handle = await m.a.open("/f", os.O_RDONLY)
    await write(m.b, "/f", b"new")

    assert await read(m.a, "/f") == b"new"
    assert await m.a.read(handle, 0, 1 << 20) == content
    assert (await m.a.status_open(handle)).size == len(content)
    assert bool(m.cluster.namespace.pins.counts) == (content is LARGE)

    await read(m.a, "/f")
    await close(m.a, handle)

    assert not m.cluster.namespace.pins.counts


@with_mounts
async def test_the_descriptors_of_one_mount_share_a_file(m):
    await m.files.put(LARGE, "/f")
    first = await written(m.a, "/f", b"A", os.O_RDWR)
    second = await written(m.a, "/f", b"B", os.O_RDWR, offset=1)
    idle = await m.a.open("/f", os.O_WRONLY)
    await close(m.a, idle)

    assert await m.a.read(first, 0, 2) == b"AB"
    assert await m.files.read("/f") == LARGE, "a descriptor without changes stores none"

    await close(m.a, first)
    await close(m.a, second)

    assert await m.files.read("/f") == b"AB" + LARGE[2:]
    assert not m.cluster.namespace.pins.counts


@with_mounts
async def test_a_stat_during_a_store_shows_the_draft_and_a_write_waits(m):
    await m.files.put(b"old", "/f")
    for turns in range(16):
        handle = await written(m.a, "/f", bytes(turns + 10))
        storing = asyncio.create_task(m.a.sync(handle))
        for _ in range(turns):
            await asyncio.sleep(0)
        status, _ = await asyncio.gather(m.a.status("/f"), m.a.write(handle, b"x", 0))
        await storing
        await close(m.a, handle)

        assert status.size == turns + 10
        assert await m.files.read("/f") == b"x" + bytes(turns + 9)


@pytest.mark.parametrize("call", ["rename", "open", "stat"])
@with_mounts
async def test_a_call_may_meet_a_store_at_any_moment(m, call):
    for turns in range(-6, 18):
        folder = f"/d{turns}"
        await m.files.put(b"old", f"{folder}/f", parents=True)
        handle = await written(m.a, f"{folder}/f", b"newer")

        async def later(count, work):
            for _ in range(count):
                await asyncio.sleep(0)
            return await work

        if call == "rename":
            work = m.a.rename(folder, f"{folder}-moved")
        else:
            work = m.a.open(f"{folder}/f", os.O_RDONLY) if call == "open" else m.a.status(f"{folder}/f")
        _, result = await asyncio.gather(later(-turns, m.a.sync(handle)), later(turns, work))

        if call == "rename":
            assert await m.stored(f"{folder}-moved") == {"f": b"newer"}
        elif call == "open":
            await m.a.write(handle, b"!", 5)
            assert await m.a.read(result, 0, 9) == b"newer!", "both share the file"
        else:
            assert result.size == 5


@with_mounts
async def test_a_new_file_is_found_when_its_store_overtakes_the_answer_to_a_stat(m, monkeypatch):
    handle = await written(m.a, "/f", b"new")
    query = m.a.remote.metadata.query

    async def slow_query(question, kind):
        try:
            return await query(question, kind)
        finally:
            await m.a.sync(handle)

    monkeypatch.setattr(m.a.remote.metadata, "query", slow_query)

    assert (await m.a.status("/f")).size == 3


@with_mounts
async def test_a_duplicate_that_closes_publishes_no_part_of_a_file(m):
    shell, command, child = 1, 2, 3
    await m.files.put(b"old", "/f")
    m.holders.add(shell)
    handle = await m.a.open("/f", NEW, thread=shell)
    await m.a.flush(handle, shell)
    await m.a.write(handle, b"new", 0, command)
    await m.a.flush(handle, child)

    assert await m.stored() == {"f": b"old"}

    await m.a.flush(handle, command)

    assert await m.stored() == {"f": b"new"}, "the writer must hear of a failure"

    await m.a.truncate_open(handle, 0)
    m.holders.clear()
    await m.a.flush(handle, shell)

    assert await m.stored() == {"f": b""}


@with_mounts
async def test_another_descriptor_of_the_opener_does_not_put_off_a_store(m):
    m.holders.add(1)
    first = await m.a.open("/f", NEW, thread=1)
    await m.a.open("/f", os.O_WRONLY, thread=1)
    await m.a.flush(first, 1)

    assert await m.stored() == {"f": b""}


@pytest.mark.parametrize("seed", range(8))
@with_mounts
async def test_random_calls_give_what_a_local_file_gives(m, seed):
    rng = random.Random(seed)
    expected = bytearray(LARGE)
    await m.files.put(LARGE, "/f")
    handles = [await m.a.open("/f", os.O_WRONLY | os.O_APPEND), await m.a.open("/f", os.O_RDWR)]
    for _ in range(40):
        offset = rng.randrange(len(expected) + BLOCK_SIZE)
        content = rng.randbytes(rng.choice((1, 100, BLOCK_SIZE + 1)))
        match rng.choice(("write", "append", "append", "truncate", "sync", "reopen", "read", "read")):
            case "write":
                await m.a.write(handles[1], content, offset)
                expected[len(expected) :] = bytes(max(0, offset - len(expected)))
                expected[offset : offset + len(content)] = content
            case "append":
                await m.a.write(handles[0], content, None)
                expected += content
            case "truncate":
                await m.a.truncate_open(handles[1], offset)
                expected = expected[:offset].ljust(offset, b"\0")
            case "sync":
                await m.a.sync(rng.choice(handles))
                assert await read(m.b, "/f") == expected
            case "reopen":
                for handle in handles:
                    await close(m.a, handle)
                handles = [await m.a.open("/f", os.O_WRONLY | os.O_APPEND), await m.a.open("/f", os.O_RDWR)]
            case "read":
                assert await m.a.read(handles[1], offset, len(content)) == expected[offset : offset + len(content)]
        assert await m.a.read(handles[1], 0, 1 << 30) == expected


# --- O_APPEND, O_EXCL and truncation
@pytest.mark.parametrize("old", [None, LARGE], ids=["new", "old"])
@with_mounts
async def test_appends_of_two_mounts_all_arrive_and_fetch_nothing(m, old):
    if old:
        await m.files.put(old, "/log")
    first = await written(m.a, "/log", b"a1 ", APPEND)
    second = await written(m.b, "/log", b"b1 ", APPEND)
    await m.a.write(first, b"a2 ", None)
    await m.b.sync(second)
    await close(m.a, first)
    await m.b.write(second, b"b2 ", None)
    await close(m.b, second)

    assert m.count(ReadChunk) == 0
    assert await m.files.read("/log") == (old or b"") + b"b1 a1 a2 b2 "


@with_mounts
async def test_an_append_without_an_answer_is_not_sent_again(m, monkeypatch):
    monkeypatch.setattr(remote, "QUEUED_S", 0.0)
    await m.files.put(b"old ", "/log")
    handle = await written(m.a, "/log", b"once ", APPEND)
    other = await written(m.a, "/log", b"too ", APPEND)

    def lose_commit(_server, message):
        if isinstance(message, Submit) and m.count(StoreSmall) > 2:
            raise ConnectionLost("the answer is lost")

    m.cluster.after = lose_commit
    assert await errno_of(m.a.sync(handle)) == errno.EIO
    reconnect(m)
    await m.a.write(handle, b"later", None)
    await close(m.a, handle)

    assert await errno_of(close(m.a, other)) == errno.EIO, "its bytes were in that append"
    assert await m.files.read("/log") == b"old once too later"


@with_mounts
async def test_two_mounts_may_touch_a_new_file_at_once(m):
    handles = [await mount.open("/f", os.O_WRONLY | os.O_CREAT, 0o600) for mount in (m.a, m.b)]
    await close(m.a, handles[0])
    await close(m.b, handles[1])

    assert (await m.files.stat("/f")).mode == 0o600


@with_mounts
async def test_o_excl_holds_on_all_mounts_from_the_open_on(m):
    handle = await m.a.open("/lock", EXCLUSIVE)
    await m.a.open("/new", NEW)

    assert await errno_of(m.b.open("/lock", EXCLUSIVE)) == errno.EEXIST
    assert await errno_of(m.a.open("/new", EXCLUSIVE)) == errno.EEXIST

    await m.a.flush(handle)

    assert await m.stored() == {"lock": b""}
    assert list(m.folder.iterdir()) == []


@pytest.mark.parametrize("size", [0, 5, len(LARGE) + 5])
@with_mounts
async def test_truncation_fetches_only_what_stays(m, size):
    await m.files.put(LARGE, "/f", mode=0o600)
    await m.a.truncate("/f", size)
    fetched = sum(message.size for _, message in m.cluster.asked if isinstance(message, ReadChunk))

    assert fetched <= size + BLOCK_SIZE * bool(size)
    assert await m.files.read("/f") == LARGE[:size].ljust(size, b"\0")
    assert (await m.files.stat("/f")).mode == 0o600


@with_mounts
async def test_a_descriptor_that_only_appends_cuts_the_present_version(m):
    await m.files.put(b"old", "/f")
    handle = await m.a.open("/f", APPEND)
    await m.files.put(b"new", "/f")

    await m.a.truncate_open(handle, 2)
    await close(m.a, handle)

    assert await m.stored() == {"f": b"ne"}


# --- reading
@with_mounts
async def test_reads_fetch_what_is_asked_for_and_more_only_in_a_sequence(m):
    content = LARGE * 50
    await m.files.put(content, "/f")
    handle = await m.a.open("/f", os.O_RDONLY)

    async def fetched() -> int:
        await m.files.stat("/")  # so that the reads ahead are sent
        return sum(message.size for _, message in m.cluster.asked if isinstance(message, ReadChunk))

    for offset in (5 << 20, 100, 3 << 20):
        assert await m.a.read(handle, offset, 10) == content[offset : offset + 10]
    assert await fetched() == 3 * BLOCK_SIZE

    for offset in range(0, 4 << 20, 100_000):
        assert await m.a.read(handle, offset, 100_000) == content[offset : offset + 100_000]
    assert 7 << 20 < await fetched() <= (5 << 20) + AHEAD_SIZE_MAX + READ_SIZE
    await close(m.a, handle)


# --- names
@with_mounts
async def test_an_open_file_follows_renames(m):
    await m.a.make_folder("/d", 0o755)
    await m.files.put(b"", "/dd")
    inner = await written(m.a, "/d/f", b"inner")
    neighbour = await written(m.a, "/dd", b"neighbour")
    folder = await m.a.open_folder("/d")
    await m.a.rename("/d", "/e")
    await close(m.a, inner)
    await close(m.a, neighbour)

    assert await m.stored("/e") == {"f": b"inner"}
    assert await m.stored() == {"dd": b"neighbour"}
    assert await m.a.list_folder(folder) == {"f": "file"}


@pytest.mark.parametrize("flags", [NEW, EXCLUSIVE])
@with_mounts
async def test_a_new_file_that_replaces_another_before_it_is_closed_brings_its_content(m, flags):
    await m.files.put(b"old", "/f")
    replaced = await written(m.a, "/f", b"lost")
    handle = await written(m.a, "/tmp", b"new", flags)
    await m.a.rename("/tmp", "/f")

    assert await m.stored() == {"f": b"new"}

    await m.a.write(handle, b"er", 3)
    await close(m.a, handle)
    await close(m.a, replaced)

    assert await m.stored() == {"f": b"newer"}


@pytest.mark.parametrize("flags", [os.O_CREAT, os.O_CREAT | os.O_EXCL])
@with_mounts
async def test_a_removed_file_stays_usable_and_never_comes_back(m, flags):
    handle = await written(m.a, "/f", b"one", os.O_RDWR | flags)
    await m.a.remove("/f")
    await m.a.write(handle, b" two", 3)
    await m.a.sync(handle)

    assert await m.a.read(handle, 0, 99) == b"one two"
    assert await errno_of(m.a.status("/f")) == errno.ENOENT

    await close(m.a, handle)

    assert await m.stored() == {}


@with_mounts
async def test_a_new_file_takes_its_name_on_its_mount(m):
    await m.a.make_folder("/d", 0o755)
    await m.a.make_folder("/e", 0o755)
    await m.files.put(b"", "/g")
    await m.a.open("/d/f", NEW)

    assert await errno_of(m.a.remove("/d")) == errno.ENOTEMPTY
    assert await errno_of(m.a.rename("/e", "/d")) == errno.ENOTEMPTY
    assert await errno_of(m.a.rename("/g", "/d/f", replace=False)) == errno.EEXIST
    assert await errno_of(m.a.rename("/e", "/g", replace=False)) == errno.EEXIST


@with_mounts
async def test_a_folder_of_s3_does_not_vanish_under_a_program(m):
    await m.files.put(b"", "/d/e/f", parents=True)
    for path in ("/d/e/f", "/d/e", "/d"):
        await m.a.remove(path)

    assert await names(m.a) == []


@pytest.mark.parametrize("flags", [NEW, EXCLUSIVE, APPEND])
@with_mounts
async def test_mode_and_time_that_are_set_before_the_close_stay(m, flags):
    handle = await written(m.a, "/f", b"x", flags)
    await m.a.set_mode("/f", 0o751)
    await m.a.set_time("/f", 12_345)

    assert await m.a.status("/f") == ("file", 1, 0o751, 12_345)

    await close(m.a, handle)

    assert await m.b.status("/f") == ("file", 1, 0o751, 12_345)


@with_mounts
async def test_a_link_has_a_time_of_its_own(m):
    await m.files.put(b"", "/f", mtime_ns=1)
    await m.a.make_link("/l", "f")
    await m.a.set_time("/l", (1 << 63) - 1)

    assert (await m.b.walk("/l")).stat.target == "f"
    assert await m.b.status("/l") == ("link", 1, 0o777, (1 << 63) - 1)
    assert (await m.b.status("/f")).mtime_ns == 1


@with_mounts
async def test_refusals_have_the_usual_numbers(m):
    await m.files.put(b"", "/f")

    assert await errno_of(m.a.open("/none", os.O_RDONLY)) == errno.ENOENT
    assert await errno_of(m.a.set_mode("/none", 0)) == errno.ENOENT
    assert await errno_of(m.a.remove("/none")) == errno.ENOENT
    assert await errno_of(m.a.status("/" + "x" * 256)) == errno.ENAMETOOLONG
    assert await errno_of(m.a.check_access("/f", os.X_OK)) == errno.EACCES
    assert m.said == []


@with_mounts
async def test_space_is_that_of_files_and_not_of_their_copies(m):
    await m.files.create("/f")
    fill_servers(m, room=1_000)

    assert (await m.a.space())[:2] == (3 * (1 << 34) // 2, 1_500)


@with_mounts
async def test_a_snapshot_can_be_read_and_not_changed(m):
    await m.files.put(LARGE, "/d/f", parents=True)
    await m.a.make_link("/d/l", "f")
    await m.snapshot("/d", "s")
    await m.a.remove("/d/f")
    kept = "/.snapshots/s/f"
    new = "/.snapshots/s/new"

    assert await read(m.a, kept) == LARGE
    assert await names(m.a, "/.snapshots/s") == ["f", "l"]
    refused = [
        *(m.a.open(kept, flags) for flags in (os.O_RDWR, NEW, APPEND, os.O_RDONLY | os.O_TRUNC)),
        *(m.a.open(new, flags) for flags in (NEW, EXCLUSIVE, os.O_RDONLY | os.O_CREAT)),
        *(m.a.set_time(path, 1) for path in (kept, "/.snapshots/s/l")),
        m.a.truncate(kept, 0),
        m.a.set_mode(kept, 0),
        m.a.remove(kept),
        m.a.rename(kept, "/f"),
        m.a.make_folder(new, 0o755),
        m.a.make_link(new, "f"),
        m.a.check_access(kept, os.W_OK),
    ]
    assert [await errno_of(call) for call in refused] == [errno.EROFS] * len(refused)


@with_mounts
async def test_a_folder_of_a_user_with_the_name_of_the_snapshots_can_be_written(m):
    await m.a.make_folder("/.snapshots", 0o755)
    await write(m.a, "/.snapshots/f", b"x")

    assert await m.stored("/.snapshots") == {"f": b"x"}


# --- failures
@pytest.mark.parametrize("flags", [NEW, APPEND, EXCLUSIVE])
@with_mounts
async def test_a_file_that_does_not_fit_fails_at_close_and_changes_nothing(m, flags):
    await m.files.put(b"old", "/f")
    fill_servers(m)
    with pytest.raises(NoRoom):
        await m.files.put(LARGE, "/other")
    handle = await written(m.a, "/new" if flags == EXCLUSIVE else "/f", LARGE, flags)

    assert await errno_of(m.a.flush(handle)) == errno.ENOSPC
    assert await read(m.a, "/f") == b"old"

    fill_servers(m, room=1 << 30)
    await m.a.release(handle)

    assert await m.stored() == {"f": b"old"}


@pytest.mark.parametrize("stopped", [2, 3])
@pytest.mark.parametrize("content", [b"small", LARGE], ids=len)
@with_mounts
async def test_a_close_without_enough_file_servers_fails_with_eio_and_says_why(m, stopped, content):
    handle = await written(m.a, "/f", content)
    for name in list(m.cluster.servers)[:stopped]:
        m.cluster.kill(name, is_known=True)

    assert await errno_of(close(m.a, handle)) == errno.EIO
    assert "too few file servers are up" in m.said[0]


@pytest.mark.parametrize("flags", [NEW, APPEND])
@with_mounts
async def test_a_full_local_disk_stores_no_part_of_a_file(m, flags, monkeypatch):
    await m.files.put(b"old", "/f")
    handle = await written(m.a, "/f", b"part", flags)
    with monkeypatch.context() as patch:
        fill_local_disk(patch)
        assert await errno_of(m.a.write(handle, b"rest", None)) == errno.ENOSPC

    assert await errno_of(close(m.a, handle)) == errno.ENOSPC
    assert await m.stored() == {"f": b"old"}


@with_mounts
async def test_calls_fail_while_the_servers_are_away_and_work_afterwards(m, monkeypatch):
    monkeypatch.setattr(remote, "QUEUED_S", 0.0)
    await m.files.put(LARGE, "/large")
    reader = await m.a.open("/large", os.O_RDONLY)
    writer = await written(m.a, "/f", b"kept")
    m.cluster.before = cut_off

    assert await errno_of(m.a.status("/large")) == errno.EIO
    assert await errno_of(m.a.read(reader, 0, 10)) == errno.EIO
    assert await errno_of(m.a.sync(writer)) == errno.EIO

    m.cluster.end_sessions()
    reconnect(m)
    await close(m.a, writer)

    assert await m.a.read(reader, 0, 10) == LARGE[:10]
    assert await m.files.read("/f") == b"kept"
    assert [text.partition(",")[0] for text in m.said] == [
        "/: the servers do not answer",
        "the metadata server answers again",
    ]


@with_mounts
async def test_a_call_to_silent_servers_ends_and_the_next_only_probes(m):
    mount = m.mount(timeout_s=0.01)
    asked = []

    def never_answer(_target, message, _timeout_s):
        asked.append(message)
        return asyncio.Future()

    m.cluster.ask = never_answer

    assert await errno_of(mount.status("/f")) == errno.EIO
    assert await errno_of(mount.make_folder("/d", 0o755)) == errno.EIO
    assert await errno_of(mount.status("/f")) == errno.EIO
    assert [type(message) for message in asked] == [Query, Query], "one probe goes on for all calls"


@with_mounts
async def test_a_call_that_was_queued_behind_a_failed_one_does_not_wait_again(m, monkeypatch):
    monkeypatch.setattr(remote, "QUEUED_S", 60.0)
    m.cluster.before = cut_off
    assert await errno_of(m.a.status("/")) == errno.EIO
    reconnect(m)

    assert await errno_of(m.a.status("/")) == errno.EIO, "it would have succeeded, had it waited for the probe"


@with_mounts
async def test_progress_begins_the_time_again(m, monkeypatch):
    loop = asyncio.get_running_loop()
    now_s = loop.time()
    monkeypatch.setattr(loop, "time", lambda: now_s)

    def take_long(_server, _message):
        nonlocal now_s
        now_s += 1.0

    handle = await written(m.a, "/f", LARGE * 25)
    began_s = now_s
    m.cluster.before = take_long
    m.a.remote._timeout_s = 45.0
    await close(m.a, handle)

    assert now_s - began_s > 45.0


@with_mounts
async def test_a_mount_that_ends_names_what_it_loses(m):
    await m.files.put(b"old", "/f")
    await written(m.a, "/f", b"part")
    await written(m.a, "/reserved", b"part", EXCLUSIVE)
    await m.a.close()

    assert await m.stored() == {"f": b"old"}
    assert m.said == [
        f"{path} was still open when the mount ended, so its unsaved changes are lost" for path in ("/f", "/reserved")
    ]
    assert list(m.folder.iterdir()) == []


@with_mounts
async def test_the_next_mount_removes_only_the_unchanged_reservations_of_a_dead_mount(m):
    await m.a.make_folder("/d", 0o755)
    for path in ("/d/unfinished", "/replaced", "/removed"):
        await written(m.a, path, b"part", EXCLUSIVE)
    await write(m.a, "/empty", b"", EXCLUSIVE)
    await m.b.rename("/d", "/e")
    await m.b.open("/alive", EXCLUSIVE)
    await m.files.create("/replaced", replace=True)
    await m.files.remove("/removed")
    await m.files.create("/of 0.4", mtime_ns=7)
    (m.folder / "0.reserved").write_bytes(b'["/old name", 7]\n["/of 0.4", 7]\n')
    (m.folder / "cut.reserved").write_bytes(b'["/emp')
    for descriptor in m.a.files.descriptors.values():  # the system closes the files of a killed process
        descriptor.file.reservation._file.close()
        descriptor.file.reservation = None

    await clean_up(m.remote(), m.folder)

    assert await m.stored() == {"alive": b"", "empty": b"", "replaced": b""}
    assert await m.stored("/e") == {}
    assert len(list(m.folder.iterdir())) == 1
    said = "removed the empty file {}, whose mount ended before the file was closed"
    assert m.said == [said.format("/of 0.4"), said.format("/d/unfinished")]


@with_mounts
async def test_a_reservation_that_is_replaced_during_its_removal_stays(m, monkeypatch):
    await m.a.open("/f", EXCLUSIVE)
    query = m.a.remote.metadata.query

    async def ask_and_lose_the_race(question, kind):
        found = await query(question, kind)
        await m.files.put(b"theirs", "/f")
        return found

    monkeypatch.setattr(m.a.remote.metadata, "query", ask_and_lose_the_race)
    await m.a.close()

    assert await m.stored() == {"f": b"theirs"}
