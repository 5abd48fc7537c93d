"""A mount sends only the bytes that were written, and every client reads the ranges that this leaves."""

from __future__ import annotations

import errno
import io
import os
import tarfile
from random import Random

import pytest

from nodes.files import operations as op
from nodes.files.clients import fsck, tar, trees
from nodes.files.clients.localfiles import part_of
from nodes.files.clients.tar_checks import DamagedContent, read_archive
from nodes.files.messages import BLOCK_SIZE, READ_SIZE, ReadChunk, StoreSmall, WriteChunk
from nodes.files.metaserver import splicing
from nodes.files.metaserver.upgrading import ASK_FORMAT
from nodes.files.mount import open_file, protocol
from nodes.files.mount.extents import Extents
from nodes.files.mount.protocol import Opcode
from tests.nodes.files.mount.mounts import (
    APPEND,
    Mounts,
    close,
    errno_of,
    fill_local_disk,
    read,
    with_mounts,
    write,
    written,
)
from tests.nodes.files.mount.test_binding import Device
from zactor.errors import Corrupt
from zactor.message import encode
from zactor.replication.messages import Query, Submit

pytestmark = pytest.mark.costly

LARGE = Random(1).randbytes(READ_SIZE + 3 * BLOCK_SIZE)
GIB = 1 << 30


def moved(m: Mounts) -> tuple[int, int]:
    """Return the bytes that were sent to one copy and those that were fetched, since the last call."""
    messages = [message for _, message in m.cluster.asked]
    m.cluster.asked.clear()
    sent = sum(len(each.content) for each in messages if isinstance(each, StoreSmall | WriteChunk))
    return sent // 2, sum(each.size for each in messages if isinstance(each, ReadChunk))


def patched(content: bytes, start: int, piece: bytes) -> bytes:
    return content[:start].ljust(start, b"\0") + piece + content[start + len(piece) :]


def drop_garbage(m: Mounts) -> None:
    for freed in m.cluster.namespace.events():
        for name in freed.servers:
            m.cluster.servers[name].sealed.pop(freed.chunk, None)


async def large_file(m: Mounts, flags: int = os.O_RDWR) -> int:
    await m.files.put(LARGE, "/f")
    handle = await m.a.open("/f", flags)
    moved(m)
    return handle


# --- the draft
@pytest.mark.parametrize("seed", range(3))
def test_extents_are_a_set_of_bytes(seed):
    rng = Random(seed)
    extents = Extents()
    model: set[int] = set()
    for _ in range(150):
        start = rng.randrange(40)
        end = start + rng.randrange(5)
        if rng.random() < 0.85:
            extents.add(start, end)
            model |= set(range(start, end))
        else:
            extents.cut(start)
            model &= set(range(start))

        assert (extents.size, len(extents)) == (len(model), sum(each - 1 not in model for each in model))
        start, end = sorted(rng.sample(range(45), 2))
        for intervals, wanted in ((extents.between(start, end), True), (extents.gaps(start, end), False)):
            found = [range(*each) for each in intervals]
            assert all(found)
            assert [at for each in found for at in each] == [at for at in range(start, end) if (at in model) == wanted]


# --- what a store costs
@pytest.mark.parametrize("flags", [os.O_RDWR, os.O_WRONLY])
@with_mounts
async def test_a_store_sends_what_was_written_and_fetches_nothing(m, flags):
    handle = await large_file(m, flags)
    content = LARGE
    for start in (70_000, len(LARGE), 5, len(LARGE) + 9):
        await m.a.write(handle, b"new", start)
        await m.a.sync(handle)
        content = patched(content, start, b"new")
        assert m.count(Submit) <= 2
        assert moved(m) == (3, 0)

    assert await read(m.b, "/f") == await read(m.a, "/f") == content


@with_mounts
async def test_cutting_and_growing_send_nothing_and_cut_bytes_do_not_come_back(m):
    handle = await large_file(m)

    for size in (9, GIB):
        await m.a.truncate_open(handle, size)
    assert (await m.a.fstat(handle)).stat.hole_size == GIB - 9
    await close(m.a, handle)
    await m.a.truncate("/f", 2 * GIB)

    assert moved(m) == (0, 0)
    assert await m.files.read("/f", 0, 20) == LARGE[:9] + bytes(11)
    assert ((await m.files.stat("/f")).hole_size, await m.files.read("/f", 2 * GIB - 1)) == (2 * GIB - 9, b"\0")


