"""A descriptor and a working folder stay with their file; logs can be followed; and few questions are asked."""

from __future__ import annotations

import asyncio
import errno
import os
import time

import pytest

from nodes.files.metaserver import by_id
from nodes.files.mount import filesystem
from nodes.files.operations import Settings
from tests.nodes.files.mount.model import Story
from tests.nodes.files.mount.mounts import APPEND, EXCLUSIVE, NEW, close, errno_of, read, with_mounts, write, written
from tests.nodes.files.mount.test_filesystem import LARGE, cut_off, reconnect
from zactor.replication.messages import Query, Submit

pytestmark = pytest.mark.costly


@pytest.mark.parametrize("seed", [*range(6), 31])
@with_mounts
async def test_random_calls_of_two_mounts_and_a_client_agree_with_a_model(m, seed):
    story = Story([m.a, m.b], m.files, seed)

    await story.run(300)

    assert all(story.marks[mark] for mark in ("stale", "stored", "old version", "renamed while open")), story.marks
    assert not m.cluster.namespace.pins.counts


# --- descriptors and working folders
@pytest.mark.parametrize("flags", [NEW, EXCLUSIVE, APPEND])
@with_mounts
async def test_a_new_file_has_its_lasting_id_from_the_open_on(m, flags):
    handle = await written(m.a, "/f", b"one", flags)
    lasting_id = (await m.a.fstat(handle)).stat.id
    await close(m.a, handle)
    await write(m.b, "/f", b"two")

    assert (await m.b.walk("/f")).stat.id == (await m.files.stat("/f")).id == lasting_id


@with_mounts
async def test_two_mounts_that_make_a_database_at_once_show_one_id_from_the_start(m):
    handles = await asyncio.gather(*(mount.open("/db", os.O_RDWR | os.O_CREAT) for mount in (m.a, m.b)))

    assert (await m.a.fstat(handles[0])).stat.id == (await m.b.fstat(handles[1])).stat.id


@pytest.mark.parametrize(("owner", "mode", "is_joined"), [(7, 0o600, True), (8, 0o666, True), (8, 0o644, False)])
@with_mounts
async def test_a_new_empty_file_joins_one_that_was_faster_only_if_its_user_could_open_that(m, owner, mode, is_joined):
    mount = m.mount(allows_others=True)
    await mount.status("/")
    handle = await mount.files.create(mount.files.nodes.root, "f", NEW, Settings(0o644, 7))
    await m.b.names.make(m.b.files.nodes.root, "f", "file", Settings(mode, owner))

    if is_joined:
        await close(mount, handle)
    else:
        assert await errno_of(close(mount, handle)) == errno.ESTALE


@pytest.mark.parametrize("flags", [NEW, APPEND])
@with_mounts
async def test_a_writer_stays_with_a_file_that_is_renamed_elsewhere(m, flags):
    await m.files.put(b"", "/d/f", parents=True)
    old = await written(m.a, "/d/f", b"old", flags)
    new = await written(m.a, "/d/new", b"new", flags)
    await m.files.rename("/d/f", "/d/f.1")
    await m.files.rename("/d", "/e")
    await m.files.put(b"other", "/d/f", parents=True)

    await close(m.a, old)
    await close(m.a, new)

    assert (await m.stored("/d"), await m.stored("/e")) == ({"f": b"other"}, {"f.1": b"old", "new": b"new"})


@with_mounts
async def test_a_working_folder_stays_with_its_folder_and_is_empty_once_removed(m):
    await m.files.put(b"", "/job/part", parents=True)
    job = await m.a.open_folder("/job")
    await m.files.rename("/job", "/job.old")
    await m.files.put(b"", "/job/result", parents=True)

    assert await m.a.list_folder(job) == {"part": "file"}
    await m.a.names.remove(job, "part", is_folder=False)
    await m.files.remove("/job.old")
    assert await errno_of(m.a.names.make(job, "x", "folder", Settings())) == errno.ENOENT
    assert (await m.a.names.status(job)).has_name is False
    assert await m.stored("/job") == {"result": b""}


@pytest.mark.parametrize("how", ["put", "rename", "remove"])
@with_mounts
async def test_a_replaced_version_keeps_its_node_and_its_size(m, how):
    await m.files.put(LARGE, "/f")
    old = await m.a.open("/f", os.O_RDONLY)
    if how == "remove":
        await m.files.remove("/f")
    await m.files.put(b"new", "/g" if how == "rename" else "/f")
    if how == "rename":
        await m.files.rename("/g", "/f")

    new = await m.a.walk("/f")
    kept = await m.a.fstat(old)

    assert (new.stat.size, kept.stat.size, new.node is kept.node) == (3, len(LARGE), False)
    assert (new.stat.id == kept.stat.id) == kept.has_name == (how == "put")
    assert await m.a.read_for_cache(old, 0, 1 << 20) == LARGE


