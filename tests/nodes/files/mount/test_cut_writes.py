"""A write that the kernel cuts into pieces is stored whole."""

from __future__ import annotations

import asyncio
import errno
import os
import subprocess
import sys

import pytest

from nodes.files.mount import binding, cut_writes, filesystem, open_file, protocol
from nodes.files.mount.cut_writes import piece_size
from nodes.files.mount.protocol import Feature, Opcode
from tests.nodes.files.mount.mounts import APPEND, close, errno_of, read, with_mounts, written
from tests.nodes.files.mount.test_binding import Device
from zactor.system.mounts import is_writing

pytestmark = pytest.mark.linux

ALL_FEATURES = (1 << 32) - 1


@pytest.fixture(autouse=True)
def _store_at_once_and_wait_for_pieces(monkeypatch):
    monkeypatch.setattr(filesystem, "APPEND_DELAY_S", 0.0)
    monkeypatch.setattr(cut_writes, "PIECE_GAP_S", 60.0)


async def turns(m) -> None:
    for _ in range(50):
        await m.files.stat("/")


async def started(m, offered: int = ALL_FEATURES) -> tuple[Device, int, int]:
    """Return a device after INIT, and the size and pages that the mount has named for a write."""
    device = Device(m.a, m.said)
    answer = await device.send(Opcode.INIT, 0, protocol.INIT_IN.pack(7, 31, 1 << 17, offered))
    *_, size, _, pages = protocol.INIT_OUT.unpack(answer)
    return device, size, pages


@pytest.mark.parametrize("page_size", [4_096, 16_384, 65_536])
def test_a_piece_has_its_size_before_its_buffers_have_used_up_the_pages(page_size):
    size = piece_size(protocol.PAGES_MAX, page_size)

    most_pages = (size + 64 * 2 * (page_size - 1)) // page_size  # each buffer has one byte in its first and last page
    assert most_pages < protocol.PAGES_MAX
    assert protocol.WRITE_SIZE_MAX // 2 < size < protocol.WRITE_SIZE_MAX + 1_000
    assert size % 2


@with_mounts
async def test_an_old_kernel_is_given_a_size_that_fits_its_32_pages(m):
    _, size, pages = await started(m, ALL_FEATURES - Feature.MAX_PAGES)

    assert (size, pages) == (piece_size(32, os.sysconf("SC_PAGE_SIZE")), 32)


@pytest.mark.parametrize("other", ["timer", "close", "fsync", "read", "rename", "lock", "append"])
@with_mounts
async def test_nothing_is_stored_or_appended_between_two_pieces(m, other):
    neighbour = await written(m.a, "/log", b"first; ", APPEND)
    await m.a.lock(neighbour, "exclusive")
    writer = await m.a.open("/log", APPEND)
    calls = {
        "timer": lambda: turns(m),
        "close": lambda: close(m.a, neighbour),
        "fsync": lambda: m.a.sync(neighbour),
        "read": lambda: read(m.a, "/log"),
        "rename": lambda: m.a.rename("/log", "/log.1"),
        "lock": lambda: m.a.lock(neighbour, "none"),
        "append": lambda: m.a.write(neighbour, b"!", None),
    }
    await m.a.write(writer, b"one, ", None, goes_on=True)
    call = asyncio.create_task(calls[other]())
    await turns(m)
    await m.a.write(writer, b"two, ", None, goes_on=True)
    await turns(m)
    await m.files.append(b"theirs; ", "/log")

    await m.a.write(writer, b"three", None)
    await call
    await close(m.a, writer)

    (content,) = (await m.stored()).values()
    assert b"one, two, three" in content


@pytest.mark.parametrize("lacking", [0, 1])
@with_mounts
async def test_a_synchronous_append_is_stored_with_its_last_piece(m, monkeypatch, lacking):
    await m.files.create("/f")
    device, size, _ = await started(m)
    monkeypatch.setattr(binding, "is_writing", lambda _thread, so_far: so_far == 2 * size - lacking)
    node, handle = await device.open(b"f", APPEND | os.O_SYNC)

    await device.write(node, handle, bytes(size), 0, APPEND | os.O_SYNC)
    assert (await m.files.stat("/f")).size == 0
    await device.write(node, handle, bytes(size - lacking), size, APPEND | os.O_SYNC)
    assert (await m.files.stat("/f")).size == 2 * size - lacking


@with_mounts
async def test_each_piece_of_a_synchronous_write_in_place_is_stored_before_its_answer(m):
    await m.files.create("/f")
    device, size, _ = await started(m)

    await device.write(*await device.open(b"f", os.O_WRONLY), bytes(size), 0, os.O_WRONLY | os.O_DSYNC)

    assert (await m.files.stat("/f")).size == size


@pytest.mark.parametrize("opcode", [Opcode.FLUSH, Opcode.FSYNC])
@with_mounts
async def test_the_next_call_of_the_writer_does_not_wait_for_a_further_piece(m, opcode):
    await m.files.create("/f")
    device, size, _ = await started(m)
    node, handle = await device.open(b"f", APPEND)
    await device.write(node, handle, bytes(size), 0, APPEND)
    m.a.files.cut_writes.end_write_of(8)
    await device.send(Opcode.READ, node, protocol.IO_IN.pack(handle, 0, 0, 0, 0))
    assert m.a.files.descriptors[handle].file.lock.locked()

    await asyncio.wait_for(device.send(opcode, node, protocol.FLUSH_IN.pack(handle, 1)), 30)

    assert (await m.files.stat("/f")).size == size


@pytest.mark.costly
def test_the_size_of_the_write_in_which_a_thread_waits_is_found():
    with subprocess.Popen([sys.executable, "-Sc", "import os; os.write(1, bytes(999_999))"], stdout=-1) as writer:
        assert writer.stdout.read(1)
        found = [is_writing(writer.pid, size) for size in (999_999, 999_998)]
        writer.kill()

    assert (found, is_writing(0, 1)) == ([True, False], False)


@pytest.mark.parametrize("flags", [APPEND, APPEND | os.O_SYNC])
@pytest.mark.parametrize("limit", ["PIECE_GAP_S", "WHOLE_SIZE_MAX"])
@with_mounts
async def test_a_write_that_only_looks_like_a_piece_is_stored_all_the_same(m, monkeypatch, flags, limit):
    monkeypatch.setattr(cut_writes, limit, 0)
    monkeypatch.setattr(binding, "is_writing", lambda _thread, _size: False)
    await m.files.create("/f")
    device, size, _ = await started(m)

    await device.write(*await device.open(b"f", flags), bytes(size), 0, flags)

    async with asyncio.timeout(30):
        while (await m.files.stat("/f")).size != size:
            pass


@with_mounts
async def test_a_piece_that_fails_releases_the_file(m, monkeypatch):
    monkeypatch.setattr(open_file, "FILE_SIZE_MAX", 5)
    writer = await m.a.open("/log", APPEND)
    await m.a.write(writer, b"one", None, goes_on=True)

    assert await errno_of(m.a.write(writer, b"two", None, goes_on=True)) == errno.EFBIG
    assert not m.a.files.descriptors[writer].file.lock.locked()