@with_mounts
async def test_a_file_that_is_written_whole_stays_one_that_older_clients_read(m):
    await m.files.put(b"old", "/f")

    await write(m.a, "/f", b"newer", os.O_RDWR)

    assert not m.cluster.namespace.lifetimes.references
    assert ASK_FORMAT not in [each.body for _, each in m.cluster.asked if isinstance(each, Query)]


@pytest.mark.linux
@with_mounts
async def test_the_kernel_is_shown_the_blocks_and_the_holes_of_a_sparse_file(m):
    async def seek(offset: int, whence: int) -> int:
        return protocol.NUMBER.unpack(
            await device.send(Opcode.LSEEK, node, protocol.LSEEK_IN.pack(handle, offset, whence))
        )[0]

    async def data() -> list[int]:
        borders = [0]
        while borders[-1] < GIB:
            borders.append(await seek(borders[-1], os.SEEK_DATA))
            borders.append(await seek(borders[-1], os.SEEK_HOLE))
        return borders[1:]

    writer = await written(m.b, "/f", bytes(513), offset=9_000)
    await m.b.write(writer, b"x", GIB - 1)
    await close(m.b, writer)
    device = Device(m.a, m.said)
    node, handle = await device.open(b"f", os.O_RDWR)
    assert ((await device.look_up(b"f")).blocks, await data()) == (2, [9_000, 9_513, GIB - 1, GIB])

    for start in (5, 9_100, 9_513):
        await device.write(node, handle, b"ab", start)
    assert (await data(), await seek(0, os.SEEK_HOLE)) == ([5, 7, 9_000, 9_515, GIB - 1, GIB], 0)
    await m.a.truncate_open(handle, 9_200)
    await m.a.truncate_open(handle, 20_000)
    assert await seek(9_001, os.SEEK_HOLE) == 9_200
    assert [await errno_of(seek(*each)) for each in ((9_200, os.SEEK_DATA), (20_000, os.SEEK_HOLE))] == [
        errno.ENXIO
    ] * 2
    await m.a.sync(handle)
    await m.files.append(b"theirs", "/f")
    assert await seek(20_000, os.SEEK_HOLE) == 20_006
    await m.a.write(handle, b"ours", None)
    assert (await seek(9_200, os.SEEK_DATA), await seek(20_008, os.SEEK_DATA)) == (20_000, 20_008)
    assert await seek(20_000, os.SEEK_HOLE) == 20_010