@pytest.mark.parametrize("how", ["put", "rename"])
@with_mounts
async def test_an_open_succeeds_although_the_file_is_replaced_after_each_lookup(m, how):
    contents = [b"x"]

    async def replace():
        contents.append(contents[-1] + b"x")
        await m.files.put(contents[-1], "/f" if how == "put" else "/new")
        if how == "rename":
            await m.files.rename("/new", "/f")

    await m.files.put(contents[0], "/f")
    m.a.after_lookup = replace
    handle = await m.a.open("/f", os.O_RDONLY)

    assert await m.a.read(handle, 0, 9) == b"xx"
    assert m.a.files.descriptors[handle].node.size == 2, "the size that the second lookup has shown"


@pytest.mark.parametrize("flags", [os.O_WRONLY, NEW, APPEND])
@with_mounts
async def test_a_rename_first_stores_what_was_written_and_fails_if_that_fails(m, flags):
    await m.files.put(b"only copy", "/ledger")
    await m.files.put(b"", "/d/temporary", parents=True)
    handle = await written(m.a, "/d/temporary", b"new", flags)
    await m.a.rename("/d", "/e")
    assert await m.stored("/e") == {"temporary": b"new"}

    await m.a.write(handle, b"!", 3)
    await m.files.put(b"theirs", "/e/temporary")

    assert await errno_of(m.a.rename("/e/temporary", "/ledger")) == errno.ESTALE
    assert await m.stored() == {"ledger": b"only copy"}


@with_mounts
async def test_after_a_restore_descriptors_are_stale_and_paths_work(m, monkeypatch):
    monkeypatch.setattr(filesystem, "CHECK_S", 0.0)
    await m.files.put(b"old", "/d/f", parents=True)
    folder = await m.a.open_folder("/d")
    reader = await m.a.open("/d/f", os.O_RDONLY)
    writers = [await written(m.a, path, b"lost") for path in ("/new", "/d/new")]

    m.cluster.rewind()

    assert await errno_of(close(m.a, writers[0])) == errno.ESTALE
    calls = (m.a.read(reader, 0, 1), m.a.fstat(reader), m.a.list_folder(folder), close(m.a, writers[1]))
    assert [await errno_of(call) for call in calls] == [errno.ESTALE] * 4
    await write(m.a, "/new", await read(m.a, "/d/f"))
    assert await m.stored() == {"new": b"old"}


@with_mounts
async def test_a_close_waits_for_servers_that_the_last_call_has_missed(m):
    handle = await written(m.a, "/f", b"kept")
    m.cluster.before = cut_off
    assert await errno_of(m.a.status("/")) == errno.EIO
    reconnect(m)

    await close(m.a, handle)

    assert await m.stored() == {"f": b"kept"}


# --- logs
@pytest.mark.parametrize("start", [b"", LARGE], ids=len)
@with_mounts
async def test_appends_are_stored_without_a_close_and_followers_get_each_once(m, monkeypatch, start):
    monkeypatch.setattr(filesystem, "APPEND_DELAY_S", 0.0)
    await m.files.put(start, "/log")
    followers = [(mount, await mount.open("/log", os.O_RDONLY)) for mount in (m.a, m.b)]
    writer = await m.a.open("/log", APPEND)
    expected = start
    for number in range(3):
        await m.a.write(writer, b"here %d\n" % number, None)
        while (await m.files.stat("/log")).size == len(expected):
            pass
        await m.files.append(b"elsewhere\n", "/log")
        news = b"here %d\nelsewhere\n" % number

        for mount, follower in followers:
            assert (await mount.status_open(follower)).size == len(expected + news)
            assert await mount.read(follower, len(expected), 99) == news
        expected += news


@with_mounts
async def test_an_empty_log_is_followed_although_its_writer_has_emptied_it(m):
    await m.files.create("/log")
    follower = await m.b.open("/log", os.O_RDONLY)

    await write(m.a, "/log", b"line", APPEND | os.O_TRUNC)

    assert await m.b.read(follower, 0, 9) == b"line"


