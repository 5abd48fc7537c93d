"""Rare moments at which a mount could lose written bytes, or show or store wrong ones."""

from __future__ import annotations

import errno
import fcntl
import os

import pytest

from nodes.files import operations as op
from nodes.files.metaserver import splicing
from nodes.files.mount import open_file
from nodes.files.mount.pages import KernelPages
from tests.nodes.files.mount.mounts import (
    APPEND,
    EXCLUSIVE,
    close,
    errno_of,
    fill_local_disk,
    with_mounts,
    write,
    written,
)
from tests.nodes.files.mount.test_mmap import PAGE, Mapping
from tests.nodes.files.mount.test_written_ranges import LARGE, drop_garbage, large_file, patched
from zactor.replication.messages import Submit

pytestmark = pytest.mark.linux


# --- pages of a mapping
@pytest.mark.parametrize(
    ("start", "size", "trusted"),
    [
        (PAGE, 9, [(PAGE, PAGE + 9)]),
        (PAGE, 10, [(PAGE, PAGE + 9)]),
        (0, 3 * PAGE, [(0, PAGE + 9), (2 * PAGE, 3 * PAGE)]),
        (2 * PAGE, PAGE, [(2 * PAGE, 3 * PAGE)]),
    ],
)
def test_only_the_zeros_from_the_end_of_the_file_to_that_of_its_page_are_the_kernels(start, size, trusted):
    pages = KernelPages()
    pages.end_read(PAGE, 9)
    pages.end_read(0, PAGE)
    pages.end_read(2 * PAGE, 0)

    assert pages.trusted_parts(bytes(size), start) == trusted


def test_the_zeros_of_a_page_are_those_of_its_last_reading():
    pages = KernelPages()
    found = []
    for content_size in (3, 5, PAGE):
        pages.begin_read(0, PAGE)
        pages.end_read(0, content_size)
        found.append(pages.trusted_parts(bytes(PAGE), 0))

    assert found == [[(0, 3)], [(0, 5)], [(0, PAGE)]]


@pytest.mark.parametrize(
    ("start", "end", "old_size", "trusted_size"),
    [(0, 2, 3, 3), (2, 5, 3, 5), (7, 9, 3, 9), (7, 9, 6, 3), (7, PAGE + 1, 3, PAGE), (0, PAGE, 6, PAGE)],
)
def test_a_cached_write_moves_the_zeros_of_a_page_unless_it_leaves_an_append_out(start, end, old_size, trusted_size):
    pages = KernelPages()
    pages.end_read(0, 3)

    pages.note_write(start, end, old_size)

    assert pages.trusted_parts(bytes(PAGE), 0) == [(0, trusted_size)]


@with_mounts
async def test_a_page_behind_the_end_neither_makes_the_file_longer_nor_hides_an_earlier_write(m):
    await m.files.put(b"old", "/f")
    mapping = await Mapping(m.a, m.said).map()
    await m.a.write(mapping.handle, b"new", 0)

    await m.a.files.write_pages(mapping.handle, b"late", PAGE)
    await close(m.a, mapping.handle)

    assert await m.stored() == {"f": b"new"}


@pytest.mark.parametrize("has_name", [False, True])
@with_mounts
async def test_a_page_that_the_local_disk_refuses_fails_and_a_removed_file_keeps_its_bytes(m, monkeypatch, has_name):
    await m.files.put(b"old", "/f")
    mapping = await Mapping(m.a, m.said).map()
    reader = await m.a.open("/f", os.O_RDONLY)
    await m.a.write(mapping.handle, b"one", 0)
    if not has_name:
        await m.a.remove("/f")
    fill_local_disk(monkeypatch)

    assert await errno_of(mapping.write_back(b"on!")) == await errno_of(mapping.msync()) == errno.ENOSPC

    assert await m.a.read(reader, 0, 9) == (b"old" if has_name else b"one")


@with_mounts
async def test_the_page_of_a_descriptor_that_has_emptied_the_file_is_stored_by_its_close(m):
    await m.files.put(b"old", "/f")
    mapping = Mapping(m.a, m.said)
    mapping.node, mapping.handle = await mapping.open(b"f", os.O_RDWR | os.O_TRUNC)
    await write(m.a, "/f", b"one", os.O_WRONLY)
    await mapping.fault()

    await mapping.write_back(b"two")
    await close(m.a, mapping.handle)

    assert await m.stored() == {"f": b"two"}


@pytest.mark.parametrize("theirs", [b"new", b"longer", b""])
@with_mounts
async def test_the_kernel_gets_the_last_byte_of_a_later_version_but_none_into_a_page_that_may_change(m, theirs):
    await m.files.put(b"old", "/f")
    mapping = await Mapping(m.a, m.said).map()
    told = []
    mapping.refresh = lambda _node, size, last_byte: told.append((size, last_byte))
    await m.files.put(theirs, "/f")

    for kind in (fcntl.F_WRLCK, fcntl.F_UNLCK):
        await mapping.flock(kind)
        await mapping.fault()

    assert told == [(len(theirs), theirs[-1:]), (0, b"")]