# --- beside a model
@pytest.mark.parametrize("seed", range(6))
@with_mounts
async def test_random_writes_do_what_they_do_to_bytes(m, monkeypatch, seed):
    limits = {"SPANS_MAX": 4, "SPARE_RANGES": 2, "HELD_SPANS_MAX": 5, "OUTDATED_SIZE_MAX": 200_000}
    for name, value in limits.items() if seed % 2 else ():
        monkeypatch.setattr(open_file, name, value)
    rng = Random(seed)
    stored = content = LARGE[:300_000]
    await m.files.put(content, "/f")
    handle = await m.a.open("/f", os.O_RDWR)
    for _ in range(120):
        start = rng.randrange(len(content) + 9_000)
        piece = rng.randbytes(rng.choice((1, 99, 5_000, 70_000)))
        dice = rng.randrange(20)
        if dice < 9:
            await m.a.write(handle, piece, start)
            content = patched(content, start, piece)
        elif dice < 10:
            await m.a.write(handle, piece, None)
            content += piece
        elif dice < 12:
            await m.a.truncate_open(handle, start)
            content = content[:start].ljust(start, b"\0")
        elif dice < 16:
            await (m.a.sync(handle) if dice < 15 else close(m.a, handle))
            handle = handle if dice < 15 else await m.a.open("/f", os.O_RDWR)
            drop_garbage(m)
            stored = content
            assert await read(m.b, "/f") == stored
        else:
            assert await m.a.read(handle, start // 2, 99_000) == content[start // 2 :][:99_000]
        shown = (await m.a.fstat(handle)).stat
        assert shown.size == len(content)
        assert shown.hole_size <= content.count(0)

    await close(m.a, handle)
    assert (await m.stored(), m.cluster.namespace.pins.counts) == ({"f": content}, {})


# --- the base of a draft
@pytest.mark.parametrize(
    ("limit", "value", "cut"), [("OUTDATED_SIZE_MAX", 4, 0), ("OUTDATED_SIZE_MAX", 9, 5), ("HELD_SPANS_MAX", 2, 0)]
)
@with_mounts
async def test_a_writer_that_goes_on_lets_its_first_version_go(m, monkeypatch, limit, value, cut):
    monkeypatch.setattr(open_file, limit, value)
    handle = await large_file(m)
    await m.a.truncate_open(handle, len(LARGE) - cut)
    versions = [(await m.files.stat("/f")).inode]
    pinned = []
    for start in (0, 9, 99):
        await m.a.write(handle, b"ab", start)
        pinned += m.cluster.namespace.pins.counts
        await m.a.sync(handle)
        versions.append((await m.files.stat("/f")).inode)

    assert pinned == [versions[0], versions[0], versions[2]]


@with_mounts
async def test_a_reader_keeps_the_version_that_its_mount_has_stored(m):
    handle = await large_file(m)
    await m.a.write(handle, b"new", 9)
    await m.a.sync(handle)

    await m.files.put(b"theirs", "/f")
    drop_garbage(m)

    assert await m.a.read(handle, 0, GIB) == patched(LARGE, 9, b"new")


@with_mounts
async def test_a_writer_reads_on_when_the_pin_on_its_first_version_is_lost(m):
    handle = await large_file(m)
    await m.a.truncate_open(handle, 99)
    await m.a.sync(handle)
    m.cluster.end_sessions()
    drop_garbage(m)
    await m.a.make_folder("/d", 0o755)  # the mount learns that its session is over

    assert await m.a.read(handle, 0, GIB) == LARGE[:99]


def refuse(_server, message):
    if isinstance(message, StoreSmall):
        raise Corrupt("the disk is broken")


@with_mounts
async def test_a_writer_whose_second_store_fails_leaves_no_pin(m):
    writer = await large_file(m)
    await m.a.write(writer, b"kept", 0)
    await m.a.sync(writer)
    await m.a.write(writer, b"lost", 2)
    m.cluster.before = refuse

    assert await errno_of(close(m.a, writer)) == errno.EIO
    assert not m.cluster.namespace.pins.counts


@with_mounts
async def test_after_a_failed_store_readers_get_the_last_stored_version_and_not_the_first(m):
    writer = await large_file(m)
    reader = await m.a.open("/f", os.O_RDONLY)
    await m.a.write(writer, b"kept", 0)
    await m.a.sync(writer)
    await m.a.write(writer, b"lost", 2)
    m.cluster.before = refuse

    assert await errno_of(close(m.a, writer)) == errno.EIO

    assert await m.a.read(reader, 0, 9) == patched(LARGE, 0, b"kept")[:9]
    assert list(m.cluster.namespace.pins.counts) == [(await m.files.stat("/f")).inode]


@pytest.mark.parametrize("start", [0, len(LARGE)])
@with_mounts
async def test_the_second_of_two_writers_gets_an_error_also_behind_the_end(m, start):
    second = await large_file(m)
    await write(m.b, "/f", b"first", os.O_WRONLY, len(LARGE))

    await m.a.write(second, b"2", start)

    assert await errno_of(close(m.a, second)) == errno.ESTALE
    assert await m.stored() == {"f": LARGE + b"first"}


@with_mounts
async def test_the_holder_of_a_lock_stores_all_its_bytes_over_a_file_that_another_has_emptied(m):
    handle = await large_file(m)
    await m.a.lock(handle, "exclusive")
    await m.a.write(handle, b"new", 9)
    await m.files.create("/f", replace=True)

    await close(m.a, handle)

    assert await m.stored() == {"f": patched(LARGE, 9, b"new")}


@with_mounts
async def test_appends_still_wait_if_the_local_disk_has_no_room_for_a_cut(m, monkeypatch):
    await m.files.put(b"old", "/f")
    handle = await written(m.a, "/f", b"more", APPEND)
    with monkeypatch.context() as patch:
        fill_local_disk(patch)
        assert await errno_of(m.a.truncate_open(handle, 6)) == errno.ENOSPC

    await close(m.a, handle)

    assert await m.stored() == {"f": b"oldmore"}


# --- limits
@with_mounts
async def test_a_store_with_too_many_spans_also_sends_the_smallest_gaps(m, monkeypatch):
    monkeypatch.setattr(open_file, "SPANS_MAX", 3)
    monkeypatch.setattr(open_file, "SPARE_RANGES", 1)
    handle = await large_file(m)
    content = LARGE
    for start in (0, 900, 905, 2_000):
        await m.a.write(handle, b"x", start)
        content = patched(content, start, b"x")

    await close(m.a, handle)

    assert (moved(m)[0], await m.stored()) == (8, {"f": content})


@with_mounts
async def test_a_file_at_the_limit_of_ranges_is_rewritten_where_it_has_most(m, monkeypatch):
    for module in (open_file, splicing):
        monkeypatch.setattr(module, "RANGES_MAX", 20)
    monkeypatch.setattr(open_file, "SPARE_RANGES", 6)
    handle = await large_file(m)
    content = LARGE
    for start in [*range(9, 900_000, 300_000), *range(999, 1_099, 2)]:
        await m.a.write(handle, b"x", start)
        await m.a.sync(handle)
        content = patched(content, start, b"x")

    assert moved(m)[0] < 9_000
    assert (len((await m.files.content("/f")).ranges) <= 20, await m.stored()) == (True, {"f": content})


@with_mounts
async def test_a_sparse_file_at_that_limit_is_not_filled_but_refused(m, monkeypatch):
    for module in (open_file, splicing):
        monkeypatch.setattr(module, "RANGES_MAX", 4)
    handle = await written(m.a, "/f", b"x", offset=GIB)
    await m.a.write(handle, b"x", 2 * GIB)
    await m.a.sync(handle)
    await m.a.write(handle, b"x", 3 * GIB)

    assert await errno_of(close(m.a, handle)) == errno.EFBIG
    emptied = await m.a.open("/f", os.O_WRONLY | os.O_TRUNC)
    for number in (1, 2, 3):
        await m.a.write(emptied, b"x", number * GIB)
    assert await errno_of(close(m.a, emptied)) == errno.EFBIG
    assert (await m.files.stat("/f")).size == 2 * GIB + 1


@with_mounts
async def test_before_the_upgrade_of_the_format_a_store_sends_the_whole_file(m, monkeypatch):
    def host(message):
        if not isinstance(message, Query) or message.body != ASK_FORMAT:
            return answer(message)
        return encode("metadata/1 does not answer")

    answer = m.cluster._host
    handle = await large_file(m)
    with monkeypatch.context() as waiting:
        waiting.setattr(m.cluster, "_host", host)
        await m.a.write(handle, b"x", len(LARGE) + 1)
        await m.a.sync(handle)
    assert (moved(m), m.cluster.namespace.pins.counts) == ((len(LARGE) + 2, len(LARGE)), {})

    await m.a.write(handle, b"y", 0)
    await close(m.a, handle)

    assert (moved(m), await m.stored()) == ((1, 0), {"f": b"y" + LARGE[1:] + b"\0x"})


# --- other clients
async def cut_file(m: Mounts) -> bytes:
    """Make a file with cut chunks, a whole one, a small hole and a large one. Return its content."""
    await m.files.mkdir("/d")
    await m.files.put(LARGE, "/d/f")
    content = LARGE
    for start, size in ((5, 1), (9, 1), (99, 1), (500_000, 9), (len(LARGE) + 9, 1), (len(LARGE) + READ_SIZE + 99, 1)):
        await write(m.a, "/d/f", b"x" * size, os.O_WRONLY, start)
        content = patched(content, start, b"x" * size)
    moved(m)
    return content


@with_mounts
async def test_a_client_reads_any_range_and_fetches_a_block_with_many_ranges_once(m):
    content = await cut_file(m)
    rng = Random(2)

    assert await m.files.read("/d/f", 0, 200) == content[:200]
    assert moved(m) == (0, BLOCK_SIZE + 3)
    async with await m.files.open("/d/f") as reader:
        for _ in range(20):
            start = rng.choice([each.start for each in reader.ranges]) + rng.randint(0, 2)
            size = rng.choice((0, 1, 99, BLOCK_SIZE, 2 * READ_SIZE))
            assert await reader.read(start, size) == content[start : start + size]


@with_mounts
async def test_damage_beside_a_range_fails_its_read_and_fsck_names_each_chunk_once(m):
    await cut_file(m)
    chunks = (await m.files.content("/d/f")).chunks
    for name in chunks[0].servers:
        sealed = m.cluster.servers[name].sealed
        sealed[chunks[0].chunk] = patched(sealed[chunks[0].chunk], 5, b"?")  # the file does not have this byte

    with pytest.raises(Corrupt):
        await m.files.read("/d/f", 0, 200)
    reports = [each async for each in fsck.check(m.files, "/d", verify=True)]
    assert sum(each.chunks for each in reports) == len(chunks) == 8
    assert {chunk for each in reports for _, chunk, _ in each.problems} == {chunks[0].chunk}


@with_mounts
async def test_an_archive_has_the_bytes_of_the_ranges_and_their_checksum(m):
    content = await cut_file(m)
    sink = io.BytesIO()

    await tar.save(m.files, "/d", sink)

    archive = sink.getvalue()
    with tarfile.open(fileobj=io.BytesIO(archive)) as opened:
        (member,) = [each for each in opened if each.isfile()]
        assert opened.extractfile(member).read() == content
    for position in (None, 7, 300_000, READ_SIZE + 9, len(content) - 9):
        damaged = archive if position is None else patched(archive, member.offset_data + position, b"?")
        items = list(read_archive(io.BytesIO(damaged)))
        assert any(isinstance(each, DamagedContent) for each in items) == (position is not None)


@with_mounts
async def test_resume_compares_ranges_without_fetching_them_all(m):
    content = await cut_file(m)
    local = m.folder / "local"
    local.mkdir()
    part_of(local / "f").write_bytes(patched(content, READ_SIZE + 9, b"?"))

    await trees.get_tree(m.files, "/d/f", local / "f", resume=True)
    assert ((local / "f").read_bytes(), moved(m)[1] < READ_SIZE // 2) == (content, True)

    assert (await trees.get_tree(m.files, "/d/f", local / "f", resume=True)).skipped == 1
    assert (await trees.put_tree(m.files, local / "f", "/d/f", resume=True)).skipped == 1
    for position in (7, 300_000, len(content) - 9):
        (local / "f").write_bytes(patched(content, position, b"?"))
        assert (await trees.get_tree(m.files, "/d/f", local / "f", resume=True)).files == 1
    assert not m.cluster.namespace.pins.counts


@with_mounts
async def test_the_checksums_of_whole_chunks_need_no_read(m):
    await m.files.put(b"small", "/small")
    await m.files.put(LARGE, "/grown")
    await m.a.truncate("/grown", GIB)
    moved(m)

    for path in ("/small", "/grown"):
        async with await m.files.open(path) as reader:
            assert sum(span.size for span in await reader.checksums()) == reader.stat.size

    assert moved(m) == (0, 0)


@with_mounts
async def test_resume_begins_again_if_the_file_is_written_after_the_comparison(m, monkeypatch):
    async def written_first(*arguments, **options):
        await write(m.a, "/d/f", b"new", os.O_WRONLY, 0)
        return await get(*arguments, **options)

    content = await cut_file(m)
    part_of(m.folder / "f").write_bytes(content[:-1])
    get = m.files.get
    monkeypatch.setattr(m.files, "get", written_first)

    await trees.get_tree(m.files, "/d/f", m.folder / "f", resume=True)

    assert (m.folder / "f").read_bytes() == patched(content, 0, b"new")


@with_mounts
async def test_copies_and_snapshots_keep_their_ranges_when_the_file_is_written(m):
    content = await cut_file(m)
    await m.files.copy("/d/f", "/copy")
    await m.snapshot("/d", "s")
    before = (await m.files.usage()).stored

    await write(m.a, "/d/f", b"new", os.O_WRONLY, 4)
    await m.files.compose([op.Part("/d/f"), op.Part("/copy")], "/both")
    drop_garbage(m)

    assert (await m.files.usage()).stored == before + 3
    assert await m.files.read("/both") == patched(content, 4, b"new") + await m.files.read("/.snapshots/s/f")
    assert await read(m.b, "/.snapshots/s/f") == content


@with_mounts
async def test_writes_that_differ_only_in_their_sizes_give_different_checksums(m):
    for path, pieces in (("/a", (b"ab", b"c")), ("/b", (b"a", b"bc"))):
        await m.files.put(b"0123456789", path)
        handle = await m.a.open(path, os.O_RDWR)
        for piece, offset in zip(pieces, (0, 5), strict=True):
            await m.a.write(handle, piece, offset)
        await m.a.close_file(handle)

    assert (await m.files.stat("/a")).checksum != (await m.files.stat("/b")).checksum
    assert len((await m.files.open("/a", pin=False)).ranges) == 4