@with_mounts
async def test_a_spool_can_be_read_and_extended_after_its_removal(m):
    handle = await written(m.a, "/spool", b"one ", os.O_RDWR | os.O_CREAT | os.O_APPEND)
    await m.a.sync(handle)
    await m.a.remove("/spool")
    await m.a.write(handle, b"two", None)

    assert (await m.a.read(handle, 0, 99), await m.a.read(handle, 5, 1)) == (b"one two", b"w")


# --- questions
@with_mounts
async def test_a_walk_asks_once_while_nothing_changes_and_still_sees_each_change(m):
    await m.files.put(b"one", "/a/b/f", parents=True)
    await m.a.list_folder(await m.a.open_folder("/a/b"))
    asked = m.count(Query)

    assert (await m.a.status("/a/b/f")).size == 3
    assert m.count(Query) == asked + 1

    await m.files.put(b"three", "/a/b/f")
    assert (await m.a.status("/a/b/f")).size == 5
    assert m.count(Query) == asked + 3, "one question for all folders, and one for the file"

    await m.files.rename("/a/b", "/a/\r")
    assert await errno_of(m.a.status("/a/b/f")) == errno.ENOENT
    for content in (b"other", b"name"):
        await m.files.put(content, "/a/\r/f")
        assert (await m.a.status("/a/\r/f")).size == len(content)


@pytest.mark.parametrize("folder", ["/a", "/a/b/c"])
@with_mounts
async def test_file_after_file_costs_one_question_each_and_no_name_is_missed(m, folder):
    await m.files.mkdir(folder, parents=True)
    for name in "abc":
        asked = m.count(Query)
        await write(m.a, f"{folder}/{name}", b"x", EXCLUSIVE)
    assert m.count(Query) == asked + 1

    for name in ("theirs", "odd\r\udcff"):
        assert await errno_of(m.a.status(f"{folder}/{name}")) == errno.ENOENT
        await m.files.put(b"four", f"{folder}/{name}")
        assert (await m.a.status(f"{folder}/{name}")).size == 4
    assert await errno_of(m.a.status(f"{folder}/missing")) == errno.ENOENT
    assert await errno_of(m.a.status(f"{folder}/{'x' * 256}")) == errno.ENAMETOOLONG


@with_mounts
async def test_a_folder_with_too_many_names_for_one_answer_still_has_all(m, monkeypatch):
    monkeypatch.setattr(by_id, "WAY_NAMES_MAX", 2)
    for name in "abc":
        await m.files.put(b"x", f"/d/{name}", parents=True)
    assert await errno_of(m.a.status("/d/missing")) == errno.ENOENT

    assert (await m.a.status("/d/c")).size == 1


@with_mounts
async def test_an_unpacked_file_costs_two_changes(m):
    for name in "abcdefgh":
        submits = m.count(Submit)
        handle = await written(m.a, f"/{name}", b"x", EXCLUSIVE)
        for settings in (Settings(mtime_ns=5), Settings(owner=1, group=2), Settings(0o600)):
            await m.a.names.set(m.a.files.descriptors[handle].node, settings)
        await close(m.a, handle)

    assert m.count(Submit) == submits + 2
    stat = await m.files.stat("/h")
    assert (stat.mtime_ns, stat.owner, stat.group, stat.mode) == (5, 1, 2, 0o600)


@with_mounts
async def test_with_a_cache_attributes_are_old_for_so_long_but_an_open_sees_the_last_version(m, monkeypatch):
    now_s = time.monotonic()
    monkeypatch.setattr("nodes.files.mount.answers.time", type("Clock", (), {"monotonic": lambda: now_s}))
    mount = m.mount(cache_s=3_600.0)
    await m.files.put(b"old", "/f")
    assert await errno_of(mount.status("/new")) == errno.ENOENT
    await mount.list_folder(mount.files.nodes.root)
    await m.files.put(b"newer", "/f")
    asked = m.count(Query)

    assert ((await mount.status("/f")).size, m.count(Query)) == (3, asked)
    now_s += 7_200.0
    assert (await mount.status("/f")).size == 5

    await m.files.rename("/f", "/f.bak")
    await m.files.put(b"newest", "/f")
    await m.files.put(b"", "/new")
    assert (await read(mount, "/f"), await read(mount, "/new")) == (b"newest", b"")
    await mount.close()


@with_mounts
async def test_with_a_cache_a_walk_through_a_replaced_folder_succeeds_the_second_time(m):
    mount = m.mount(cache_s=3_600.0)
    await m.files.put(b"new", "/d/f", parents=True)
    await m.files.mkdir("/e")
    await mount.status("/e")
    await m.files.rename("/d", "/e")

    assert await read(mount, "/e/f") == b"new"
    await mount.close()