# --- writes
@pytest.mark.parametrize(("writer", "other", "size"), [(7, 7, 0), (7, 8, 5), (0, 0, 5)])
@with_mounts
async def test_only_a_known_thread_ends_its_own_cut_write(m, writer, other, size):
    handle = await m.a.open("/log", APPEND)
    await m.a.write(handle, b"piece", None, writer, goes_on=True)

    m.a.files.cut_writes.end_write_of(other)

    assert m.a.files.cut_writes.size_so_far(m.a.files.descriptors[handle]) == size
    await m.a.write(handle, b"!", None, writer)


@with_mounts
async def test_a_write_in_place_keeps_what_others_have_appended_since_the_open(m):
    await m.files.put(b"old", "/f")
    handle = await m.a.open("/f", os.O_RDWR)
    await m.files.append(b" more", "/f")

    await m.a.write(handle, b"new", 0)
    await close(m.a, handle)

    assert await m.stored() == {"f": b"new more"}


@with_mounts
async def test_a_writer_keeps_its_worn_draft_if_the_version_that_it_has_stored_is_gone(m, monkeypatch):
    monkeypatch.setattr(open_file, "HELD_SPANS_MAX", 1)
    handle = await large_file(m)
    await m.a.write(handle, b"one", 0)
    await m.a.sync(handle)
    await m.files.put(b"theirs", "/f")

    await m.a.write(handle, b"two", 3)

    assert await m.a.read(handle, 0, 9) == b"onetwo" + LARGE[6:9]
    assert await errno_of(close(m.a, handle)) == errno.ESTALE


@with_mounts
async def test_the_holder_of_a_lock_stores_all_bytes_although_its_last_version_was_emptied(m):
    handle = await large_file(m)
    await m.a.lock(handle, "exclusive")
    await m.a.write(handle, b"one", 0)
    await m.a.sync(handle)
    await m.a.write(handle, b"two", 3)
    await m.files.create("/f", replace=True)
    drop_garbage(m)

    await close(m.a, handle)

    assert await m.stored() == {"f": patched(LARGE, 0, b"onetwo")}


@pytest.mark.parametrize("most", [2, 3])
@with_mounts
async def test_a_store_that_makes_room_for_its_ranges_keeps_to_the_limit_of_spans(m, monkeypatch, most):
    handle = await large_file(m)
    content = LARGE
    for starts in (range(1, 20, 2), (900, 990)):
        await m.a.sync(handle)
        for start in starts:
            await m.a.write(handle, b"x", start)
            content = patched(content, start, b"x")
    monkeypatch.setattr("nodes.files.clients.layout.SPANS_MAX", most)
    for name, value in (("RANGES_MAX", 23), ("SPARE_RANGES", 6), ("SPANS_MAX", most)):
        monkeypatch.setattr(open_file, name, value)
    monkeypatch.setattr(splicing, "RANGES_MAX", 23)

    await close(m.a, handle)

    bodies = [body for _, each in m.cluster.asked if isinstance(each, Submit) for body in each.bodies]
    splices = [each for body in bodies for each in op.decode_operations(body) if isinstance(each, op.SpliceFile)]
    assert ([len(each.spans) for each in splices], await m.stored()) == ([10, 2, most], {"f": content})


# --- names and attributes
@with_mounts
async def test_an_empty_file_of_o_excl_that_has_got_a_second_name_outlives_the_mount(m):
    mount = m.mount()
    await mount.open("/a", EXCLUSIVE)

    await mount.link("/a", "/b")
    await mount.close()

    assert await m.stored() == {"a": b"", "b": b""}


@with_mounts
async def test_a_link_to_a_file_that_another_has_removed_is_refused_and_its_writer_reads_on(m):
    await m.files.put(b"old", "/a")
    handle = await written(m.a, "/a", b"new", os.O_RDWR)
    await m.files.remove("/a")
    node = (await m.a.fstat(handle)).node

    assert await errno_of(m.a.names.link(node, m.a.files.nodes.root, "b")) == errno.ENOENT

    assert (await m.a.read(handle, 0, 9), await m.stored()) == (b"new", {})


@with_mounts
async def test_an_attribute_of_a_file_that_is_only_read_is_stored_at_once(m):
    await m.files.put(b"old", "/f")
    await m.a.open("/f", os.O_RDONLY)

    await m.a.set_xattr("/f", b"user.a", b"1")

    assert await m.b.xattrs("/f") == {b"user.a": b"1"}
