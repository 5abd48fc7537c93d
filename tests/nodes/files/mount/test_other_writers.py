"""An open file of a mount that another client changes, replaces or removes."""

from __future__ import annotations

import errno
import os

import pytest

from nodes.files import messages
from nodes.files.messages import BLOCK_SIZE, ReadChunk
from nodes.files.operations import Create
from tests.nodes.files.mount.mounts import APPEND, close, errno_of, with_mounts, written
from tests.nodes.files.mount.test_filesystem import LARGE


@with_mounts
async def test_a_mode_that_is_set_elsewhere_outlives_a_store_and_a_stat_keeps_the_time_of_the_draft(m):
    await m.files.put(b"old", "/f", mtime_ns=1)
    handle = await m.a.open("/f", os.O_RDWR)
    await m.b.set_time("/f", 2)
    assert (await m.a.status("/f")).mtime_ns == 2
    await m.a.write(handle, b"new", 0)
    await m.b.set_mode("/f", 0o600)
    draft = await m.a.status("/f")
    await m.b.set_mode("/f", 0o640)

    await close(m.a, handle)

    assert (draft.mode, draft.mtime_ns > 2) == (0o600, True)
    assert await m.b.status("/f") == ("file", 3, 0o640, draft.mtime_ns)


@with_mounts
async def test_a_reader_that_appends_then_sees_the_appends_of_others_and_pins_one_version(m):
    await m.files.put(LARGE, "/log")
    handle = await written(m.a, "/log", b"mine", os.O_RDWR | os.O_APPEND)
    assert await m.a.read(handle, len(LARGE) - 1, 1) == LARGE[-1:]
    await m.files.append(b"theirs ", "/log")

    assert await m.a.read(handle, len(LARGE), 99) == b"theirs mine"
    assert list(m.cluster.namespace.pins.counts) == [(await m.files.stat("/log")).inode]


@with_mounts
async def test_a_writer_whose_version_has_gone_gets_estale_and_keeps_no_pin(m):
    await m.files.put(LARGE, "/f")
    handle = await m.a.open("/f", APPEND)
    await m.files.remove("/f")

    assert await errno_of(m.a.truncate_open(handle, 2)) == errno.ESTALE
    assert not m.cluster.namespace.pins.counts


@pytest.mark.parametrize("change", ["replace", "remove"])
@with_mounts
async def test_a_reader_that_has_lost_its_pin_and_its_version_gets_estale(m, change):
    await m.files.put(LARGE, "/f")
    handle = await m.a.open("/f", os.O_RDONLY)
    await (m.files.put(LARGE[::-1], "/f") if change == "replace" else m.files.remove("/f"))
    m.cluster.end_sessions()
    await m.a.make_folder("/d", 0o755)  # the mount learns that its session is over

    assert await errno_of(m.a.read(handle, 0, 9)) == errno.ESTALE


@pytest.mark.parametrize("size", [BLOCK_SIZE, BLOCK_SIZE + 1])
@with_mounts
async def test_a_file_of_up_to_one_block_is_read_whole_at_its_open_and_needs_no_pin(m, size):
    await m.files.put(LARGE[:size], "/f")
    handle = await m.a.open("/f", os.O_RDONLY)

    assert bool(m.cluster.namespace.pins.counts) == (size > BLOCK_SIZE)
    assert await m.a.read(handle, size - 3, 9) == LARGE[size - 3 : size]


@with_mounts
async def test_a_small_file_that_is_replaced_during_its_open_is_opened_in_its_new_version(m):
    await m.files.put(b"old", "/f")

    def replace(_server, message):
        if isinstance(message, ReadChunk):
            m.cluster.own(Create("/f", replace=True))
            raise messages.MissingChunk("it is freed")

    m.cluster.before = replace

    assert await m.a.read(await m.a.open("/f", os.O_RDONLY), 0, 9) == b""


@pytest.mark.parametrize("meanwhile", ["folder", "no parent", "file as parent"])
@with_mounts
async def test_a_new_file_whose_place_has_gone_fails_with_estale(m, meanwhile):
    await m.files.mkdir("/d")
    handle = await written(m.a, "/d/f", b"mine")
    await (m.files.mkdir("/d/f") if meanwhile == "folder" else m.files.remove("/d"))
    if meanwhile == "file as parent":
        await m.files.create("/d")

    assert await errno_of(close(m.a, handle)) == errno.ESTALE


@with_mounts
async def test_a_name_that_has_become_a_link_is_not_written_through(m):
    await m.files.put(b"kept", "/f")
    handle = await written(m.a, "/l", b"mine")
    await m.files.symlink("/l", "f")

    assert await errno_of(close(m.a, handle)) == errno.ESTALE
    assert await m.stored() == {"f": b"kept"}
