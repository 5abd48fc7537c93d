"""Shared mappings, as requests of the kernel: no changed page is lost, or gets over another's bytes, without a word."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import mmap
import os
import struct
import time

import pytest

from nodes.files.mount import filesystem, protocol
from nodes.files.mount.protocol import Opcode
from tests.nodes.files.mount.mounts import APPEND, Kernel, close, errno_of, read, with_mounts, write
from tests.nodes.files.mount.test_binding import Device

pytestmark = pytest.mark.linux

PAGE = mmap.PAGESIZE


class Mapping(Device):
    """A kernel in which a program has mapped the first page of `/f`. `dirty` is sent when the pages are dropped."""

    def __init__(self, mount: Kernel, said: list[str]) -> None:
        super().__init__(mount, said)
        self.node = 0
        self.dirty: bytes | None = None
        self.errors: list[int | None] = []
        self._loop = asyncio.get_running_loop()

    async def map(self, name: bytes = b"f", flags: int = os.O_RDWR) -> Mapping:
        self.node, self.handle = await self.open(name, flags)
        await self.fault()
        return self

    async def fault(self) -> bytes:
        return await self.send(Opcode.READ, self.node, protocol.IO_IN.pack(self.handle, 0, PAGE, 0, 0))

    async def write_back(self, page: bytes) -> None:
        head = protocol.IO_IN.pack(self.handle, 0, len(page), protocol.WRITE_CACHE, 0)
        await self.send(Opcode.WRITE, self.node, head + page)

    async def msync(self, handle: int | None = None) -> None:
        await self.send(Opcode.FSYNC, self.node, protocol.NUMBER.pack(handle or self.handle))

    async def flock(self, kind: int) -> None:
        wanted = protocol.LK_IN.pack(self.handle, 1, 0, (1 << 63) - 1, kind, 7, protocol.LK_FLOCK)
        await self.send(Opcode.SETLK, self.node, wanted)

    def refresh(self, node: int, _size: int, _last_byte: bytes) -> None:
        if node == self.node and self.dirty is not None:
            page, self.dirty = self.dirty, None
            error = asyncio.run_coroutine_threadsafe(self.write_back(page), self._loop).exception(60)
            self.errors.append(error and error.errno)


@pytest.mark.parametrize(
    ("lacking", "later", "granted"),
    [
        (0, (1 << 32) - 1, 4112),
        (0, 15, 0),
        (protocol.INIT_EXT, 16, 0),
        (protocol.Feature.POSIX_LOCKS, 16, 0),
    ],
)
@with_mounts
async def test_shared_mappings_are_asked_for_where_the_kernel_has_them_and_passes_locks_on(m, lacking, later, granted):
    offer = protocol.INIT_IN.pack(7, 45, 1 << 17, (1 << 32) - 1 - lacking) + struct.pack("=I44x", later)

    flags, later_flags = struct.unpack("=12xI16xI28x", await Device(m.a, m.said).send(Opcode.INIT, 0, offer))

    assert (later_flags, bool(flags & protocol.INIT_EXT)) == (granted, bool(granted))


@pytest.mark.parametrize("flags", [os.O_RDWR, os.O_RDWR | os.O_APPEND])
@with_mounts
async def test_msync_stores_a_page_in_its_place_and_the_file_does_not_grow(m, flags):
    await m.files.put(b"old", "/f")
    mapping = await Mapping(m.a, m.said).map(flags=flags)

    await mapping.write_back(b"new".ljust(PAGE, b"\0"))

    assert await m.stored() == {"f": b"old"}
    await mapping.msync()
    assert await m.stored() == {"f": b"new"}


@with_mounts
async def test_a_page_that_comes_after_the_close_is_stored_with_the_release_or_the_mount_says_why_not(m):
    await m.files.put(b"old", "/f")
    for page, overtakes, stored in ((b"one", False, b"one"), (b"two", True, b"put")):
        mapping = await Mapping(m.a, m.said).map()
        await mapping.send(Opcode.FLUSH, mapping.node, protocol.FLUSH_IN.pack(mapping.handle, 1))
        await mapping.write_back(page)
        if overtakes:
            await m.files.put(b"put", "/f")

        await mapping.send(Opcode.RELEASE, mapping.node, protocol.NUMBER.pack(mapping.handle))

        assert (await m.stored(), len(m.said)) == ({"f": stored}, overtakes)
        assert not m.a.files.nodes[mapping.node].pages.are_used


async def lose_after_close(m, name: bytes = b"f", *, is_locked: bool = False, syncs: bool = False) -> None:
    """Let a program close a file and then write its mapping, while another client replaces the file."""
    await m.files.put(b"old", f"/{name.decode()}")
    mapping = await Mapping(m.a, m.said).map(name)
    if is_locked:
        await mapping.flock(fcntl.F_WRLCK)
    await mapping.send(Opcode.FLUSH, mapping.node, protocol.FLUSH_IN.pack(mapping.handle, 1))
    await mapping.write_back(b"new")
    await m.files.put(b"put", f"/{name.decode()}")
    if syncs:
        assert await errno_of(mapping.msync()) == errno.ESTALE
    await mapping.send(Opcode.RELEASE, mapping.node, protocol.NUMBER.pack(mapping.handle))


@pytest.mark.parametrize("is_locked", [False, True])
@pytest.mark.parametrize(("call", "flags"), [("sync", os.O_RDONLY), ("sync", os.O_RDWR), ("flush", os.O_WRONLY)])
@with_mounts
async def test_pages_that_are_lost_after_the_close_fail_the_next_fsync_or_close_once(m, call, flags, is_locked):
    await lose_after_close(m, is_locked=is_locked)
    assert await read(m.a, "/f") == b"put"
    await write(m.a, "/other", b"1")
    handle = await m.a.open("/f", flags)

    assert await errno_of(getattr(m.a, call)(handle)) == errno.EIO

    await m.a.sync(handle)
    await close(m.a, handle)


@with_mounts
async def test_a_loss_that_msync_has_reported_does_not_fail_the_next_attempt(m):
    await lose_after_close(m, syncs=True)

    await write(m.a, "/f", b"again")

    assert await m.stored() == {"f": b"again"}


@with_mounts
async def test_the_loss_of_many_pages_in_flight_is_printed_once(m):
    await m.files.put(b"old", "/f")
    mapping = await Mapping(m.a, m.said).map()
    m.a.files.nodes[mapping.node].pages.changes += 1

    numbers = await asyncio.gather(*(errno_of(mapping.write_back(b"new")) for _ in range(3)))

    assert (numbers, len(m.said)) == ([errno.ESTALE] * 3, 1)


@with_mounts
async def test_only_the_latest_losses_are_remembered(m, monkeypatch):
    monkeypatch.setattr(filesystem, "LOSSES_MAX", 1)
    for name in (b"f", b"g"):
        await lose_after_close(m, name)

    await write(m.a, "/f", b"again")

    assert await errno_of(write(m.a, "/g", b"again")) == errno.EIO


@with_mounts
async def test_each_descriptor_that_may_have_changed_a_page_hears_of_its_loss(m):
    await m.files.put(b"old", "/f")
    mapping = await Mapping(m.a, m.said).map()
    (_, writer), (_, reader) = [await mapping.open(b"f", flags) for flags in (os.O_RDWR, os.O_RDONLY)]
    await mapping.write_back(b"new")
    await m.files.put(b"put", "/f")

    closing = mapping.send(Opcode.FLUSH, mapping.node, protocol.FLUSH_IN.pack(mapping.handle, 1))

    assert await errno_of(closing) == await errno_of(mapping.msync(writer)) == errno.ESTALE
    await mapping.msync(reader)
    assert (await errno_of(mapping.write_back(b"two")), len(m.said)) == (errno.ESTALE, 1)


@pytest.mark.parametrize("kind", [fcntl.F_UNLCK, fcntl.F_RDLCK])
@with_mounts
async def test_the_end_of_an_exclusive_lock_stores_the_pages_that_the_kernel_still_has(m, kind):
    await m.files.put(b"old", "/f")
    mapping = await Mapping(m.a, m.said).map()
    await mapping.flock(fcntl.F_WRLCK)
    mapping.dirty = b"new"

    await mapping.flock(kind)

    assert (await m.stored(), mapping.errors) == ({"f": b"new"}, [None])
    mapping.dirty = b"two"
    await mapping.flock(fcntl.F_UNLCK)
    assert mapping.dirty, "the end of any other lock leaves the pages in the cache"


@pytest.mark.parametrize("is_dirty", [False, True])
@with_mounts
async def test_a_page_of_the_version_before_a_lock_is_refused_and_a_later_one_is_taken(m, is_dirty):
    await m.files.put(b"a b", "/f")
    mapping = await Mapping(m.a, m.said).map()
    mapping.dirty = b"A b" if is_dirty else None
    await write(m.b, "/f", b"B", os.O_RDWR, 2)

    await mapping.flock(fcntl.F_WRLCK)

    if is_dirty:
        assert (mapping.errors, await errno_of(mapping.msync())) == ([errno.ESTALE], errno.ESTALE)
        assert (await m.stored(), "discarded" in m.said[0]) == ({"f": b"a B"}, True)
    else:
        await mapping.write_back((await mapping.fault()).upper())
        await mapping.msync()
        assert await m.stored() == {"f": b"A B"}


@with_mounts
async def test_a_page_is_refused_if_the_file_was_written_by_way_of_another_node(m):
    await m.files.put(b"a b", "/f")
    mapping = await Mapping(m.a, m.said).map()
    mapping.dirty = b"A b"
    await m.files.rename("/f", "/g")

    await mapping.write(*await mapping.open(b"g", os.O_WRONLY), b"B", 2)

    assert (mapping.errors, "discarded" in m.said[0]) == ([errno.ESTALE], True)


@pytest.mark.parametrize("waiter", ["end of the mount", "lock"])
@with_mounts
async def test_a_page_does_not_wait_for_the_refresh_of_another_node_but_a_lock_and_the_end_do(m, waiter):
    await m.files.put(b"a b", "/f")
    mapping = await Mapping(m.a, m.said).map()
    first = mapping.node
    await m.files.rename("/f", "/g")
    await mapping.map(b"g")
    pages = m.a.files.nodes[first].pages
    mapping.refresh = lambda *_: time.sleep(0.05)

    await mapping.write_back(b"A b")

    assert pages.are_outdated
    await (mapping.flock(fcntl.F_WRLCK) if waiter == "lock" else mapping.calls.stop())
    assert not pages.are_outdated


@with_mounts
async def test_pages_stay_outdated_if_the_file_changes_again_while_the_kernel_drops_them(m):
    await m.files.put(b"old", "/f")
    mapping = await Mapping(m.a, m.said).map()
    pages = m.a.files.nodes[mapping.node].pages
    await m.files.put(b"new", "/f")
    mapping.refresh = lambda *_: setattr(pages, "changes", pages.changes + 1)

    await mapping.flock(fcntl.F_WRLCK)

    assert await errno_of(mapping.write_back(b"NEW")) == errno.ESTALE


@with_mounts
async def test_a_seek_finds_a_changed_page_in_a_hole(m):
    await m.files.create("/f")
    await m.a.truncate("/f", 2 * PAGE)
    mapping = await Mapping(m.a, m.said).map()
    mapping.dirty = b"new".ljust(PAGE, b"\0")

    answer = await mapping.send(Opcode.LSEEK, mapping.node, protocol.LSEEK_IN.pack(mapping.handle, 0, os.SEEK_HOLE))

    assert protocol.NUMBER.unpack(answer) == (PAGE,)


@with_mounts
async def test_the_zeros_behind_the_end_of_a_page_do_not_get_over_an_append(m):
    await m.files.put(b"old", "/f")
    mapping = await Mapping(m.a, m.said).map()
    await write(m.b, "/f", b"more", APPEND)

    for page, stored in ((b"new\0\0\0\0", b"newmore"), (b"new\0x\0\0", None), (b"new\0\0\0\0", None)):
        await mapping.write_back(page)
        await mapping.msync()
        assert await m.stored() == {"f": stored or page}


@with_mounts
async def test_a_page_that_was_read_again_may_get_zeros_where_the_file_has_grown(m):
    await m.files.put(b"old", "/f")
    mapping = await Mapping(m.a, m.said).map()
    await mapping.write(mapping.node, mapping.handle, b"more", 3)
    await mapping.fault()

    await mapping.write_back(b"old\0\0\0\0")
    await mapping.msync()

    assert await m.stored() == {"f": b"old\0\0\0\0"}


@with_mounts
async def test_only_the_lock_with_which_sqlite_begins_its_wal_mode_is_refused(m):
    memory, other = [await m.a.open(path, os.O_RDWR | os.O_CREAT) for path in ("/db-shm", "/db")]
    device = Device(m.a, m.said)
    question = protocol.LK_IN.pack(memory, 1, 128, 128, fcntl.F_WRLCK, 7, 0)

    assert await errno_of(device.send(Opcode.GETLK, 0, question)) == errno.ENOLCK
    assert await errno_of(m.a.lock(memory, "shared", 128, 128)) == errno.ENOLCK
    assert "WAL mode is refused" in m.said[0]
    await m.a.lock(memory, "exclusive", 128, 129)
    await m.a.lock(other, "exclusive", 128, 128)
