"""The kernel's page cache, as requests: who uses it, what makes it drop pages, and which version it has."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import mmap
import os
import struct
import threading

import pytest

from nodes.files.messages import XATTRS_SIZE_MAX
from nodes.files.mount import mappings, page_cache, protocol
from nodes.files.mount.protocol import Opcode
from tests.nodes.files.mount.mounts import APPEND, errno_of, with_mounts, write
from tests.nodes.files.mount.test_binding import ROOT
from tests.nodes.files.mount.test_mmap import PAGE, Mapping
from zactor.system import libc, mounts

pytestmark = pytest.mark.linux

OTHER = (1 << 22) + 1  # no process has this id


class CachingKernel(Mapping):
    """A kernel that has shared mappings. Its thread is this one."""

    async def start(self) -> CachingKernel:
        self.thread = os.getpid()
        offer = protocol.INIT_IN.pack(7, 45, 1 << 17, (1 << 32) - 1) + struct.pack("=I44x", (1 << 32) - 1)
        self.features = protocol.INIT_OUT.unpack(await self.send(Opcode.INIT, 0, offer))[3]
        return self

    async def is_cached(self, name: bytes, flags: int) -> bool:
        node = (await self.look_up(name)).node
        _, given = protocol.OPEN_OUT.unpack(await self.send(Opcode.OPEN, node, protocol.WORD_IN.pack(flags)))
        assert given & protocol.FOPEN_KEEP_CACHE
        return not given & protocol.FOPEN_DIRECT_IO

    async def attributes(self, handle: int | None = None) -> tuple[int, int]:
        """Return the size and the mtime that fstat(2) gets, or with a handle the kernel before a `read`."""
        body = protocol.GETATTR_IN.pack(protocol.GETATTR_FH if handle else 0, handle or 0)
        values = protocol.ATTR.unpack_from(await self.send(Opcode.GETATTR, self.node, body), protocol.ATTR_OUT.size)
        return values[1], values[4]

    async def read(self, handle: int) -> bytes:
        await self.attributes(handle)
        return await self.send(Opcode.READ, self.node, protocol.IO_IN.pack(handle, 0, PAGE, 0, 0))

    def refresh(self, node: int, size: int, last_byte: bytes) -> None:
        self.notices.append(("drop all", node))
        super().refresh(node, size, last_byte)

    def store(self, node: int, start: int, content: bytes) -> None:
        self.notices.append(("store", node, start, content))


async def mapped(m, content: bytes = b"old", mount=None) -> CachingKernel:
    await m.files.put(content, "/f", mtime_ns=5 * 10**9)
    kernel = await CachingKernel(mount or m.a, m.said).start()
    await kernel.map()
    return kernel


def pretend_mappings(monkeypatch, *, are_there: bool) -> None:
    monkeypatch.setattr(mappings, "has_mapped", lambda *_, **__: are_there)


# --- who uses the cache
@pytest.mark.parametrize(
    ("name", "flags", "alone", "beside"),
    [
        (b"f", os.O_RDWR, True, True),
        (b"f", os.O_RDONLY, False, True),
        (b"f", os.O_WRONLY, False, True),
        (b"f", os.O_RDWR | os.O_APPEND, False, False),
        (b"f", os.O_RDWR | mounts.O_DIRECT, False, False),
        (b"g", os.O_RDONLY, False, True),
        (b"g", os.O_WRONLY, False, False),
    ],
)
@with_mounts
async def test_a_descriptor_is_cached_if_it_may_meet_a_writable_mapping(m, name, flags, alone, beside):
    await m.files.put(b"other", "/g")
    kernel = await mapped(m)

    assert await (await CachingKernel(m.b, m.said).start()).is_cached(name, flags) == alone
    assert await kernel.is_cached(name, flags) == beside


@with_mounts
async def test_a_reader_of_another_process_or_after_the_release_is_direct(m):
    await m.files.put(b"other", "/g")
    kernel = await mapped(m)

    kernel.thread = OTHER
    assert not await kernel.is_cached(b"g", os.O_RDONLY)
    kernel.thread = os.getpid()
    await kernel.send(Opcode.RELEASE, kernel.node, protocol.NUMBER.pack(kernel.handle))
    assert not await kernel.is_cached(b"g", os.O_RDONLY)


@pytest.mark.parametrize("is_mapped", [False, True])
@with_mounts
async def test_a_reader_beside_locks_is_direct_unless_there_is_a_writable_mapping(m, monkeypatch, is_mapped):
    pretend_mappings(monkeypatch, are_there=is_mapped)
    kernel = await mapped(m)
    await kernel.flock(fcntl.F_RDLCK)

    assert [await kernel.is_cached(b"f", flags) for flags in (os.O_RDONLY, os.O_WRONLY)] == [is_mapped, True]


@pytest.mark.parametrize("has_shared_mappings", [False, True])
@with_mounts
async def test_without_shared_mappings_nothing_is_cached(m, has_shared_mappings):
    kernel = await mapped(m, mount=m.mount(has_shared_mappings=has_shared_mappings))

    assert await kernel.is_cached(b"f", os.O_RDWR) == has_shared_mappings
    assert bool(kernel.features & protocol.Feature.AUTO_INVAL_DATA) == has_shared_mappings


# --- what drops pages
@with_mounts
async def test_only_the_first_open_drops_what_an_earlier_one_has_left(m):
    kernel = await mapped(m)
    await kernel.send(Opcode.RELEASE, kernel.node, protocol.NUMBER.pack(kernel.handle))
    assert kernel.notices == []

    await asyncio.gather(kernel.map(), kernel.map())

    assert kernel.notices == [("drop all", kernel.node)]


@with_mounts
async def test_a_new_time_reaches_programs_and_not_the_kernel_until_another_client_appends(m):
    kernel = await mapped(m)
    await kernel.write(kernel.node, kernel.handle, b"new")

    assert (await kernel.attributes(kernel.handle), (await kernel.look_up(b"f")).mtime) == ((3, 5), 5)
    assert (await kernel.attributes() > (3, 5), kernel.notices) == (True, [("outdate", kernel.node)])

    await kernel.msync()
    await write(m.b, "/f", b"more", APPEND)
    shown = await kernel.attributes()
    assert (shown[0], await kernel.attributes(kernel.handle)) == (7, shown)
    assert kernel.notices.count(("outdate", kernel.node)) == 1


@with_mounts
async def test_a_cached_reader_sees_appends(m, monkeypatch):
    monkeypatch.setattr(page_cache, "LOOK_S", 0.0)
    kernel = await mapped(m)
    await write(m.b, "/f", b"more", APPEND)

    assert await kernel.read(kernel.handle) == b"oldmore"


@pytest.mark.parametrize("is_read_again", [False, True])
@pytest.mark.parametrize("is_direct", [False, True])
@with_mounts
async def test_a_page_that_has_missed_a_write_does_not_undo_it(m, is_direct, is_read_again):
    await m.files.put(b"a b", "/f")
    kernel = await CachingKernel(m.a, m.said).start()
    _, direct = await kernel.open(b"f", os.O_WRONLY)
    await kernel.map()
    loop = asyncio.get_running_loop()

    async def meanwhile():
        if is_read_again:
            await kernel.fault()
        await kernel.write_back(b"A c")

    kernel.drop = lambda *_: asyncio.run_coroutine_threadsafe(meanwhile(), loop).result(60)
    await kernel.write(kernel.node, direct if is_direct else kernel.handle, b"B", 2)
    await kernel.msync()

    assert await m.stored() == {"f": b"A c" if is_read_again else b"A B"}
    await kernel.write_back(b"A d")
    await kernel.msync()
    assert await m.stored() == {"f": b"A d"}


@with_mounts
async def test_a_cached_write_drops_nothing_if_no_page_was_read_since_it_began(m):
    await m.files.put(b"old", "/f")
    kernel = await CachingKernel(m.a, m.said).start()
    await kernel.open(b"f", os.O_RDONLY)
    await kernel.map()
    question = protocol.XATTR_SIZE.pack(0) + b"security.capability\0"

    assert await errno_of(kernel.send(Opcode.GETXATTR, kernel.node, question)) == errno.ENOTSUP
    await kernel.write(kernel.node, kernel.handle, b"new")

    assert kernel.notices == []


@with_mounts
async def test_the_zeros_that_hide_an_append_are_dropped_before_the_next_read(m):
    kernel = await mapped(m)
    await write(m.b, "/f", b"more", APPEND)

    await kernel.write(kernel.node, kernel.handle, b"!", 7)

    assert kernel.notices == [("drop", kernel.node, 3, PAGE - 3)]


@pytest.mark.invariants_of("MountedFiles", "OpenFile", "Descriptor")
@with_mounts
async def test_the_pages_of_discarded_changes_are_dropped(m):
    kernel = await mapped(m)
    await kernel.write(kernel.node, kernel.handle, b"new")
    await m.files.put(b"put", "/f")

    flush = kernel.send(Opcode.FLUSH, kernel.node, protocol.FLUSH_IN.pack(kernel.handle, 1))

    assert await errno_of(flush) == errno.ESTALE
    await kernel.attributes(kernel.handle)
    assert kernel.notices == [("drop all", kernel.node)]


@pytest.mark.parametrize("how", ["O_TRUNC", "truncate"])
@with_mounts
async def test_a_truncation_by_way_of_another_node_drops_the_pages(m, how):
    kernel = await mapped(m)
    await m.files.rename("/f", "/g")

    if how == "truncate":
        await kernel.set((await kernel.look_up(b"g")).node, protocol.FATTR_SIZE, size=1)
    else:
        await kernel.open(b"g", os.O_WRONLY | os.O_TRUNC)

    assert kernel.notices == [("drop all", kernel.node)]


@pytest.mark.parametrize("how", ["put", "write by another name"])
@with_mounts
async def test_an_open_drops_the_pages_that_became_outdated_while_only_an_appender_had_the_file(m, how):
    await m.files.put(b"old", "/g")
    kernel = await CachingKernel(m.a, m.said).start()
    writer = None if how == "put" else await kernel.open(b"g", os.O_WRONLY)
    await m.files.rename("/g", "/f")
    await kernel.open(b"f", os.O_WRONLY | os.O_APPEND)
    await kernel.map()
    await kernel.send(Opcode.RELEASE, kernel.node, protocol.NUMBER.pack(kernel.handle))

    await (kernel.write(*writer, b"new") if writer else m.files.put(b"new", "/f"))
    await kernel.map()

    assert kernel.notices == [("drop all", kernel.node)]


@with_mounts
async def test_the_next_read_needs_no_task_until_the_lock_of_another_thread_takes_the_cache(m, monkeypatch):
    monkeypatch.setattr(page_cache, "LOOK_S", 60.0)
    monkeypatch.setattr(page_cache, "READ_GAP_S", 0.0)
    kernel = await mapped(m)
    _, reader = await kernel.open(b"f", os.O_RDWR)
    await kernel.read(reader)
    with monkeypatch.context() as patch:
        patch.delattr(page_cache.PageCache, "before_read")
        assert await kernel.attributes(reader) == (3, 5)
    await m.files.put(b"newer", "/f")
    kernel.thread = OTHER
    await kernel.flock(fcntl.F_RDLCK)
    await kernel.flock(fcntl.F_UNLCK)
    kernel.thread = os.getpid()
    kernel.notices.clear()

    assert (await kernel.attributes(reader), kernel.notices[:1]) == ((3, 5), [("drop all", kernel.node)])


# --- what has the pages
@pytest.mark.parametrize("call", ["rename", "link", "syncfs", "fsync by another name"])
@with_mounts
async def test_a_call_that_publishes_a_file_has_its_pages(m, call):
    kernel = await mapped(m)
    kernel.dirty = b"new"

    if call == "rename":
        await kernel.send(Opcode.RENAME, ROOT, protocol.NUMBER.pack(ROOT) + b"f\0g\0")
    elif call == "link":
        await kernel.send(Opcode.LINK, ROOT, protocol.NUMBER.pack(kernel.node) + b"g\0")
    elif call == "syncfs":
        await kernel.send(Opcode.SYNCFS, ROOT)
    else:
        await m.files.rename("/f", "/g")
        node, handle = await kernel.open(b"g", os.O_RDONLY)
        await kernel.send(Opcode.FSYNC, node, protocol.NUMBER.pack(handle))

    assert set((await m.stored()).values()) == {b"new"}


@with_mounts
async def test_a_rename_fails_if_a_page_is_lost(m):
    kernel = await mapped(m)
    kernel.dirty = b"new"
    m.a.files.nodes[kernel.node].pages.changes += 1

    assert await errno_of(kernel.send(Opcode.RENAME, ROOT, protocol.NUMBER.pack(ROOT) + b"f\0g\0")) == errno.ESTALE
    assert await m.stored() == {"f": b"old"}


@with_mounts
async def test_a_time_is_set_after_the_pages_have_come(m):
    kernel = await mapped(m)
    kernel.dirty = b"new"

    await kernel.set(kernel.node, protocol.FATTR_MTIME, mtime_s=7)
    await kernel.msync()

    assert (await m.stored(), (await m.files.stat("/f")).mtime_ns) == ({"f": b"new"}, 7 * 10**9)


@pytest.mark.parametrize(
    ("is_unmounted", "is_closed", "stored"), [(True, True, b"new"), (True, False, b"old"), (False, True, b"old")]
)
@with_mounts
async def test_an_unmount_stores_the_pages_of_a_closed_descriptor(m, is_unmounted, is_closed, stored):
    kernel = await mapped(m)
    await kernel.send(Opcode.FLUSH, kernel.node, protocol.FLUSH_IN.pack(kernel.handle, 1))
    await (kernel.write_back(b"new") if is_closed else kernel.write(kernel.node, kernel.handle, b"new"))

    await kernel.calls.stop(is_unmounted=is_unmounted)

    assert await m.stored() == {"f": stored}


@with_mounts
async def test_a_stop_stores_the_files_that_are_open(m):
    kernel = await mapped(m)
    await kernel.write(kernel.node, kernel.handle, b"new")

    assert await kernel.calls.stop_and_store()
    assert await m.stored() == {"f": b"new"}


# --- versions
async def split(m, monkeypatch, *, is_mapped: bool) -> tuple[CachingKernel, int]:
    """Return a kernel whose mapping has a lock on a new version, and a cached reader of the old one."""
    pretend_mappings(monkeypatch, are_there=is_mapped)
    monkeypatch.setattr(page_cache, "UNLOCK_S", 0.0)
    monkeypatch.setattr(page_cache, "MAPPED_S", 0.0)
    kernel = await mapped(m)
    _, reader = await kernel.open(b"f", os.O_RDWR)
    assert await kernel.read(reader) == b"old"
    await m.files.put(b"newer", "/f")
    await kernel.flock(fcntl.F_RDLCK)
    return kernel, reader


@pytest.mark.parametrize(("is_mapped", "is_locked"), [(False, False), (False, True), (True, False)])
@with_mounts
async def test_the_reader_of_an_older_version_borrows_the_cache(m, monkeypatch, is_mapped, is_locked):
    kernel, reader = await split(m, monkeypatch, is_mapped=is_mapped)
    if not is_locked:
        await kernel.flock(fcntl.F_UNLCK)

    for handle, content in ((reader, b"old"), (kernel.handle, b"newer"), (reader, b"old")):
        kernel.notices.clear()
        assert (await kernel.read(handle), bool(kernel.notices)) == (content, True)

    kernel.notices.clear()
    await kernel.flock(fcntl.F_RDLCK)
    assert (kernel.notices, await kernel.fault()) == ([("drop all", kernel.node)], b"newer")


@with_mounts
async def test_a_mapping_under_a_lock_keeps_the_cache(m, monkeypatch):
    kernel, reader = await split(m, monkeypatch, is_mapped=True)

    assert await errno_of(kernel.read(reader)) == errno.ESTALE

    assert await kernel.fault() == b"newer"


@with_mounts
async def test_a_reader_gets_its_turn_when_a_mapping_gives_up_its_lock(m, monkeypatch):
    kernel, reader = await split(m, monkeypatch, is_mapped=True)
    monkeypatch.setattr(page_cache, "MAPPED_S", 60.0)
    reading = asyncio.create_task(kernel.read(reader))
    await asyncio.wait([reading], timeout=0.05)
    assert not reading.done()

    await kernel.flock(fcntl.F_UNLCK)

    assert await reading == b"old"


@with_mounts
async def test_a_lock_waits_until_a_read_of_the_older_version_is_over(m, monkeypatch):
    monkeypatch.setattr(page_cache, "READ_GAP_S", 60.0)
    kernel = await mapped(m)
    _, reader = await kernel.open(b"f", os.O_RDWR)
    kernel.thread = OTHER
    await kernel.attributes(reader)
    await m.files.put(b"newer", "/f")
    kernel.thread = os.getpid()

    locking = asyncio.create_task(kernel.flock(fcntl.F_RDLCK))
    await asyncio.wait([locking], timeout=0.05)

    assert (locking.done(), kernel.notices) == (False, [])
    kernel.thread = OTHER
    assert await kernel.send(Opcode.READ, kernel.node, protocol.IO_IN.pack(reader, 0, PAGE, 0, 0)) == b"old"
    await kernel.look_up(b"f")
    await locking


@with_mounts
async def test_a_mapping_gets_the_newest_version_beside_a_direct_reader_that_keeps_its_own(m, monkeypatch):
    pretend_mappings(monkeypatch, are_there=True)
    await m.files.put(b"old", "/f")
    kernel = await CachingKernel(m.a, m.said).start()
    _, reader = await kernel.open(b"f", os.O_RDONLY)
    await kernel.map(flags=os.O_RDONLY)
    await m.files.put(b"newer", "/f")

    await kernel.flock(fcntl.F_RDLCK)

    assert (await kernel.fault(), await m.a.read(reader, 0, 9)) == (b"newer", b"old")


@with_mounts
async def test_a_descriptor_that_writes_a_page_of_a_later_version_moves_on_to_it(m, monkeypatch):
    kernel, behind = await split(m, monkeypatch, is_mapped=False)
    kernel.handle = behind

    await kernel.write_back(b"NEWER")
    await kernel.msync()

    assert (await m.stored(), await errno_of(kernel.read(behind))) == ({"f": b"NEWER"}, errno.ESTALE)


@pytest.mark.parametrize("name", ["f", "g"])
@with_mounts
async def test_a_lookup_that_a_rename_overtakes_gives_an_open_file_no_second_node(m, monkeypatch, name):
    kernel = await mapped(m)
    change = m.a.remote.change
    ask = m.a.files.answers.ask
    lookups = []

    async def ask_and_rename(*arguments):
        monkeypatch.undo()
        seen = await ask(*arguments)
        await m.a.rename("/f", "/g")
        return seen

    async def change_and_look_up(*arguments):
        outcome = await change(*arguments)
        lookups.append(asyncio.create_task(kernel.look_up(b"g")))
        await asyncio.wait(lookups, timeout=0.05)
        return outcome

    if name == "f":
        monkeypatch.setattr(m.a.files.answers, "ask", ask_and_rename)
        assert await errno_of(kernel.look_up(b"f")) == errno.ENOENT
    else:
        monkeypatch.setattr(m.a.remote, "change", change_and_look_up)
        await m.a.rename("/f", "/g")
        assert (await lookups[0]).node == kernel.node

    assert (await kernel.look_up(b"g")).node == kernel.node


# --- attributes, and /proc
@pytest.mark.parametrize("is_open", [False, True])
@with_mounts
async def test_an_attribute_that_is_too_large_is_not_supported_and_the_mount_says_so(m, is_open):
    kernel = await mapped(m)
    if is_open:
        await m.a.open("/new", os.O_WRONLY | os.O_CREAT)
    node = (await kernel.look_up(b"new" if is_open else b"f")).node
    body = protocol.SETXATTR_IN.pack(XATTRS_SIZE_MAX, 0) + b"user.a\0" + bytes(XATTRS_SIZE_MAX)

    assert await errno_of(kernel.send(Opcode.SETXATTR, node, body)) == errno.ENOTSUP
    assert "user.a is not stored" in m.said[0]


def test_the_mappings_of_a_process_are_found():
    threads = [threading.get_native_id()]
    with open(libc.memfd_create(), "r+b") as file:
        file.truncate(1)
        inode = os.fstat(file.fileno()).st_ino
        assert (mounts.has_mapped(threads, inode), mounts.has_mapped([OTHER], inode)) == (False, True)
        for access in (mmap.ACCESS_READ, mmap.ACCESS_COPY, mmap.ACCESS_WRITE):
            with mmap.mmap(file.fileno(), 1, access=access):
                found = mounts.has_mapped(threads, inode), mounts.has_mapped(threads, inode, to_write=True)
            assert found == (True, access == mmap.ACCESS_WRITE)
    assert (mounts.parent_of(threads[0]), mounts.parent_of(OTHER)) == (os.getppid(), None)
