"""A file with several descriptors: which close publishes it, and who gets the error of a store."""

from __future__ import annotations

import errno
import os

import pytest

from tests.nodes.files.mount.mounts import APPEND, EXCLUSIVE, NEW, close, errno_of, with_mounts, written
from tests.nodes.files.mount.test_filesystem import LARGE, fill_servers


@with_mounts
async def test_only_those_who_have_written_get_the_error_of_a_store(m):
    await m.files.put(b"old", "/f")
    idle = await m.a.open("/f", os.O_RDWR)
    writers = [await written(m.a, "/f", b"mine", os.O_RDWR) for _ in range(2)]
    await m.files.put(b"theirs", "/f")

    assert [await errno_of(m.a.flush(handle)) for handle in writers] == [errno.ESTALE] * 2
    assert await errno_of(m.a.truncate_open(writers[0], 1)) == await errno_of(m.a.sync(writers[1])) == errno.ESTALE
    assert await m.a.read(idle, 0, 9) == b"old"
    await close(m.a, idle)


@with_mounts
async def test_a_lost_append_is_reported_once_and_later_appends_arrive(m):
    await m.files.put(b"old ", "/log")
    handle = await written(m.a, "/log", LARGE, APPEND)
    fill_servers(m)

    assert await errno_of(m.a.flush(handle)) == errno.ENOSPC
    fill_servers(m, room=1 << 30)
    await m.a.write(handle, b"later", None)
    await close(m.a, handle)

    assert await m.stored() == {"log": b"old later"}


@pytest.mark.parametrize("flags", [NEW, EXCLUSIVE])
@with_mounts
async def test_a_reader_that_closes_publishes_no_new_file(m, flags):
    await written(m.a, "/f", b"part", flags)

    await close(m.a, await m.a.open("/f", os.O_RDONLY))

    assert await m.stored() == ({"f": b""} if flags == EXCLUSIVE else {})


@with_mounts
async def test_a_child_that_closes_publishes_no_part_beside_a_reader_or_after_its_earlier_write(m):
    shell, child = 1, 2
    m.holders.add(shell)
    handle = await m.a.open("/f", NEW, thread=shell)
    await m.a.write(handle, b"whole", 0, child)
    await m.a.flush(handle, child)
    await m.a.open("/f", os.O_RDONLY)

    await m.a.truncate_open(handle, 0)
    await m.a.flush(handle, child)

    assert await m.stored() == {"f": b"whole"}


@with_mounts
async def test_a_file_stays_open_for_its_other_descriptors_and_a_store_without_changes_makes_no_version(m):
    await m.files.put(b"old", "/f")
    first = await written(m.a, "/f", b"N", os.O_RDWR)
    second = await m.a.open("/f", os.O_RDWR)
    await close(m.a, first)
    stored = await m.files.stat("/f")
    await m.a.sync(second)
    assert await m.files.stat("/f") == stored

    await m.a.write(second, b"E", 1)
    await close(m.a, second)

    assert await m.stored() == {"f": b"NEd"}
